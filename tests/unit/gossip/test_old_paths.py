"""Public classes that releases defined in ``gossip`` are still found there."""

import pickle

import pytest

import gossipbook as gb
from gossipbook.framework import events, outbox

EVENTS = """
    CaughtUp ClockSkew DialRefused Divergence FellBehind Finality FinalityResumed FinalityStalled
    ForkProven MembersChanged NetworkContinued PeerDown PeerUp SyncProgress UpgradeStatus
    WitnessStatus
"""
LATER_EVENTS = "ApprovalRequested ListingOverruled"


def unpickled(module: str, name: str) -> object:
    """Return what a pickle means by this name in this module of ``gossip``."""
    return pickle.loads(f"cgossipbook.gossip.{module}\n{name}\n.".encode())


@pytest.mark.parametrize(
    ("module", "names"), [("interface", EVENTS), ("events", EVENTS + LATER_EVENTS)]
)
def test_pickles_find_the_events(module: str, names: str) -> None:
    for name in names.split():
        assert unpickled(module, name) is getattr(events, name)


def test_pickles_find_the_settings_and_statistics() -> None:
    assert unpickled("config", "GossipConfig") is gb.GossipConfig
    assert unpickled("outbox", "GossipStatistics") is outbox.GossipStatistics


def test_programs_import_the_type_aliases() -> None:
    from gossipbook.gossip.interface import Absence, StallCause, WitnessProblem

    assert Absence is events.Absence
    assert StallCause is events.StallCause
    assert WitnessProblem is events.WitnessProblem
