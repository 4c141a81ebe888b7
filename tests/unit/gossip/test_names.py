"""Announced names: how they spread and last, and what a liar can make a peer keep or verify."""

from contextlib import AsyncExitStack

import pytest
import trio
from reference.authors import GENESIS, TestAuthor, at, buy
from support.protocol_driver import Peer, key, outputs_of, sent_messages
from support.scenario import events_of
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip import names as exchange
from gossipbook.gossip.framework.interface import Persist
from gossipbook.gossip.names import GetNames, Names, NameSummary
from gossipbook.replica import announced_names
from gossipbook.replica.announced_names import NameClaim
from gossipbook.sim import Cluster

TEA = gb.Genesis("exchange", [gb.Market("TEA")])
ANN, BOB, CY = (gb.Keypair.from_seed(bytes([number]) * 32) for number in (1, 2, 3))
ANN_SHOWN = "ann (8a88e3dd)"
OTHER_ROOT = b"\1" * 32
NOW_S = 1_800_000_000


def opening(network, keypair, *bootstrap, genesis=TEA, **options):
    transport = network.transport(keypair.peer_id.hex()[:4])
    addresses = [other.peer_id.hex()[:4] for other in bootstrap]
    return gb.open_peer(genesis, keypair, transport=transport, bootstrap=addresses, **options)


# ---------------------------------------------------------------- honest peers


@pytest.mark.parametrize("witnesses", [None, [BOB.peer_id]])
@virtual_time
async def test_name_reaches_a_newcomer_after_a_restart_while_its_owner_is_away(witnesses):
    genesis = gb.Genesis("exchange", [gb.Market("TEA")], witnesses=witnesses)
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with (
        opening(network, BOB, genesis=genesis, store=store, alone=True),
        opening(network, ANN, BOB, genesis=genesis, name="ann"),
    ):
        await trio.sleep(1)
    async with opening(network, BOB, genesis=genesis, store=store) as bob:
        assert bob.name_of(ANN.peer_id) == ANN_SHOWN
        async with opening(network, CY, BOB, genesis=genesis) as cy:
            await trio.sleep(1)
            assert cy.all_names == {ANN.peer_id: ANN_SHOWN}


@virtual_time
async def test_file_store_keeps_only_the_latest_name(tmp_path):
    for name, shown in ("ann", ANN_SHOWN), (None, ANN_SHOWN), ("al", "al (8a88e3dd)"):
        async with gb.open_peer(TEA, ANN, store=tmp_path / "ann.db", name=name):
            pass
        async with gb.open_peer(TEA, ANN, store=tmp_path / "ann.db") as peer:
            assert (peer.all_names, list(peer.damage)) == ({ANN.peer_id: shown}, [])


@virtual_time
async def test_name_precedes_the_first_trade_and_takes_no_entry():
    network = gb.MemoryNetwork(link=gb.Link((0.01, 0.02), tcp=True))
    async with opening(network, ANN, name="ann") as ann:
        await ann.submit(gb.LimitOrder("TEA", "buy", price=50, quantity=100))
        async with opening(network, BOB, ANN) as bob:
            await bob.wait_until_caught_up()
            assert (bob.name_of(ANN.peer_id), bob.entry_count) == (ANN_SHOWN, 1)


@virtual_time
async def test_names_reach_peers_that_are_not_linked_over_lossy_links():
    network, config = gb.MemoryNetwork(link=gb.Link(loss=0.1)), gb.GossipConfig(link_target=2)
    keys = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(1, 9)]
    async with AsyncExitStack() as stack:
        peers = [
            await stack.enter_async_context(
                opening(network, own, *keys[:at][-1:], name=f"p{at}", config=config, seed=at)
            )
            for at, own in enumerate(keys)
        ]
        with trio.fail_after(120):
            while any(len(peer.all_names) < len(keys) for peer in peers):
                await trio.sleep(1)


def visitors_claims():
    visitors = [gb.Keypair.from_seed(number.to_bytes(32)) for number in range(300)]
    return [NameClaim.sign(own, "guest", version=0, network_id=TEA.network_id) for own in visitors]


