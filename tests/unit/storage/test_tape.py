"""Tapes: round trips, seals, listings, and the detection of corruption."""

import csv
import io
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.geneses import with_witness_terms
from support.repetition import example_counts, repeated
from support.scenario import GENESIS, cluster_of, trade

import gossipbook as gb
from gossipbook.cli.replay.tape import replay_tape
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.log.entry import Entry
from gossipbook.log.seal import FinalSeal
from gossipbook.storage.tape import MAGIC, TapeReader, TapeSeal, is_tape, write_tape


def taped(
    entries: Sequence[Entry],
    genesis: gb.Genesis = GENESIS,
    *,
    seals: Sequence[FinalSeal] = (),
    root: bytes = bytes(32),
) -> bytes:
    file = io.BytesIO()
    assert write_tape(file, genesis, entries, seals=seals, book_root=root) == len(entries)
    return file.getvalue()


def recorded() -> tuple[list[Entry], bytes]:
    cluster = cluster_of(3)
    trade(cluster, 40, at=[0, 1, 2])
    cluster.run_until_converged()
    return cluster.peers[0].replica.merged_entries(), cluster.peers[0].root


ENTRIES, ROOT = recorded()
TAPE = taped(ENTRIES, root=ROOT)


def read(data: bytes) -> tuple[list[bytes], TapeReader]:
    reader = TapeReader(io.BytesIO(data))
    return [entry.id for entry in reader.entries()], reader


def test_tape_round_trips_genesis_entries_and_root() -> None:
    ids, reader = read(TAPE)
    assert reader.genesis == GENESIS
    assert ids == [entry.id for entry in ENTRIES]
    assert reader.end is not None and reader.end == (40, ROOT)


def test_non_tape_file_is_rejected_by_header() -> None:
    assert is_tape(io.BytesIO(TAPE)) and not is_tape(io.BytesIO(b'{"case": 1}\n'))
    with pytest.raises(gb.StoreError, match="does not begin"):
        TapeReader(io.BytesIO(b"something else"))


@pytest.mark.long
@settings(max_examples=300)
@given(length=st.integers(0, len(TAPE) - 1))
def test_truncated_tape_raises_store_error(length: int) -> None:
    with pytest.raises(gb.StoreError, match="tape"):
        read(TAPE[:length])


