"""Runs a market of equal peers in real processes, by default ``examples/plain_market.py``."""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack

from support.programs import ROOT

from gossipbook.peer.offline.stored_peer import read_store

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
        self.open(name, command, os.environ | {"PYTHONPATH": str(ROOT)})
        self.order_count += ORDERS_PER_START

    def open(self, name, command, environment):
        """Run any command in a new terminal."""
        options = {"cwd": self._folder, "env": environment}
        with open(self._folder / f"{name}.out", "w") as output:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, **options)
        self.enter_context(process)
        self.callback(process.kill)
        self._running[name] = process

    def type(self, name, line):
        keyboard = self._running[name].stdin
        keyboard.write(f"{line}\n".encode())
        keyboard.flush()

    def kill(self, name):
        process = self._running.pop(name)
        process.kill()
        process.wait()

    def interrupt_all(self):
        self.interrupt(*reversed(self._running))

    def interrupt(self, *names):
        """Press Ctrl-C in these terminals."""
        for name in names:
            process = self._running.pop(name)
            process.send_signal(signal.SIGINT)
            assert process.wait(timeout=60) == 0

    def wait_until_equal(self, *names, order_count=None, timeout_s=120):
        """Wait until these terminals show the root of this many orders, and return the seconds that
        it took. By default, every terminal must show that of all orders.
        """
        names, order_count = names or tuple(self._running), order_count or self.order_count

        def show_all_orders():
            line, *others = {self._last_line(name) for name in names}
            if others or not line.startswith("root "):
                return False
            return stored_status(self._folder, names[0]) == (order_count, line)

        return self._wait(show_all_orders, f"the root of {order_count} orders", timeout_s)

    def wait_for_status(self, beginning, *names, timeout_s=120):
        """Wait until these terminals, or all, end with the same line, which has this beginning."""

        def have_one_status():
            first, *others = {self._last_line(name) for name in names or self._running}
            return first.startswith(beginning) and not others

        return self._wait(have_one_status, beginning, timeout_s)

    def wait_for_text(self, name, text):
        self._wait(lambda: text in self.view(name), text, timeout_s=120)

    def view(self, name):
        """Return the book that the terminal has printed last, with its status line."""
        return (self._folder / f"{name}.out").read_text().strip().rpartition("\n\n")[2]

    def _wait(self, condition, expected, timeout_s):
        began_s = time.monotonic()
        while True:
            waited_s = time.monotonic() - began_s
            if condition():
                return waited_s
            if waited_s >= timeout_s:
                views = {name: self.view(name) for name in self._running}
                raise AssertionError(f"expected {expected!r}, but found {views}")
            for name, process in self._running.items():
                assert process.poll() is None, f"{name} has exited"
            time.sleep(0.05)

    def _last_line(self, name):
        return self.view(name).rpartition("\n")[2]


def stored_status(folder, name):
    """Return the number of orders in a peer's store, and the line that shows their root."""
    peer = read_store(folder / f"{name}.db")
    return len(peer.commands("TEA")), f"root {peer.root.hex()[:8]}"


def lose_store(folder, name):
    files = [*folder.glob(f"{name}.db*")]
    assert files, f"{name} has no store"
    for file in files:
        file.unlink()


def addresses_of_the_guide():
    """Return the addresses in each peer's command, beginning with its own, on free ports."""
    guide = with_free_ports((ROOT / "docs/guides/equal_peers.md").read_text("utf-8"))
    commands = re.findall(r"(?m)^    (\w+)\$ python market.py \1 (.*)", guide)
    return {name: addresses.split() for name, addresses in commands}


def with_free_ports(text):
    with ExitStack() as stack:
        for printed in set(re.findall(r"127\.0\.0\.1:\d+", text)):
            _, port = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
            text = text.replace(printed, f"127.0.0.1:{port}")
    return text
