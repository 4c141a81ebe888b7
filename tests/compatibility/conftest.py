"""These tests compare what old stores hold, and mostly open them without a link."""

import pytest

from gossipbook.peer.final.billing import Billing


@pytest.fixture(autouse=True)
def empty_pages_come_at_once(monkeypatch):
    """A market without trades has an empty ledger, for which an offline peer would wait."""
    monkeypatch.setattr(Billing, "knows_end", lambda *_: True)
