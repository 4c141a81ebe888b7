"""The web service names a missing or outdated dependency when it is imported."""

import sys
from importlib import import_module

import pytest
import trio
from anyio.from_thread import BlockingPortal


def test_outdated_or_missing_anyio_gives_the_install_command(monkeypatch):
    monkeypatch.delitem(sys.modules, "gossipbook.services.web", raising=False)
    monkeypatch.delattr(BlockingPortal, "call_async")  # as before release 4.16
    with pytest.raises(ImportError, match=r"anyio 4\.16 or newer.*pip install '\.\[web\]'"):
        import_module("gossipbook.services.web")
    monkeypatch.setitem(sys.modules, "anyio", None)
    with pytest.raises(ImportError, match=r"needs anyio; .*pip install '\.\[web\]'"):
        import_module("gossipbook.services.web")


def test_trio_that_is_too_old_for_anyio_gives_the_install_command(monkeypatch):
    monkeypatch.delitem(sys.modules, "gossipbook.services.web", raising=False)
    monkeypatch.setattr(trio, "__version__", "0.31.0")
    with pytest.raises(ImportError, match=r"trio 0\.32 or newer.*0\.31\.0.*pip install"):
        import_module("gossipbook.services.web")
