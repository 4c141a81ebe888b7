"""Offline continuation: `continue_network` is idempotent, and corrupt stores are refused."""

from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from reference.authors import TestAuthor, buy
from support.levels import starting_at_level_1
from support.store_files import tamper
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.entry import signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.replica.stored import NEVER, Write
from gossipbook.storage.sqlite.database import LogFile

KEYS = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(4)]
TEA, SOL = gb.Market("TEA"), gb.Market("SOL")
MEMBERS = {f"p{number}": key.peer_id for number, key in enumerate(KEYS)}
CLUB = gb.Genesis("club", [TEA], MEMBERS, witnesses=MEMBERS.values())
WITH_SOL = CLUB.changed(markets=[TEA, SOL])


@pytest.fixture
def stores(tmp_path: Path) -> list[Path]:
    """The stores of four witnesses before the first seal."""
    paths = [tmp_path / f"{number}.db" for number in range(4)]
    for path, key in zip(paths, KEYS, strict=True):
        file = LogFile(path, CLUB, key.peer_id)
        file.append(Write(votes_from=1))
        file.close()
    return paths


def test_repeated_continue_network_gives_same_network_and_file(stores: list[Path]) -> None:
    word, file = gb.last_word(stores[1], KEYS[1]), stores[0].with_name("next.network")
    made = gb.continue_network(stores[0], file, WITH_SOL, [word])
    file.unlink()
    assert gb.continue_network(stores[0], file, WITH_SOL, [word]) == made == gb.Genesis.load(file)
    assert gb.continue_network(stores[0], file, words=[word]) == made
    assert made.names == gb.Genesis.load(file).names == CLUB.names


def test_continuation_keeps_the_terms_that_it_omits_also_when_repeated(tmp_path: Path) -> None:
    kept = {"funds": gb.Funds(5, 50), "closes": gb.HALTED, "max_open_orders": 3}
    owner, store, path = KEYS[0].peer_id, tmp_path / "0.db", tmp_path / "next.network"
    old = CLUB.changed(markets=[gb.Market("TEA", 2, 1, "cancel-both", **kept)], witnesses=[owner])
    with closing(LogFile(store, old, owner)) as file:
        file.append(Write(votes_from=1))
    terms = old.changed(markets=[gb.Market("TEA", lot_size="0.5"), SOL])
    made = gb.continue_network(store, path, terms)
    assert made.markets == (gb.Market("TEA", 2, "0.5", "cancel-both", **kept), SOL)
    assert gb.continue_network(store, path, terms) == made


@pytest.mark.parametrize("witness", [KEYS[0], KEYS[3]], ids=["a member", "a newcomer"])
@pytest.mark.parametrize("funds", [None, gb.Funds(5, 50)])
def test_closed_group_stays_closed_if_the_terms_omit_its_members(tmp_path, witness, funds):
    store, path = tmp_path / "0.db", tmp_path / "next.network"
    members = {"ann": KEYS[0].peer_id, "bob": KEYS[1].peer_id}
    old = gb.Genesis("club", [gb.Market("TEA", funds=funds)], members)
    LogFile(store, old, KEYS[0].peer_id).close()
    terms = gb.Genesis("club", [TEA], witnesses=[witness.peer_id])
    made = gb.continue_network(store, path, terms)
    assert set(made.members) == {*members.values(), witness.peer_id}
    assert gb.continue_network(store, path, terms) == made


@virtual_time
@pytest.mark.parametrize("has_terms", [True, False])
@pytest.mark.parametrize(("rules", "member_count"), [(starting_at_level_1, 3), (nullcontext, 4)])
async def test_member_is_left_out_only_if_its_fork_has_closed_the_key(
    tmp_path, has_terms, rules, member_count
):
    store, path, host = tmp_path / "0.db", tmp_path / "next.network", KEYS[0].peer_id
    old = CLUB.changed(witnesses=[host])
    branches = [signed_header(TestAuthor(3, old).write(buy(price))) for price in (1, 2)]
    with closing(LogFile(store, old, host)) as file:
        file.append(Write(votes_from=1, proofs=[prove_fork(old.network_id, *branches)]))
    with rules():
        async with gb.open_peer(old, KEYS[0], store=store, alone=True) as peer:
            await peer.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    terms = gb.Genesis("club", [TEA], witnesses=[host]) if has_terms else None
    made = gb.continue_network(store, path, terms)
    assert set(made.members) == {key.peer_id for key in KEYS[:member_count]}
    assert gb.continue_network(store, path, terms) == made


def test_second_continuation_with_other_markets_overwrites_no_file(
    stores: list[Path],
) -> None:
    """The archives of both earlier networks are kept, although no seal was finalized in between."""
    store, file = stores[0], stores[0].with_name("next.network")
    first = gb.continue_network(store, file, accept_loss=True)
    with pytest.raises(
        gb.UsageError, match=r"next.network' describes another network; name another"
    ):
        gb.continue_network(store, file, WITH_SOL, accept_loss=True)
    second = gb.continue_network(store, f"{file}-2", WITH_SOL, accept_loss=True)
    assert second.follows(first.network_id) and gb.Genesis.load(file) == first
    archives = [read_store(f"{store}.until-{number}") for number in (0, 1)]
    assert [archive.genesis for archive in archives] == [CLUB, first]


def damage(store: Path) -> None:
    tamper(store, "INSERT INTO sealing VALUES (x'01', 2, 1, x'02', x'03')")


def test_offline_commands_refuse_a_corrupt_store_without_repairing_it(
    stores: list[Path],
) -> None:
    damage(stores[0])
    before = stores[0].read_bytes()
    for _ in range(2):
        with pytest.raises(gb.UsageError, match="the store is corrupt"):
            gb.last_word(stores[0], KEYS[0])
        with pytest.raises(gb.UsageError, match="the store is corrupt"):
            gb.continue_network(stores[0], stores[0].with_name("next"), accept_loss=True)
    assert stores[0].read_bytes() == before


def test_witness_cannot_give_its_last_word_again_after_store_repair(stores: list[Path]) -> None:
    gb.last_word(stores[0], KEYS[0])
    damage(stores[0])
    with closing(LogFile(stores[0], CLUB, KEYS[0].peer_id)) as file:
        assert file.load().votes_from > NEVER, "the witness stays retired"
    with pytest.raises(gb.UsageError, match="has lost its votes"):
        gb.last_word(stores[0], KEYS[0])
    word = gb.last_word(stores[1], KEYS[1])
    with pytest.raises(gb.UsageError, match="1 of 2 are present"):
        gb.continue_network(stores[0], stores[0].with_name("next"), words=[word])


def test_lost_votes_stay_marked_as_lost_after_interrupted_continuation(
    stores: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*arguments: object, **options: object) -> None:
        raise OSError(28, "No space left on device")

    with closing(LogFile(stores[0], CLUB, KEYS[0].peer_id)) as file:
        file.append(Write(votes_from=NEVER))
    monkeypatch.setattr(LogFile, "go_on", fail)
    with pytest.raises(gb.StoreError, match="No space left"):
        gb.continue_network(stores[0], stores[0].with_name("next"), accept_loss=True)
    with pytest.raises(gb.UsageError, match="has lost its votes"):
        gb.last_word(stores[0], KEYS[0])
