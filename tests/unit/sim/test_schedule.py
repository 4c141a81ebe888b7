"""The intents of a schedule become commands that their market accepts."""

from datetime import timedelta

import gossipbook as gb
from gossipbook.sim.schedule import ReplaceNth, resolve
from gossipbook.testing import peer_key


def test_generated_expiries_are_dropped_in_a_patient_market() -> None:
    author = peer_key(0)
    genesis = gb.Genesis("club", [gb.Market("W1", patient=True)], witnesses=[author])
    life = timedelta(seconds=1)
    order = gb.LimitOrder("W1", "buy", price=1, quantity=1, expires=life)
    for intent in order, ReplaceNth(0, price=2, expires=life):
        assert resolve(intent, author=author, placed=[], genesis=genesis).expires is None
