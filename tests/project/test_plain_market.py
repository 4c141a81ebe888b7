"""The guide's simplest market runs as printed, and outlives all its first peers."""

import os
import re
import socket
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
from support.programs import ROOT

PAGE = (ROOT / "docs/guides/trading_program.md").read_text("utf-8")
GUIDE = PAGE.partition("## Equal peers")[2].partition("### Four witnesses")[0]
(PROGRAM,) = re.findall(r"(?s)```py\n(.*?)```", GUIDE)


def test_guide_prints_the_example():
    assert (ROOT / "examples/plain_market.py").read_text().endswith(f'"""\n\n{PROGRAM}')


@pytest.mark.long
def test_market_keeps_all_orders_while_its_first_peers_leave_and_new_ones_join(tmp_path):
    (tmp_path / "market.py").write_text(PROGRAM)
    commands = dict(re.findall(r"(?m)^    (\w+)\$ python (.*)", with_free_ports(GUIDE)))
    options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": str(ROOT)}}
    running = {}

    def start(name, *, order_count):
        with open(tmp_path / name, "w") as output:
            words = [sys.executable, *commands[name].split()]
            running[name] = stack.enter_context(subprocess.Popen(words, stdout=output, **options))
        stack.callback(running[name].kill)
        deadline = time.monotonic() + 120
        while not agree_on(order_count):
            assert time.monotonic() < deadline
            assert all(process.poll() is None for process in running.values())
            time.sleep(0.05)

    def agree_on(order_count):
        lines = {(tmp_path / name).read_text().strip().rpartition("\n")[2] for name in running}
        return len(lines) == 1 and lines.pop().startswith(f"{order_count} orders, root ")

    with ExitStack() as stack:
        start("ann", order_count=10)
        start("bob", order_count=20)
        running.pop("ann").kill()
        start("cat", order_count=30)
        running.pop("bob").kill()
        start("dan", order_count=40)


def with_free_ports(text):
    with ExitStack() as stack:
        for printed in set(re.findall(r"127\.0\.0\.1:\d+", text)):
            _, port = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
            text = text.replace(printed, f"127.0.0.1:{port}")
    return text
