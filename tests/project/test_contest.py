"""The contest of ``examples/`` runs from an installed wheel, and survives killed processes."""

import shutil
import signal
import subprocess
import time
from contextlib import ExitStack
from threading import Timer

import pytest
from support.installed import OUTSIDE, install_wheel
from support.programs import ROOT

BOTS = "ann", "bob", "cy"


@pytest.mark.long
@pytest.mark.release
def test_bills_equal_the_ledger_after_a_bot_and_the_host_were_killed(tmp_path):
    python = install_wheel(tmp_path)
    assert subprocess.run([python, "-c", "import click"], env=OUTSIDE).returncode, "no extras"
    shutil.copytree(ROOT / "examples/contest", tmp_path, dirs_exist_ok=True)

    def start(*arguments):
        options = {"cwd": tmp_path, "env": OUTSIDE, "stdout": subprocess.PIPE, "text": True}
        process = stack.enter_context(subprocess.Popen([python, *arguments], **options))
        watchdog = Timer(150, process.kill)
        watchdog.start()
        stack.callback(watchdog.cancel)
        stack.callback(process.kill)
        return process

    def restart(process):
        time.sleep(2)  # the bots trade meanwhile
        process.kill()
        process.wait()
        return start(*process.args[1:])

    def bills_of(process, count):
        lines = (line for line in process.stdout if line.startswith("bill"))
        return sorted(next(lines) for _ in range(count))

    with ExitStack() as stack:
        host = start("host.py", "host", "--listen", "127.0.0.1:0", "--bots", "3", "--seconds", "10")
        invitation = host.stdout.readline().split()[-2]
        bots = [start("bot.py", invitation, name) for name in BOTS]
        assert [bot.stdout.readline() for bot in bots] == ["joined\n"] * 3
        bots[0] = restart(bots[0])
        host = restart(host)

        bills = [bill for bot in bots for bill in bills_of(bot, 1)]
        assert bills == bills_of(host, 3)
        assert not all("+0 kWh, cash +0" in bill for bill in bills)
        assert bills_of(start("bot.py", invitation, "ann"), 1) == bills[:1], "she returns later"
        host.send_signal(signal.SIGINT)
        assert [process.wait() for process in (*bots, host)] == [0] * 4
        assert bills_of(start(*host.args[1:]), 3) == bills, "so does the host, alone"
