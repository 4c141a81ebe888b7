"""A program that kills first starts or joins, each after one more change of its folder.

Its argument is an invitation, or nothing for a start. It leaves the folders m1, m2 and so on. The
last is that of a call that has finished.
"""

import itertools
import os
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path

import trio

from gossipbook import LimitOrder, join_market, start_market

WRITING_CALLS = {
    "mkdir",
    "open",
    "write",
    "flush",
    "close",
    "__exit__",
    "replace",
    "unlink",
    "execute",
}


async def run(folder, invitation=None):
    """Start or join, and return the key that has placed an order."""
    call = (
        join_market(invitation, folder)
        if invitation
        else start_market(folder, listen="127.0.0.1:0")
    )
    async with call as peer:
        assert peer.can_submit, folder
        await peer.place(LimitOrder("DEMO", "buy", price=1, quantity=1), client_id=1)
        assert len(peer.orders()) == 1, folder
        return peer.peer_id


def kill_after(change_count, folder):
    states = [None]

    def check(frame, event, function):
        if event == "c_return" and function.__name__ in WRITING_CALLS:
            with suppress(FileNotFoundError):
                state = {file.name: file.stat().st_size for file in folder.iterdir()}
                if state != states[-1]:
                    states.append(state)
            if len(states) > change_count:
                os.kill(os.getpid(), signal.SIGKILL)

    threading.setprofile(check)
    sys.setprofile(check)


def main():
    for change_count in itertools.count(1):
        if not os.fork():
            folder = Path(f"m{change_count}")
            kill_after(change_count, folder)
            trio.run(run, folder, *sys.argv[1:])
            os._exit(0)
        if (status := os.waitstatus_to_exitcode(os.wait()[1])) != -signal.SIGKILL:
            sys.exit(status)


if __name__ == "__main__":
    main()
