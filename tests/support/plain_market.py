"""Runs the guide's simplest market, ``examples/plain_market.py``, in real processes."""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack

from support.programs import ROOT

EXAMPLE = ROOT / "examples/plain_market.py"
ORDERS_PER_START = 10


class Terminals(ExitStack):
    """The running programs, by name. Their keys, stores and output are in ``folder``."""

    def __init__(self, folder, program=EXAMPLE):
        super().__init__()
        self._folder = folder
        self._program = program
        self._running = {}
        self.order_count = 0
        """The number of orders that all starts so far must place."""

    def start(self, name, *addresses, prefix=()):
        command = [*prefix, sys.executable, self._program, name, *addresses]
        options = {"cwd": self._folder, "env": os.environ | {"PYTHONPATH": str(ROOT)}}
        with open(self._folder / f"{name}.out", "w") as output:
            process = self.enter_context(subprocess.Popen(command, stdout=output, **options))
        self.callback(process.kill)
        self._running[name] = process
        self.order_count += ORDERS_PER_START

    def kill(self, name):
        process = self._running.pop(name)
        process.kill()
        process.wait()

    def interrupt_all(self):
        """Press Ctrl-C in each terminal."""
        while self._running:
            _, process = self._running.popitem()
            process.send_signal(signal.SIGINT)
            assert process.wait(timeout=60) == 0

    def wait_until_equal(self, *names, order_count=None, timeout_s=120):
        """Wait until these terminals show one root and this count, and return the seconds that it
        took. By default, every terminal must show all orders.
        """
        began_s, expected = time.monotonic(), f"{order_count or self.order_count} orders, root "
        while True:
            lines = {name: self._last_line(name) for name in names or self._running}
            first, *others = set(lines.values())
            waited_s = time.monotonic() - began_s
            if first.startswith(expected) and not others:
                return waited_s
            assert waited_s < timeout_s, f"expected {expected!r}, but found {lines}"
            for name, process in self._running.items():
                assert process.poll() is None, f"{name} has exited"
            time.sleep(0.05)

    def view(self, name):
        """Return the book that the terminal has printed last, with its status line."""
        return (self._folder / f"{name}.out").read_text().strip().rpartition("\n\n")[2]

    def _last_line(self, name):
        return self.view(name).rpartition("\n")[2]


def lose_store(folder, name):
    files = [*folder.glob(f"{name}.db*")]
    assert files, f"{name} has no store"
    for file in files:
        file.unlink()


def with_free_ports(text):
    with ExitStack() as stack:
        for printed in set(re.findall(r"127\.0\.0\.1:\d+", text)):
            _, port = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
            text = text.replace(printed, f"127.0.0.1:{port}")
    return text