@pytest.mark.long
@example_counts(in_ci=150, in_soaks=500)
@given(bit=st.integers(8 * len(MAGIC), 8 * len(TAPE) - 1))
def test_every_flipped_bit_in_a_tape_is_detectable(bit: int) -> None:
    data = bytearray(TAPE)
    data[bit // 8] ^= 1 << bit % 8
    try:
        reader = TapeReader(io.BytesIO(bytes(data)))
        entries = list(reader.entries())
    except gb.StoreError as error:
        assert "tape" in str(error)
        return
    changed = [
        entry
        for entry, original in zip(entries, ENTRIES, strict=True)
        if (entry.id, entry.signature) != (original.id, original.signature)
    ]  # these fail the check of signatures
    assert changed or reader.genesis != GENESIS or reader.end != (40, ROOT)


# Seals


def sealed_network() -> gb.sim.Cluster:
    """Return a cluster of four witnesses and a fifth peer whose log has ended with a fork.
    The latest entries are unsealed.
    """
    cluster = cluster_of(5, witnesses=4)
    trade(cluster, 30, at=[0, 1, 2, 3, 4], prices=[100, 101, 105])
    cluster.run_for(1)
    cluster.equivocate(4)
    trade(cluster, 20, at=[0, 1, 2])
    cluster.run_for(2)
    trade(cluster, 4, at=[0, 1], per_s=1_000)
    return cluster


NETWORK = sealed_network()
PEER = NETWORK.peers[0]
SEALS = list(PEER.final_seals)


HELD = PEER.replica.delivery.held_ids()
SEALED = [entry for entry in PEER.replica.merged_entries() if entry.id not in HELD]


def tape_of(seals: list[FinalSeal]) -> bytes:
    return taped(SEALED, NETWORK.genesis, seals=seals, root=PEER.root)


def test_sealed_tape_replays_to_the_merkle_root_of_the_recording_peer(tmp_path: Path) -> None:
    path = tmp_path / "sealed.tape"
    path.write_bytes(tape_of(SEALS))
    assert replay_tape(str(path), check_signatures=True, trades=None, as_json=False)


def test_reader_yields_each_seal_after_its_entries() -> None:
    reader = TapeReader(io.BytesIO(tape_of(SEALS)))
    items = list(reader.read())
    seals = [item for item in items if isinstance(item, TapeSeal)]
    assert [(sealed.seal, sealed.certificate) for sealed in seals] == SEALS
    assert any(sealed.seal.proofs for sealed in seals)
    assert not any(sealed.closed for sealed in seals), "the key of a member goes on"
    assert all(sealed.is_certified(NETWORK.genesis.network_id) for sealed in seals)
    lengths: dict[gb.PeerId, int] = {}
    for item in items:
        if isinstance(item, TapeSeal):
            for author, length, _ in item.seal.logs:
                assert lengths[author] == length
        else:
            lengths[item.author] = item.seq + 1
    assert not isinstance(items[-1], TapeSeal), "the latest entries are not sealed yet"


def test_replay_rejects_seal_without_quorum(tmp_path: Path) -> None:
    (seal, certificate), *later = SEALS
    path = tmp_path / "sealed.tape"
    for votes in (certificate[:2], [*certificate[:2], certificate[0]]):
        path.write_bytes(tape_of([FinalSeal(seal, tuple(votes)), *later]))
        with pytest.raises(gb.StoreError, match="seal 1 lacks the votes of a quorum"):
            replay_tape(str(path), check_signatures=True, trades=None, as_json=False)


LATE = next(entry for entry in SEALED if entry.seq == 0 and entry.id != SEALED[0].id)
LATE_LAST = [*[entry for entry in SEALED if entry is not LATE], LATE]
FOUNDERS = [gb.Keypair.from_seed(bytes(32)).peer_id]
MEMBERS = gb.Genesis("members", GENESIS.markets, members=FOUNDERS, witnesses=FOUNDERS)


@pytest.mark.parametrize(
    ("tape", "words"),
    [
        (taped([ENTRIES[1], ENTRIES[0], *ENTRIES[2:]]), "merge order"),
        (taped([ENTRIES[0], *ENTRIES[2:]]), "does not continue"),
        (taped(ENTRIES, MEMBERS), "not a member"),
        (taped(LATE_LAST, NETWORK.genesis, seals=SEALS), "the tape is corrupt at byte"),
        (tape_of(SEALS[1:]), "seal 2 does not follow seal 0"),
        (tape_of([SEALS[0], *SEALS[2:]]), "seal 3 does not follow seal 1"),
        (tape_of([SEALS[0], SEALS[0], *SEALS[1:]]), "seal 1 does not follow seal 1"),
    ],
    ids=[
        *("swapped entries", "a missing entry", "no member", "an entry after its seal"),
        *("no first seal", "no second seal", "a doubled seal"),
    ],
)
def test_reader_rejects_inconsistent_tape_with_reason(tape: bytes, words: str) -> None:
    with pytest.raises(gb.StoreError, match=words):
        read(tape)


# Listings


def limit(side: gb.Side, price: str, quantity: str, market: str = "ONE") -> gb.LimitOrder:
    return gb.LimitOrder(market, side, price=price, quantity=quantity)


def replayed(peer: gb.sim.SimulatedPeer, path: Path, *, final_only: bool) -> list[list[str]]:
    """Write the peer's history to a tape, check its replay, and return the trades."""
    replica, trades = peer.replica, io.StringIO()
    root, first = peer.root, checkpoints_of(replica)[0]
    with open(path, "wb") as file:
        options = {"seals": peer.final_seals, "checkpoint": first if first.number else None}
        write_tape(file, peer.genesis, replica.merged_entries(), book_root=root, **options)
    assert path.read_bytes().startswith(b"gossipbook tape 6\n")
    assert replay_tape(
        str(path), check_signatures=False, trades=trades, final_only=final_only, as_json=True
    )
    rows = list(csv.DictReader(trades.getvalue().splitlines()))
    return sorted([row["market"], row["price"], row["quantity"]] for row in rows)


def test_replay_converts_orders_to_a_finer_tick_and_lot_size(
    tmp_path: Path,
) -> None:
    cluster = cluster_of(2, witnesses=1)
    witness, member = cluster.peers
    witness.place(limit("sell", "10", "4"))
    cluster.run_for(1)
    cluster.partition([1])
    cluster.submit(1, limit("buy", "10", "1"))  # signed in the old units, sealed in the new
    cluster.approve(0, gb.ListMarket(gb.Market("ONE", "0.1", "0.5")))
    cluster.approve(0, gb.ListMarket(gb.Market("NEW")))
    cluster.run_for(1)
    witness.place([limit("buy", "10.1", "0.5"), limit("sell", "3", "2", "NEW")])
    cluster.heal()
    cluster.run_until_converged()
    cluster.run_for(1)
    cluster.partition([1])
    cluster.submit(1, [limit("buy", "10", "2"), limit("buy", "3", "1", "NEW")])
    final = [["ONE", "10.0", "0.5"], ["ONE", "10.0", "1.0"]]
    assert replayed(member, tmp_path / "tape", final_only=True) == final
    tentative = [["NEW", "3", "1"], ["ONE", "10.0", "2.0"]]
    assert replayed(member, tmp_path / "tape", final_only=False) == sorted(final + tentative)


def test_replay_defers_a_market_change_exactly_as_the_peer_does(
    tmp_path: Path,
) -> None:
    genesis = with_witness_terms(GENESIS.changed(witnesses=[]), checkpoint_every=12)
    cluster = gb.sim.Cluster(genesis, peers=1, witnesses=1)
    (peer,) = cluster.peers
    absurd = cluster.submit(0, limit("sell", "9" * 18, "1"))
    cluster.approve(0, gb.ListMarket(gb.Market("ONE", "0.01")))
    cluster.run_for(1)
    assert [listing.missing for listing in peer.listings] == [0]
    cluster.submit(0, gb.CancelOrder(absurd.order_id))
    while peer.listings:
        peer.place([limit("sell", "5", "1"), limit("buy", "5", "1")])
        replayed(peer, tmp_path / "tape", final_only=True)
    peer.place([limit("sell", "5.01", "1"), limit("buy", "5.01", "1")])
    assert ["ONE", "5.01", "1"] in replayed(peer, tmp_path / "tape", final_only=True)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_replay_reproduces_the_books_at_every_stage_of_a_listing(tmp_path: Path, seed: int) -> None:
    genesis = with_witness_terms(GENESIS, checkpoint_every=25 + 20 * seed)
    cluster = gb.sim.Cluster(genesis, peers=4, witnesses=3, seed=seed)
    changes = [
        gb.ListMarket(gb.Market("ONE", "0.5")),
        gb.ListMarket(gb.Market("NEW")),
        gb.Admit(cluster.peers[3].peer_id, True),
        gb.ListMarket(gb.Market("TWO", "1", "0.1", "cancel-resting")),
        gb.ListMarket(gb.Market("ONE", "0.1", "0.5")),
    ]
    for turn, change in enumerate(changes):
        cluster.propose(change)
        for step in range(3):
            trade(cluster, 8, at=[0, 1, 2, 3], per_s=30, seed=100 * seed + 3 * turn + step)
            replayed(cluster.peers[step], tmp_path / "tape", final_only=False)
    cluster.run_for(2)
    assert len(cluster.peers[0].genesis.revisions) == 6
