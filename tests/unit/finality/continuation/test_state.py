"""Continuation: last words, and carrying a network's final state into new markets and units."""

from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.scenario import limit

import gossipbook as gb
from gossipbook.errors import StoreError, UsageError
from gossipbook.finality.continuation.last_word import LastWord
from gossipbook.finality.continuation.migration import (
    continue_store,
    follow,
    last_word_in,
    replica_of,
)
from gossipbook.replica.recovery_mark import LAST_WORD_SIGNED
from gossipbook.sim import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer

TEA = gb.Market("TEA", "0.10", "1")
WITNESSES = 4


@pytest.fixture(scope="module")
def ended() -> Iterator[Cluster]:
    """Four stopped witnesses, with resting orders, trades, and one tentative order."""
    cluster = Cluster(gb.Genesis("club", [TEA]), peers=WITNESSES, witnesses=WITNESSES, seed=1)
    cluster.run_for(1)
    for index in range(WITNESSES):
        cluster.submit(index, order("sell", f"{20 + index}.50"), client_id=7)
        cluster.run_for(1)
    cluster.peers[0].place(order("buy", "20.50", quantity=2))
    cluster.submit(3, order("sell", "30.00"))
    cluster.run_for(0.2)  # long enough for the others to persist it
    for index in range(WITNESSES):
        cluster.crash(index)
    yield cluster


def order(side: gb.Side, price: str, *, quantity: int = 5, market: str = "TEA") -> gb.LimitOrder:
    return gb.LimitOrder(market, side, price=price, quantity=quantity)


def word_of(peer: SimulatedPeer) -> LastWord:
    word = last_word_in(peer.network, peer.store, peer.peer_id)
    return word.signed_by(peer.keypair, peer.network.network_id)


def continued(cluster: Cluster, terms: gb.Genesis | None = None, *, maker: int = 0):  # type: ignore[no-untyped-def]
    peer, other = cluster.peers[maker], cluster.peers[1 - maker]
    return continue_store(peer.network, peer.store, peer.peer_id, terms, [word_of(other)])


def terms(cluster: Cluster, *markets: gb.Market) -> gb.Genesis:
    return gb.Genesis("club 2", markets, witnesses=cluster.genesis.witnesses)


def book_of(genesis: gb.Genesis, peer: SimulatedPeer, write) -> list[object]:  # type: ignore[no-untyped-def]
    stored = type(peer.store)()
    stored.add(write)
    book = replica_of(genesis, stored, peer.peer_id).queries.book("TEA")
    return [(order.order_id, order.side, order.price, order.quantity) for order in book.orders]


# ------------------------------------------------------------------ carried-over state


@pytest.mark.long
@given(ticks=st.sampled_from([1, 2, 10, 25]), lots=st.sampled_from([1, 4, 100]))
def test_resting_orders_keep_their_prices_in_finer_units(
    ended: Cluster, ticks: int, lots: int
) -> None:
    peer = ended.peers[0]
    finer = gb.Market("TEA", TEA.tick_size / ticks, TEA.lot_size / lots)
    same, new = continued(ended), continued(ended, terms(ended, gb.Market("SOL"), finer))
    assert book_of(new.genesis, peer, new.write) == book_of(same.genesis, peer, same.write)
    assert len(book_of(same.genesis, peer, same.write)) == 5  # including the tentative order


def test_continuation_keeps_the_current_terms_by_default(ended: Cluster) -> None:
    new = continued(ended).genesis
    assert new.changed(continues=None) == ended.genesis
    assert new.follows(ended.genesis.network_id)


def test_stores_with_the_same_history_create_the_same_continuation(ended: Cluster) -> None:
    assert continued(ended).genesis == continued(ended, maker=1).genesis


