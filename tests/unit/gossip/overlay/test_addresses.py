"""Peer addresses: redial rates, and the network scopes within which addresses are shared."""

import pytest
from support.protocol_driver import Peer, key, outputs_of, ping, sent_messages
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook.finality.messages import decode_message
from gossipbook.finality.overlay.tunnels import Seeking
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Dial, DialFailed, Learn, LinkUp, TimerFired
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.scopes import Scopes
from gossipbook.randomness import SeededRandom
from gossipbook.transport.address import dial_address_of, localize, scope_of, without_zone

OWN, WITNESS = key(1).peer_id, key(2).peer_id
HOUR_US = 3_600_000_000
NON_PUBLIC = {
    b"127.0.0.1:7000": "loopback",
    b"[::1]:7000": "loopback",
    b"10.1.2.3:7000": "private",
    b"172.31.0.1:7000": "private",
    b"192.168.1.2:7000": "private",
    b"[::ffff:192.168.1.3]:7000": "private",
    b"100.127.0.1:7000": "carrier-grade NAT",
    b"169.254.1.1:7000": "link-local",
    b"[fe80::1]:7000": "link-local",
    b"[fd00::1]:7000": "unique local",
}
PUBLIC = [b"172.32.0.1:7000", b"100.128.0.1:7000", b"[2001:db8::1]:7000", b"example.org:7000"]


def dials_in_an_hour(book, now_us):
    """Return the number of dials to the missing witness in an hour, if each fails immediately."""
    count, until_us = 0, now_us + HOUR_US
    while (now_us := max(now_us, book.next_due_us(set(), set()))) < until_us:
        book.record_failure(b"there", now_us, needed={WITNESS})
        if not book.may_answer(WITNESS):
            book.retry(WITNESS)  # triggered by each `Seeking` message from the witness
        count += 1
        assert count < 10_000
    return count


def test_witness_address_that_never_worked_is_redialled_with_backoff():
    book = AddressBook(OWN, GossipConfig(), SeededRandom(1))
    book.learn(WITNESS, b"there")
    assert dials_in_an_hour(book, 0) < 40
    assert 3 <= dials_in_an_hour(book, HOUR_US) <= 12


def test_witness_address_that_once_worked_is_redialled_at_short_intervals():
    book = AddressBook(OWN, GossipConfig(), SeededRandom(1))
    book.record_success(WITNESS, b"there")
    assert dials_in_an_hour(book, 0) > 3_600


@pytest.mark.long
def test_many_dead_addresses_cause_about_one_dial_per_minute():
    peer = Peer()
    peer.link(1, 2, b"server", dialled=True)
    outputs = []
    for number in range(3, 103):
        outputs += peer.handle(Learn(b"home %d" % number, key(number).peer_id))
    dialled_s = []
    for second in range(900):
        while dials := outputs_of(outputs, Dial):
            dialled_s += [second] * len(dials)
            outputs = [out for dial in dials for out in peer.handle(DialFailed(dial.address))]
        peer.now_us += 1_000_000
        outputs = peer.receive(1, ping(1)) + peer.handle(TimerFired())
    assert 5 <= sum(second >= 300 for second in dialled_s) <= 12


def test_non_public_addresses_are_classified_by_network_scope():
    assert {address: scope_of(address) for address in NON_PUBLIC} == NON_PUBLIC
    assert {scope_of(address) for address in PUBLIC} == {""}


def test_private_advertised_host_is_replaced_by_observed_public_ip():
    assert dial_address_of(b"192.168.1.2:7000", "203.0.113.9") == b"203.0.113.9:7000"
    assert dial_address_of(b"192.168.1.2:7000", "192.168.1.2") == b"192.168.1.2:7000"


def scoped_peer():
    peer = Peer(config=GossipConfig(peers_sample=16))
    peer.protocol._peering.exchange.scopes = Scopes(scope_of)
    return peer


def in_scope(scope):
    matching = [address for address, own in NON_PUBLIC.items() if scope in (own, "loopback")]
    return {*PUBLIC, *matching}