@pytest.mark.long
def test_names_of_past_visitors_do_not_crowd_a_shared_uplink():
    cluster = Cluster(TEA, peers=9, link=gb.Link(0.02, tcp=True))
    *regulars, laptop = cluster.peers
    claims = visitors_claims()
    cluster.run_for(3)
    for peer in cluster.peers:
        cluster.leave(peer.index)
        known = claims[:-1] if peer is laptop else claims
        peer.store.names.update({claim.key: claim.encode() for claim in known})
    for peer in regulars:
        cluster.restart(peer.index)
    cluster.run_for(10)
    narrow, wide = gb.Link(0.05, bandwidth=4_096, tcp=True), gb.Link(0.05, tcp=True)
    cluster.set_link(lambda sender, _: narrow if sender == laptop.index else wide)
    delays_s = []

    def share_uplink(message):
        if message.sender == laptop.index:
            models = [link.other_end(laptop.index)[1] for link in laptop.connections.values()]
            busy_until_us = max(model.busy_until_us for model in models)
            for model in models:
                model.busy_until_us = busy_until_us
            delays_s.append(busy_until_us / 1e6 - cluster.now)

    cluster.on_message(share_uplink)
    losses = len(events_of(cluster, laptop.index, gb.PeerDown))
    cluster.restart(laptop.index)
    cluster.run_for(30)
    assert len(events_of(cluster, laptop.index, gb.PeerDown)) <= losses
    assert max(delays_s) < 5, "orders and pings wait behind the names"
    assert len(laptop.replica.announced_names) == len(claims)
    assert laptop.statistics().gossip.received_bytes["Names"] < 2 * 112 * len(claims)


@pytest.mark.long
@pytest.mark.parametrize(
    ("missed", "within_s"), [(slice(299, 300), 2), (slice(260, 300), 8), (slice(0, 1), 60)]
)
def test_peer_that_returns_reads_the_newest_names_first(missed, within_s):
    cluster = Cluster(TEA, peers=4, link=gb.Link(0.02, tcp=True))
    *regulars, laptop = cluster.peers
    claims = visitors_claims()
    cluster.run_for(3)
    for peer in cluster.peers:
        cluster.leave(peer.index)
        peer.store.names.update({claim.key: claim.encode() for claim in claims})
    for lacking in claims[missed]:
        del laptop.store.names[lacking.key]
    for peer in regulars:
        cluster.restart(peer.index)
    cluster.run_for(10)
    cluster.restart(laptop.index)
    cluster.run_for(within_s)
    assert len(laptop.replica.announced_names) == len(claims)


@virtual_time
async def test_new_name_prevails_after_a_lost_store():
    network = gb.MemoryNetwork()
    async with opening(network, BOB) as bob:
        for name in "zoe", "ann":  # with equal versions, "zoe" would be the greater claim
            async with opening(network, ANN, BOB, name=name):
                await trio.sleep(2)
        assert bob.name_of(ANN.peer_id) == ANN_SHOWN


async def visit(network, contact, name, *, at_s, store=None):
    """Run Ann beside one contact, with a clock that begins at this time."""
    began_s = trio.current_time()

    def clock():
        return at_s + trio.current_time() - began_s

    async with opening(network, ANN, contact, name=name, store=store, clock=clock):
        await trio.sleep(2)


@pytest.mark.long
@pytest.mark.parametrize("latest", ["latest", "first"])
@virtual_time
async def test_name_given_on_an_old_backup_prevails_over_those_that_it_has_not_met(latest):
    network, backup, store = gb.MemoryNetwork(), gb.MemoryStore(), gb.MemoryStore()
    async with opening(network, BOB) as bob, opening(network, CY) as cy:
        await visit(network, CY, "first", at_s=NOW_S, store=backup)
        network.partition([BOB.peer_id.hex()[:4], ANN.peer_id.hex()[:4]], [cy.address])
        for at_s, name in (10, "first"), (20, "second"), (30, "third"):
            await visit(network, BOB, name, at_s=NOW_S + at_s, store=store)
        network.partition([CY.peer_id.hex()[:4], ANN.peer_id.hex()[:4]], [bob.address])
        await visit(network, CY, latest, at_s=NOW_S + 40, store=backup)
        assert bob.name_of(ANN.peer_id) == "third (8a88e3dd)"
        network.heal()
        bob.join(cy.address)
        await trio.sleep(30)
        assert bob.name_of(ANN.peer_id) == cy.name_of(ANN.peer_id) == f"{latest} (8a88e3dd)"


