"""A method that looks like a callback is refused if nothing would call it."""

from typing import Any

import pytest
from support.scenario import GENESIS

import gossipbook as gb

ENTRY = "def on_entry(self, entry, sender, hops): "


def start(*methods: str) -> None:
    variables: dict[str, Any] = {"__name__": "__main__", "Gossiper": gb.sim.Gossiper}
    exec("\n    ".join(["class Mine(Gossiper):", *methods]), variables)
    gb.sim.Cluster(GENESIS, peers=1, gossiper=variables["Mine"])


def test_class_without_a_callback_is_refused() -> None:
    with pytest.raises(gb.UsageError, match=r"Mine has no callback.*on_start, on_entry"):
        start("def receive(self, entry, sender, hops): pass")


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("def on_dup(self): pass", r"did you mean on_duplicate\? If it is a helper, rename it"),
        ("def start(self): pass", "did you mean on_start"),
        ("def onMessage(self): pass", "did you mean on_message"),
        ("def on_timer(self): self.after(1, self.on_timer)", r"after\(seconds, self.on_timer\)"),
    ],
)
def test_invented_callback_is_refused(method: str, message: str) -> None:
    with pytest.raises(gb.UsageError, match=f"is no callback; .*{message}"):
        start(ENTRY + "pass", method)


@pytest.mark.parametrize(
    "use",
    [
        "self.after(1, self.on_have)",
        "self.after(1, lambda: self.on_have())",
        "getattr(self, f'on_{entry}')()",
        "getattr(self, {1: 'on_have'}[hops])()",
    ],
)
def test_helper_that_the_class_uses_is_accepted(use: str) -> None:
    start(ENTRY + use, "def on_have(self): pass", "def online(self): pass", "on_time = 1")


def test_callback_may_be_chosen_by_the_constructor() -> None:
    start("def __init__(self): self.on_entry = print")