ALL_PEERS = [(key(9 + at).peer_id, address) for at, address in enumerate([*NON_PUBLIC, *PUBLIC])]
scopes = pytest.mark.parametrize("scope", ["", *sorted({*NON_PUBLIC.values()})])


@scopes
def test_address_is_shared_only_with_peers_in_its_network_scope(scope):
    peer = scoped_peer()
    for peer_id, address in ALL_PEERS:
        peer.handle(Learn(address, peer_id))
    (sent,) = sent_messages(
        peer.handle(LinkUp(1, WITNESS, None, dialled=False, scope=scope)), Peers
    )
    assert {address for _, address in sent.peers} == in_scope(scope)


@scopes
def test_address_received_from_outside_its_network_scope_is_ignored(scope):
    peer = scoped_peer()
    peer.handle(LinkUp(1, WITNESS, None, dialled=False, scope=scope))
    peer.receive(1, Peers(tuple(ALL_PEERS)))
    assert {*peer.protocol.address_book.addresses_by_peer.values()} == in_scope(scope)


# ------------------------------------------------------------------ zones

ZONED = Scopes(scope_of, without_zone, localize)


@pytest.mark.parametrize(
    ("scope", "expected"),
    [
        ("link-local%eth0", {b"[fe80::1]:1", b"[2001:db8::3]:1"}),
        ("link-local%wlan0", {b"[fe80::2]:1", b"[2001:db8::3]:1"}),
        ("link-local", {b"[2001:db8::3]:1"}),
        ("", {b"[2001:db8::3]:1"}),
        ("loopback", {b"[fe80::1%eth0]:1", b"[fe80::2%wlan0]:1", b"[2001:db8::3%eth0]:1"}),
    ],
)
def test_link_local_address_is_shared_only_in_its_zone_and_without_it(scope, expected):
    peer = Peer()
    peer.protocol._peering.exchange.scopes = ZONED
    for at, address in enumerate(
        [b"[fe80::1%eth0]:1", b"[fe80::2%wlan0]:1", b"[2001:db8::3%eth0]:1"]
    ):
        peer.handle(Learn(address, key(9 + at).peer_id))
    (sent,) = sent_messages(peer.handle(LinkUp(1, WITNESS, None, False, scope=scope)), Peers)
    assert {address for _, address in sent.peers} == expected


@pytest.mark.parametrize(
    ("scope", "expected"),
    [
        ("link-local%eth0", {b"[fe80::1%eth0]:1", b"[fe80::2%eth0]:1"}),
        ("link-local", set()),
        ("private", set()),
        ("", set()),
        ("loopback", {b"[fe80::1]:1", b"[fe80::2%wlan0]:1"}),
    ],
)
def test_received_link_local_address_takes_the_zone_of_its_link(scope, expected):
    peer = Peer()
    peer.protocol._peering.exchange.scopes = ZONED
    peer.handle(LinkUp(1, WITNESS, None, dialled=False, scope=scope))
    sent = (key(9).peer_id, b"[fe80::1]:1"), (key(10).peer_id, b"[fe80::2%wlan0]:1")
    peer.receive(1, Peers(sent))
    assert {*peer.protocol.address_book.addresses_by_peer.values()} == expected


def test_hints_of_a_seeking_witness_are_sent_without_zone_and_localized_on_receipt():
    cluster, sent = gb.sim.Cluster(GENESIS, peers=3, witnesses=2, dialable=(2,)), []
    for peer in cluster.peers:
        peer.running._peering.exchange.scopes = Scopes(
            without_zone=lambda address: address.partition(b"%")[0],
            localize=lambda address, _: address and address + b"%own",
        )
    cluster.on_message(lambda message: sent.append(message.data))
    cluster.run_for(4)
    messages = [decode_message(data, max_size=len(data)) for data in sent]
    hints = [hint for m in messages if isinstance(m, Seeking) for _, hint in m.relays]
    assert hints and not [hint for hint in hints if b"%" in hint]
    (other,) = cluster.peers[0].running.finality.tunnels._others.values()
    assert [hint[-4:] for hint in other.relays.values()] == [b"%own"]
