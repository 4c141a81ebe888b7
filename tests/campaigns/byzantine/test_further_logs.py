"""A liar's further logs do no harm, and the runs find a defence that is missing."""

import pytest
from campaigns.byzantine.further_logs import LIES, play_seed
from campaigns.byzantine.oracles import Violation

from gossipbook.gossip.framework.claims import ClaimTimer
from gossipbook.gossip.signing.objections import LengthClaims
from gossipbook.replica import key_logs
from gossipbook.replica.key_logs import KeyLogs

pytestmark = pytest.mark.long


@pytest.mark.parametrize("lie", LIES)
def test_guarantees_hold_under_each_lie(lie):
    assert play_seed(0, only=lie)[f"lies of {lie}"]


SABOTAGES = {
    "future": ("memory", key_logs, "MAX_HOLDING_LOGS", 1_000),
    "gaps": ("memory", KeyLogs, "has_room_for", lambda *_, **__: True),
    "large": ("memory", key_logs, "MAX_HELD_BYTES", 1 << 30),
    "overlaps": ("overlap", KeyLogs, "_new_overlap", lambda *_: None),
    "heads": ("sign", ClaimTimer, "wait", lambda *_, **__: 0),
    "counts": ("sign", ClaimTimer, "wait", lambda *_, **__: 0),
}
"""By the lie that exploits it: the oracle that must notice, and what is replaced."""


@pytest.mark.parametrize("lie", SABOTAGES)
def test_lie_finds_missing_defence(lie, monkeypatch):
    oracle, *sabotage = SABOTAGES[lie]
    monkeypatch.setattr(*sabotage)
    if oracle == "sign":  # the liar's peer admits that it lacks the entries
        monkeypatch.setattr(LengthClaims, "withdraw", lambda *_: None)
    with pytest.raises(Violation, match=f"^{oracle}:"):
        for seed in range(3):
            play_seed(seed, only=lie)
