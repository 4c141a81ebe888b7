"""A class that joins at once: one founder, and a `gossipbook join` process for each guest.

One guest more than the invitation allows runs the command. Each that gets in buys one lot.
"""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from time import perf_counter, sleep
from typing import Any

from bench.worlds import Measures
from bench.worlds._members import Member
from gossipbook.cli.demo.processes import ProcessFailed

SETTINGS: dict[str, Any] = {"guests": 25}

POLL_S = 0.1
GIVE_UP_S = 300


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Time from the launch of all guests until each admitted one has a final trade."""
    count = settings["guests"]
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        founder = Member("teacher", Path(directory))
        founder.run("start", "--funds", str(count), "1000", "--listen", "127.0.0.1:0")
        stack.callback(founder.kill)
        founder.read_invitation()
        founder.ask(f"sell {count} 10")
        invitation = founder.ask(f"invite {count}")["invitation"]
        guests = [Member(f"guest{number}", Path(directory)) for number in range(count + 1)]
        started_s = perf_counter()
        for guest in guests:
            guest.run("join", invitation)
            stack.callback(guest.kill)
        refused = sum(not _buys(guest) for guest in guests)
        while len(founder.ask(f"ledger {count}")["trades"]) < count:
            if perf_counter() - started_s > GIVE_UP_S:
                raise RuntimeError(f"not all guests had a final trade after {GIVE_UP_S} s")
            sleep(POLL_S)
        return {"all_trading_s": perf_counter() - started_s, "refused_guests": refused}


def _buys(guest: Member) -> bool:
    """Have a guest buy, and return False if it was refused because the invitation is used up."""
    try:
        guest.ask("buy 1 10")
    except ProcessFailed:
        if "used up" not in guest.logged():
            raise
        return False
    return True
