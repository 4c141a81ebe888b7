"""`import gossipbook` is fast: optional heavy modules are imported on first use."""

import pytest
from support.programs import run_python

HEAVY = {
    "cryptography",
    "hypothesis",
    "sqlite3",
    "gossipbook.sim",
    "gossipbook.storage.sqlite.store",
    "gossipbook.transport.tls",
}


def loaded_by(statements: str) -> set[str]:
    """Return the heavy modules that a new interpreter has loaded after these statements."""
    program = f"import sys; {statements}; print(*sys.modules)"
    done = run_python("-c", program)
    assert done.returncode == 0, done.stderr
    return HEAVY & set(done.stdout.split())


@pytest.mark.parametrize(
    ("statements", "expected"),
    [
        ("import gossipbook as gb", set()),
        ("import gossipbook as gb; dir(gb)", set()),
        ("import gossipbook as gb; gb.sim.Cluster", {"gossipbook.sim"}),
        ("from gossipbook import sim; sim.Cluster", {"gossipbook.sim"}),
        ("import gossipbook.sim; gossipbook.sim.Cluster", {"gossipbook.sim"}),
        ("import gossipbook as gb; gb.SqliteStore", {"gossipbook.storage.sqlite.store", "sqlite3"}),
        ("from gossipbook import TlsTransport", {"gossipbook.transport.tls", "cryptography"}),
        ("from gossipbook import *; Peer, sim, TlsTransport, SqliteStore", HEAVY - {"hypothesis"}),
    ],
)
def test_heavy_modules_are_imported_lazily(statements: str, expected: set[str]) -> None:
    assert loaded_by(statements) == expected


def test_every_public_name_resolves_and_is_listed_by_dir() -> None:
    import gossipbook

    assert set(gossipbook.__all__) <= set(dir(gossipbook))
    for name in gossipbook.__all__:
        assert getattr(gossipbook, name) is not None
    with pytest.raises(AttributeError, match="'gossipbook' has no attribute 'Pear'"):
        gossipbook.Pear  # type: ignore[attr-defined]  # noqa: B018