@pytest.mark.parametrize("is_store_kept", [False, True])
@virtual_time
async def test_name_that_a_fast_clock_has_dated_is_replaced(is_store_kept):
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with opening(network, BOB) as bob:
        await visit(network, BOB, "zoe", at_s=NOW_S + 86_400, store=store)
        assert bob.name_of(ANN.peer_id) == "zoe (8a88e3dd)"
        await visit(network, BOB, "ann", at_s=NOW_S, store=store if is_store_kept else None)
        assert bob.name_of(ANN.peer_id) == ANN_SHOWN


@virtual_time
async def test_announced_name_selects_no_key_and_yields_to_a_local_name():
    async with gb.open_peer(TEA, ANN, name="ann") as peer:
        with pytest.raises(gb.UsageError, match=f"anybody can announce.*{ANN.peer_id.hex()}"):
            peer.position("TEA", "Ann")
        peer.names[ANN.peer_id] = "me"
        assert peer.name_of(ANN.peer_id) == "me"


@pytest.mark.parametrize("name", ["", "a b", "=1+1", "<b>", "a\x1b", "a" * 33, ANN_SHOWN, 5])
@virtual_time
async def test_invalid_name_is_refused(name):
    with pytest.raises(gb.UsageError, match="is not allowed"):
        async with gb.open_peer(TEA, ANN, name=name):
            pass


@virtual_time
async def test_name_is_refused_in_a_closed_group():
    club = gb.Genesis("club", [gb.Market("TEA")], members=[ANN.peer_id])
    with pytest.raises(gb.UsageError, match="needs an open network"):
        async with gb.open_peer(club, ANN, name="ann"):
            pass


# ---------------------------------------------------------------- liars


def claim(number, name="eve", version=0, network_id=GENESIS.network_id):
    return NameClaim.sign(key(number), name, version=version, network_id=network_id)


def linked(count=1, **options):
    peer = Peer(**options)
    for link in range(1, count + 1):
        peer.link(link, 100 + link, b"%d" % link, dialled=False)
    return peer


def offer(peer, *claims, serial=1):
    """Announce the claims over link 1, and send them if they are requested."""
    outputs = peer.receive(1, NameSummary(OTHER_ROOT, serial))
    for request in sent_messages(outputs, GetNames):
        outputs += peer.receive(1, Names(request.after, serial, claims))
    return outputs


def held(peer):
    names = peer.protocol.replica.announced_names
    return [claim.text for claim in names.after(0, len(names)).values()]


def test_peer_without_names_sends_nothing_about_them():
    peer = Peer()
    outputs = peer.link(1, 101, b"1", dialled=False) + peer.fire_timers(2_000_000)
    assert not sent_messages(outputs, NameSummary | GetNames)


def test_page_that_was_not_requested_is_ignored():
    peer = linked()
    peer.receive(1, Names(0, 1, (claim(2),)))
    assert held(peer) == []


@pytest.mark.parametrize(
    "forged",
    [
        claim(2)._replace(key=key(3).peer_id),
        claim(2)._replace(name=b"ann"),
        claim(2)._replace(version=1),
        claim(2, network_id=bytes(32)),
    ],
    ids=["key", "name", "version", "network"],
)
def test_forged_name_closes_the_link(forged):
    peer = linked()
    offer(peer, forged)
    assert (held(peer), peer.protocol.is_linked) == ([], False)


def test_signed_text_that_is_no_name_is_skipped_without_a_ban():
    peer = linked()
    texts = "=1+1", "<b>", "a\x1b[2J", ANN_SHOWN, "a\u202eb", "eve"
    offer(peer, *[claim(2 + at, text) for at, text in enumerate(texts)])
    assert (held(peer), peer.protocol.is_linked) == (["eve"], True)


def test_replay_cannot_restore_an_earlier_name():
    peer = linked()
    offer(peer, claim(2, "ann", version=1), claim(2, "zoe", version=0))
    assert held(peer) == ["ann"]


def test_strangers_fill_only_their_places_and_a_trader_still_gets_its_name(monkeypatch):
    monkeypatch.setattr(announced_names, "MAX_IDLE_NAMES", 2)
    peer, trader = linked(), TestAuthor(9)
    named = NameClaim.sign(trader.keypair, "ann", version=0, network_id=GENESIS.network_id)
    offer(peer, claim(2), claim(3), claim(4), named)
    assert held(peer) == ["eve", "eve"]
    assert not sent_messages(offer(peer, named), GetNames), "nothing has changed"
    entry = trader.write(buy(1), hlc=at(1))
    peer.protocol.replica.add([entry], local_ms=peer.protocol.local_ms)
    offer(peer, claim(4), named)
    assert held(peer) == ["eve", "eve", "ann"]


