"""Captures what a program prints, without the log handlers that pytest installs."""

import logging
from contextlib import contextmanager, redirect_stderr
from unittest.mock import patch


@contextmanager
def program_with(stderr, handlers=()):
    with (
        redirect_stderr(stderr),
        patch.object(logging.root, "handlers", [*handlers]),
        patch.object(logging.getLogger("gossipbook"), "handlers", [logging.NullHandler()]),
    ):
        yield
