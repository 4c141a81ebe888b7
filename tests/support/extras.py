"""Imports of optional parts, for test files that `make lowest` also runs without them."""

from importlib import import_module

import pytest


def import_aio():
    """Return ``gossipbook.aio``, or skip the test."""
    pytest.importorskip("anyio", reason="anyio does not run with the lowest supported trio")
    return import_module("gossipbook.aio")
