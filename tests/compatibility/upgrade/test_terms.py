"""Compatibility of market terms (funds and trading hours) with release 0.3."""

from pathlib import Path
from types import ModuleType

import pytest
from compatibility.upgrade.mixed_network import RELEASE_0_3

import gossipbook as gb

RELEASE = RELEASE_0_3
ALICE = gb.Keypair.from_seed(b"\1" * 32).peer_id
FUNDED = gb.Market("X", funds=gb.Funds(5, 500), closes=gb.HALTED)


@pytest.mark.long
def test_old_release_rejects_a_genesis_with_market_terms(old: ModuleType, tmp_path: Path) -> None:
    gb.Genesis("club", [FUNDED], [ALICE]).save(tmp_path / "file")
    with pytest.raises(old.UsageError, match=r"'gossipbook network 3'.* or a newer one"):
        old.Genesis.load(tmp_path / "file")


@pytest.mark.long
def test_old_release_reads_a_network_file_with_terms_added_later(
    old: ModuleType, tmp_path: Path
) -> None:
    genesis = gb.Genesis("club", [gb.Market("X")], [ALICE])
    genesis.with_revisions([FUNDED]).save(tmp_path / "file")
    assert old.Genesis.load(tmp_path / "file").network_id == genesis.network_id


def test_market_without_terms_is_identical_to_that_of_the_old_release(
    old: ModuleType,
) -> None:
    for arguments in (["X"], ["X", "0.010", 5, "cancel-both"]):
        released, current = old.Market(*arguments), gb.Market(*arguments)
        assert (released.fields(), repr(released), hash(released)) == (
            current.fields(),
            repr(current),
            hash(current),
        )