@pytest.mark.parametrize(
    ("markets", "message"),
    [
        ([gb.Market("SOL")], "TEA is missing: the terms must list every market"),
        ([gb.Market("TEA", "0.03")], "give a size that divides this"),
        ([gb.Market("TEA", "0.10", "3")], "give a size that divides this"),
        ([gb.Market("TEA", "1E-18")], "more than 2.63 ticks or lots"),
    ],
)
def test_terms_incompatible_with_resting_orders_are_refused(
    ended: Cluster, markets: list[gb.Market], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        continued(ended, terms(ended, *markets))


def test_continuation_requires_witnesses(ended: Cluster) -> None:
    with pytest.raises(UsageError, match="needs witnesses; name some"):
        continued(ended, gb.Genesis("open", [TEA]))


# ------------------------------------------------------------------ last words


def test_error_for_too_few_last_words_lists_the_other_witnesses(ended: Cluster) -> None:
    peer = ended.peers[0]
    with pytest.raises(UsageError, match="1 of 2 are present") as refusal:
        continue_store(peer.network, peer.store, peer.peer_id)
    for other in ended.peers[1:]:
        assert other.peer_id.hex()[:8] in str(refusal.value)
    assert continue_store(peer.network, peer.store, peer.peer_id, accept_loss=True)


def test_last_word_for_another_network_is_refused(ended: Cluster) -> None:
    peer, other = ended.peers[:2]
    word = last_word_in(peer.network, other.store, other.peer_id)
    with pytest.raises(UsageError, match="is not valid for 'club': it is for another network"):
        continue_store(
            peer.network, peer.store, peer.peer_id, None, [word.signed_by(other.keypair, bytes(32))]
        )


@pytest.mark.parametrize("change", [str.strip, "  {}\n".format, '"{}"'.format, "`{}`".format])
def test_parse_accepts_a_last_word_with_quotes_and_white_space(ended: Cluster, change) -> None:  # type: ignore[no-untyped-def]
    word = word_of(ended.peers[1])
    text = str(word)
    assert len(text) == 232
    assert LastWord.parse(change(text)) == word
    assert LastWord.parse("\n".join([text[:76], text[76:152], text[152:]])) == word


@pytest.mark.parametrize("text", ["", "word", "A" * 231, "A" * 236, "\N{SNOWMAN}"])
def test_parse_rejects_malformed_last_word(text: str) -> None:
    with pytest.raises(UsageError, match="copy the whole line of 232 characters"):
        LastWord.parse(text)


def test_non_witness_or_witness_with_lost_votes_has_no_last_word(ended: Cluster) -> None:
    peer = ended.peers[0]
    non_member = gb.Keypair.from_seed(bytes(32)).peer_id
    with pytest.raises(UsageError, match="is not a witness of 'club'"):
        last_word_in(peer.network, peer.store, non_member)
    store = peer.store.copy()
    store.votes_from = 1_000
    with pytest.raises(UsageError, match=r"has lost its votes \(its store was replaced"):
        last_word_in(peer.network, store, peer.peer_id)
    store.votes_from = LAST_WORD_SIGNED
    assert last_word_in(peer.network, store, peer.peer_id)  # a last word can be repeated


def test_store_that_lost_own_entries_cannot_create_a_continuation(ended: Cluster) -> None:
    """Opening a corrupt store truncates the log, so later opens see only that it is too short."""
    peer, store = ended.peers[0], ended.peers[0].store.copy()
    store.own_length = 3
    with pytest.raises(UsageError, match=r"2 of 3 own entries are left\); start its peer once"):
        continue_store(peer.network, store, peer.peer_id, None, [word_of(ended.peers[1])])


# ------------------------------------------------------------------ following peers


def test_store_with_a_later_final_seal_refuses_the_continuation(ended: Cluster) -> None:
    """A continuation from a stale store, with too few last words, lacks final trades."""
    old = Cluster(ended.genesis, peers=4, witnesses=4, seed=1)
    old.run_for(1)
    old.peers[0].place(limit("sell", 5, market="TEA"))
    old.crash(1)
    old.peers[0].place(limit("buy", 5, market="TEA"))
    old.run_for(1)
    stale, current = old.peers[1], old.peers[0]
    new = continue_store(old.genesis, stale.store, stale.peer_id, accept_loss=True)
    with pytest.raises(StoreError, match="final trades would be lost"):
        follow(old.genesis, current.store, current.peer_id, new.genesis)


def test_continuation_with_unknown_witnesses_needs_a_trusted_checkpoint(ended: Cluster) -> None:
    peer = ended.peers[2]
    unknown_keys = [gb.Keypair.from_seed(bytes([index]) * 32).peer_id for index in range(3)]
    new = continued(ended, gb.Genesis("club", [TEA], witnesses=unknown_keys)).genesis
    with pytest.raises(StoreError, match="unknown to this store would form a quorum"):
        follow(peer.network, peer.store, peer.peer_id, new)
    assert follow(peer.network, peer.store, peer.peer_id, new, has_certificate=True)
    empty = gb.sim.Cluster(ended.genesis, peers=4, witnesses=4).peers[2].store
    assert follow(peer.network, empty, peer.peer_id, new), "an empty store trusts the network file"
