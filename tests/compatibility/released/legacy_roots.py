"""The book roots of the releases up to 0.15, for comparing our state with what they recorded."""

from struct import pack

import pytest

from gossipbook.book import book_trees, digest, engine_state

WITH_LEGACY_ROOTS = {
    "0339918",
    "0aada3ed",
    "17bd2131",
    "1b56b21b",
    "21442d87",
    "5f70b1c",
    "9066402d",
    "92bd257d",
    "9311680d",
    "a6f8d382",
    "b5d61b52",
    "bb3447f6",
    "cf7310be",
    "ec9ea32",
    "fc74fae8",
}
"""The frozen folders of those releases."""


def use_legacy_roots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make all roots omit the order types, the expiries and the accounts."""

    def market_digest(*parts):
        return digest.market_digest(*parts[:-1], accounts=b"")

    monkeypatch.setattr(digest, "_pack_order", lambda *fields: pack(">32sQHQ", *fields[:4]))
    for module in (engine_state, book_trees):
        monkeypatch.setattr(module, "market_digest", market_digest)
