"""The guide's commands for four witnesses run as printed, and survive a killed witness."""

import os
import re
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
from support.programs import ROOT

from gossipbook.peer.offline.stored_peer import open_ledger

PAGE = (ROOT / "docs/guides/witnesses.md").read_text("utf-8")
GUIDE = PAGE.partition("## Four witnesses in Python")[2].partition("\n## ")[0]


@pytest.mark.long
@pytest.mark.release
def test_five_peers_end_with_one_root_after_the_first_was_killed(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    setup, *founders, newcomer, pause = re.findall(r"(?m)^    (\w*)\$ (.*)", GUIDE)
    running = {}

    def run(name, command):
        words = [sys.executable if word == "python" else word for word in command.split()]
        options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": str(ROOT)}}
        if not name:
            subprocess.run(words, check=True, **options)
            return
        with open(tmp_path / name, "w") as output:
            running[name] = stack.enter_context(subprocess.Popen(words, stdout=output, **options))
        stack.callback(running[name].kill)

    def roots(name):
        return re.findall(r"root (\w{16})\n", (tmp_path / name).read_text())

    def wait_until(condition):
        deadline = time.monotonic() + 150
        while not condition():
            assert time.monotonic() < deadline
            assert all(process.poll() is None for process in running.values())
            time.sleep(0.05)

    def let_all_trade():
        """A peer prints its next root only once its order is final."""
        goals = {name: len(roots(name)) + 4 for name in running}
        wait_until(lambda: all(len(roots(name)) >= goal for name, goal in goals.items()))

    with ExitStack() as stack:
        for line in setup, *founders:
            run(*line)
        let_all_trade()
        run(*newcomer)
        let_all_trade()
        running["ann"].kill()
        running.pop("ann").wait()
        let_all_trade()
        run(*founders[0])
        let_all_trade()
        run(*pause)
        wait_until(lambda: len({roots(name)[-1] for name in running}) == 1)
    with open_ledger(tmp_path / "market/ann.db") as opened:
        assert len(opened.peer.replica.logs) == len(running) == 5
