"""The last state of a network in the units, and with the markets, of the next."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.scenario import limit

import gossipbook as gb
from gossipbook.continuation.last_word import SAID, LastWord
from gossipbook.continuation.migration import continue_store, follow, last_word_in, replica_of
from gossipbook.errors import StoreError, UsageError
from gossipbook.sim import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer

TEA = gb.Market("TEA", "0.10", "1")
WITNESSES = 4


@pytest.fixture(scope="module")
def ended() -> Iterator[Cluster]:
    """Four witnesses that are stopped: orders rest, some were traded, one of them is tentative."""
    cluster = Cluster(gb.Genesis("club", [TEA]), peers=WITNESSES, witnesses=WITNESSES, seed=1)
    cluster.run_for(1)
    for index in range(WITNESSES):
        cluster.submit(index, order("sell", f"{20 + index}.50"), client_id=7)
        cluster.run_for(1)
    cluster.peers[0].place(order("buy", "20.50", quantity=2))
    cluster.submit(3, order("sell", "30.00"))
    cluster.run_for(0.2)  # the others have it on their disks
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
    return [(of.order_id, of.side, of.price, of.quantity) for of in book.orders]


# ------------------------------------------------------------------ what goes on


@given(ticks=st.sampled_from([1, 2, 10, 25]), lots=st.sampled_from([1, 4, 100]))
def test_orders_rest_at_the_same_price_whatever_finer_units_there_are(
    ended: Cluster, ticks: int, lots: int
) -> None:
    peer = ended.peers[0]
    finer = gb.Market("TEA", TEA.tick_size / ticks, TEA.lot_size / lots)
    same, new = continued(ended), continued(ended, terms(ended, gb.Market("SOL"), finer))
    assert book_of(new.genesis, peer, new.write) == book_of(same.genesis, peer, same.write)
    assert len(book_of(same.genesis, peer, same.write)) == 5  # the tentative one, too


def test_without_terms_only_the_past_differs(ended: Cluster) -> None:
    new = continued(ended).genesis
    assert new.changed(continues=None) == ended.genesis
    assert new.follows(ended.genesis.network_id)


def test_two_makers_with_the_same_knowledge_make_the_same_network(ended: Cluster) -> None:
    assert continued(ended).genesis == continued(ended, maker=1).genesis


@pytest.mark.parametrize(
    ("markets", "message"),
    [
        ([gb.Market("SOL")], "TEA is missing: orders rest there"),
        ([gb.Market("TEA", "0.03")], "give a size that divides this"),
        ([gb.Market("TEA", "0.10", "3")], "give a size that divides this"),
        ([gb.Market("TEA", "1E-18")], "more than 2.63 ticks or lots"),
    ],
)
def test_terms_that_do_not_fit_what_rests_are_refused(
    ended: Cluster, markets: list[gb.Market], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        continued(ended, terms(ended, *markets))


def test_a_network_needs_witnesses_to_go_on(ended: Cluster) -> None:
    with pytest.raises(UsageError, match="needs witnesses; name some"):
        continued(ended, gb.Genesis("open", [TEA]))


# ------------------------------------------------------------------ words


def test_with_too_few_words_the_error_names_the_other_witnesses(ended: Cluster) -> None:
    peer = ended.peers[0]
    with pytest.raises(UsageError, match="1 of 2 are here") as refusal:
        continue_store(peer.network, peer.store, peer.peer_id)
    for other in ended.peers[1:]:
        assert other.peer_id.hex()[:8] in str(refusal.value)
    assert continue_store(peer.network, peer.store, peer.peer_id, accept_loss=True)


def test_a_word_about_another_network_is_refused(ended: Cluster) -> None:
    peer, other = ended.peers[:2]
    word = last_word_in(peer.network, other.store, other.peer_id)
    with pytest.raises(UsageError, match="is not about 'club', or was changed on the way"):
        continue_store(
            peer.network, peer.store, peer.peer_id, None, [word.signed_by(other.keypair, bytes(32))]
        )


@pytest.mark.parametrize("change", [str.strip, "  {}\n".format, '"{}"'.format, "`{}`".format])
def test_a_word_is_read_as_people_paste_it(ended: Cluster, change) -> None:  # type: ignore[no-untyped-def]
    word = word_of(ended.peers[1])
    text = str(word)
    assert len(text) == 232
    assert LastWord.parse(change(text)) == word
    assert LastWord.parse("\n".join([text[:76], text[76:152], text[152:]])) == word


@pytest.mark.parametrize("text", ["", "word", "A" * 231, "A" * 236, "\N{SNOWMAN}"])
def test_what_is_no_word_is_refused_with_the_way_to_get_one(text: str) -> None:
    with pytest.raises(UsageError, match="copy the whole line of 232 characters"):
        LastWord.parse(text)


def test_who_is_no_witness_or_has_lost_its_votes_has_no_word(ended: Cluster) -> None:
    peer = ended.peers[0]
    stranger = gb.Keypair.from_seed(bytes(32)).peer_id
    with pytest.raises(UsageError, match="is no witness of 'club'"):
        last_word_in(peer.network, peer.store, stranger)
    forgetful = peer.store.copy()
    forgetful.votes_from = 1_000
    with pytest.raises(UsageError, match="has lost its votes with an earlier store"):
        last_word_in(peer.network, forgetful, peer.peer_id)
    forgetful.votes_from = SAID
    assert last_word_in(peer.network, forgetful, peer.peer_id)  # it can be said again


def test_a_store_that_lost_own_orders_is_not_gone_on_from(ended: Cluster) -> None:
    """The first call finds the damage and cuts the log. The next finds a log that is too short."""
    peer, store = ended.peers[0], ended.peers[0].store.copy()
    store.own_length = 3
    with pytest.raises(UsageError, match=r"2 of 3 own entries are left\); start its peer once"):
        continue_store(peer.network, store, peer.peer_id, None, [word_of(ended.peers[1])])


# ------------------------------------------------------------------ the others


def test_a_store_that_knows_more_is_final_refuses_the_next_network(ended: Cluster) -> None:
    """Made from a store that was cut off, and with too few words, it lacks final trades."""
    old = Cluster(ended.genesis, peers=4, witnesses=4, seed=1)
    old.run_for(1)
    old.peers[0].place(limit("sell", 5, market="TEA"))
    old.crash(1)
    old.peers[0].place(limit("buy", 5, market="TEA"))
    old.run_for(1)
    lacking, knowing = old.peers[1], old.peers[0]
    new = continue_store(old.genesis, lacking.store, lacking.peer_id, accept_loss=True)
    with pytest.raises(StoreError, match="final trades would be lost"):
        follow(old.genesis, knowing.store, knowing.peer_id, new.genesis)


def test_witnesses_that_a_store_does_not_know_need_a_word_of_trust(ended: Cluster) -> None:
    peer = ended.peers[2]
    strangers = [gb.Keypair.from_seed(bytes([index]) * 32).peer_id for index in range(3)]
    new = continued(ended, gb.Genesis("club", [TEA], witnesses=strangers)).genesis
    with pytest.raises(StoreError, match="witnesses could decide alone"):
        follow(peer.network, peer.store, peer.peer_id, new)
    assert follow(peer.network, peer.store, peer.peer_id, new, is_vouched=True)
    empty = gb.sim.Cluster(ended.genesis, peers=4, witnesses=4).peers[2].store
    assert follow(peer.network, empty, peer.peer_id, new), "it knows no witness better"