def test_new_log_does_not_repeat_the_reading_of_a_name_without_a_place(monkeypatch):
    monkeypatch.setattr(announced_names, "MAX_IDLE_NAMES", 0)
    peer = linked()
    offer(peer, claim(2))
    peer.protocol.replica.add(
        [TestAuthor(9).write(buy(1), hlc=at(1))], local_ms=peer.protocol.local_ms
    )
    assert not sent_messages(offer(peer, claim(2)), GetNames)


def test_trader_behind_a_page_of_strangers_is_read_again_after_its_first_order(monkeypatch):
    monkeypatch.setattr(announced_names, "MAX_IDLE_NAMES", 0)
    peer, trader = linked(), TestAuthor(9)
    named = NameClaim.sign(trader.keypair, "ann", version=0, network_id=GENESIS.network_id)
    offer(peer, *map(claim, range(20, 52)), serial=32)
    offer(peer, named, serial=33)
    peer.protocol.replica.add([trader.write(buy(1), hlc=at(1))], local_ms=peer.protocol.local_ms)
    assert sent_messages(offer(peer, named, serial=33), GetNames) == [GetNames(0)]
    assert held(peer) == ["ann"]


def test_endless_renaming_over_many_links_has_one_rate_limit_and_starves_nobody():
    peer, version, asked, sent = linked(4), 0, [], []
    outputs = [
        output
        for link in range(1, 5)
        for output in peer.receive(link, NameSummary(OTHER_ROOT, 1_000_000))
    ]
    for _ in range(200):  # two seconds
        sent += outputs
        pending, outputs = outputs, peer.wait(10_000)
        for link in range(1, 5):
            for request in sent_messages(pending, GetNames, link):
                asked.append(link)
                version += 1
                page = Names(request.after, request.after + 1, (claim(2, version=version),))
                outputs += peer.receive(link, page)
    assert 64 <= len(asked) <= 64 + 2 * 16
    assert set(asked[-20:]) == {1, 2, 3, 4}
    assert len(sent_messages(sent, NameSummary, 1)) <= 1 + 2 * 2
    assert all(len(persist.write.names) <= 1 for persist in outputs_of(sent, Persist))


def test_twin_with_another_name_is_outbid_only_a_few_times():
    peer = linked()
    peer.protocol._name_exchange.claim("ann")
    shown = []
    for serial in range(1, exchange.MAX_CORRECTIONS + 2):
        offer(peer, claim(1, "twin", version=serial << 50), serial=serial)
        shown += held(peer)
    assert shown == ["ann", "ann", "ann", "ann", "twin"]


def test_full_page_is_a_small_frame_and_a_longer_one_is_refused():
    longest = claim(2, "\U00020000" * 32)
    peer = linked()
    offer(peer, *[longest] * 32)
    assert peer.protocol.is_linked and 32 * (len(longest.encode()) + 2) + 24 <= 8_192
    offer(peer, *[longest] * 33, serial=2)
    assert not peer.protocol.is_linked


def test_trader_frees_the_place_that_it_had_taken(monkeypatch):
    monkeypatch.setattr(announced_names, "MAX_IDLE_NAMES", 1)
    peer, trader = linked(), TestAuthor(9)
    offer(peer, NameClaim.sign(trader.keypair, "ann", version=0, network_id=GENESIS.network_id))
    peer.protocol.replica.add([trader.write(buy(1), hlc=at(1))], local_ms=peer.protocol.local_ms)
    offer(peer, claim(2), claim(3), serial=2)
    assert held(peer) == ["ann", "eve"]


def test_summary_is_repeated_in_case_it_was_lost():
    peer = linked()
    offer(peer, claim(2))
    comparison, summaries = peer.protocol._anti_entropy.comparison(), []
    for _ in range(25):
        peer.now_us += 1_000_000
        summaries += sent_messages(peer.receive(1, comparison), NameSummary)
    assert len(summaries) == 2


def test_closed_group_requests_no_names():
    club = gb.Genesis("club", [gb.Market("TEA")], members=[key(1).peer_id, key(101).peer_id])
    peer = linked(genesis=club)
    offer(peer, claim(101, network_id=club.network_id))
    assert (held(peer), peer.protocol.is_linked) == ([], True)
