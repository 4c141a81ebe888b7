"""The book roots of the releases up to 0.15, for comparing our state with what they recorded."""

from struct import pack

import pytest

from gossipbook.book import book_trees, digest, engine_state


def use_legacy_roots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make all roots omit the order types, the expiries and the accounts."""

    def market_digest(*parts):
        return digest.market_digest(*parts[:-1], accounts=b"")

    monkeypatch.setattr(digest, "_pack_order", lambda *fields: pack(">32sQHQ", *fields[:4]))
    for module in (engine_state, book_trees):
        monkeypatch.setattr(module, "market_digest", market_digest)
