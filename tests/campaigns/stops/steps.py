"""The steps of a run of Ann's program or command, and the ways to stop it at one of them.

A step is the moment before one of her files is opened for writing, renamed, linked or removed, the
moment after it is opened, either side of a transaction, or one of a few moments of waiting. Stops
inside a transaction, and power losses, are the subject of ``campaigns.crash``.

A kill copies her files as they are, and cuts her links. The run then unwinds unobserved, and the
copy replaces whatever its clean-up has left.
"""

import builtins
import io
import os
import re
import shutil
import signal
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import trio

from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.ledger_file import LedgerFile

WAITING_STEPS_S = (0.05, 1.5, 5, 9.5, 25)


class Way(StrEnum):
    KILL = "kill"
    CANCEL = "cancel"
    CTRL_C = "ctrl-c"


class Stop(NamedTuple):
    way: Way
    step: int

    def __str__(self):
        return f"{self.way}@{self.step}"

    @classmethod
    def parse(cls, text):
        way, step = text.split("@")
        return cls(Way(way), int(step))


class Run:
    """One run of Ann's process. It lists its steps, up to that of ``stop`` if there is one."""

    def __init__(self, world, stop=None):
        self.steps = []
        self.states = []
        """Without a stop, what a kill at each step would leave."""
        self.stopped_by = None
        self._world, self._stop = world, stop
        self._folder = world.ann.folder
        self._remains = self._folder.with_name("remains")
        self._scope = trio.CancelScope()

    async def play(self, program):
        """Run ``program``. Call this in the main task, in which trio raises Ctrl-C."""
        try:
            with self._watching_files():
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._step_while_waiting)
                    with self._scope:
                        await program()
                    nursery.cancel_scope.cancel()
            await trio.lowlevel.checkpoint()  # delivers a Ctrl-C at the last step
        except* KeyboardInterrupt:
            if self.stopped_by != Way.CTRL_C:
                raise
        except* Exception:
            if self.stopped_by != Way.KILL:
                raise
        self._end_process()

    def step(self, label):
        if self.stopped_by:
            return
        if self._stop is None:
            self.states.append(self._world.state())
        elif self._stop.step == len(self.steps):
            self.stopped_by = self._stop.way
        self.steps.append(label)
        if self.stopped_by == Way.KILL:
            shutil.copytree(self._folder, self._remains)
            self._world.cut_off_ann()
        if self.stopped_by == Way.CTRL_C:
            signal.raise_signal(signal.SIGINT)
        elif self.stopped_by:
            self._scope.cancel()

    def _end_process(self):
        """Replace the files with copies, on which the run holds no lock or descriptor."""
        if self.stopped_by != Way.KILL:
            shutil.copytree(self._folder, self._remains)
        with suppress(FileNotFoundError):  # a start that has saved no key removes its folder
            shutil.rmtree(self._folder)
        self._remains.rename(self._folder)
        self._world.network.heal()

    @trio.lowlevel.enable_ki_protection
    async def _step_while_waiting(self):
        began_s = trio.current_time()
        for waited_s in WAITING_STEPS_S:
            await trio.sleep_until(began_s + waited_s)
            self.step(f"after {waited_s} s")

    @contextmanager
    def _watching_files(self):
        wrappers = [
            *[(module, "open", self._around_open) for module in (os, io, builtins)],
            *[(os, name, self._before_change) for name in ("rename", "replace", "link", "unlink")],
            (LogFile, "append", self._around_transaction),
            (LogFile, "make_durable", self._around_transaction),
            (LedgerFile, "put", self._around_transaction),
        ]
        with ExitStack() as stack:
            for owner, name, wrap in wrappers:
                stack.enter_context(patch.object(owner, name, wrap(getattr(owner, name))))
            yield

    def _around_open(self, function):
        def call(file, *arguments, **options):
            mode = arguments[0] if arguments else options.get("mode", "r")  # or os.open's flags
            if not (self._is_watched(file) and _is_for_writing(mode)):
                return function(file, *arguments, **options)
            self.step(f"before open {stable_name(file)}")
            opened = function(file, *arguments, **options)
            self.step(f"after open {stable_name(file)}")
            return opened

        return call

    def _before_change(self, function):
        def call(path, *arguments, **options):
            if self._is_watched(path) and os.path.exists(path):
                self.step(f"before {function.__name__} {stable_name(path)}")
            return function(path, *arguments, **options)

        return call

    def _around_transaction(self, method):
        def call(file, *arguments, **options):
            if not self._is_watched(file.path):
                return method(file, *arguments, **options)
            self.step(f"before {method.__name__} {file.path.name}")
            result = method(file, *arguments, **options)
            self.step(f"after {method.__name__} {file.path.name}")
            return result

        return call

    def _is_watched(self, path):
        return str(path).startswith(f"{self._folder}{os.sep}") and not str(path).endswith(".lock")


def stable_name(path):
    """Return a file's name, without the random part that a temporary one has."""
    return re.sub(r"-(\w{8}|\w{16})$", "", Path(path).name)


def _is_for_writing(mode):
    if isinstance(mode, int):
        return bool(mode & (os.O_WRONLY | os.O_RDWR))
    return any(letter in mode for letter in "wxa")
