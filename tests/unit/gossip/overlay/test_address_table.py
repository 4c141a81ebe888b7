"""Who holds an address: each cell of the table, and the claims that only a dial can settle."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.gossip.overlay.address_table import AddressTable, Source
from gossipbook.gossip.overlay.standing import Standings

MINUTE_US, MONTH_US = 60_000_000, 30 * 86_400_000_000
CLAIMS = {
    "gossip": (b"lasting", Source.GOSSIP),
    "newcomer": (b"newcomer", Source.ITS_PEER),
    "lasting": (b"lasting", Source.ITS_PEER),
    "dial": (b"newcomer", Source.OUR_DIAL),
}


def new_table():
    standings = Standings(limit=10)
    standings.update([b"former regular"], 0)
    standings.update([b"lasting", b"regular"], MINUTE_US)
    standings.update([b"lasting", b"newcomer", b"linked"], MONTH_US)
    return AddressTable(b"own", 10, standings)


def hold(table, holder, history):
    known = table.claim(holder, b"there", Source.GOSSIP)
    if "named" in history:
        table.add_bootstrap(b"there")
    if "worked" in history:
        known.record_success()
    if "failed" in history:
        known.record_failure(0, "")
    if "moved" in history:
        table.claim(holder, b"elsewhere", Source.ITS_PEER)
    return known


@pytest.mark.parametrize(
    ("holder", "history", "winners", "doubters"),
    [
        (b"visitor", "untried", ["dial"], ["lasting"]),
        (b"visitor", "worked", ["dial"], []),
        (b"visitor", "failed", ["gossip", "lasting", "dial"], []),
        (b"visitor", "worked, failed", ["lasting", "dial"], []),
        (b"visitor", "named, worked, failed", ["dial"], ["lasting"]),
        (b"visitor", "named, worked, moved", ["dial"], []),
        (b"visitor", "named, worked, failed, moved", ["dial"], ["gossip", "newcomer", "lasting"]),
        (b"linked", "failed", ["dial"], ["lasting"]),
        (b"witness", "failed", ["dial"], ["lasting"]),
        (b"regular", "failed", ["dial"], ["lasting"]),
        (b"former regular", "failed", ["dial"], ["lasting"]),
    ],
)
def test_claim_takes_or_expedites_an_address_by_the_table(holder, history, winners, doubters):
    for name, (claimant, source) in CLAIMS.items():
        table = new_table()
        hold(table, holder, history)
        table.claim(claimant, b"there", source, kept=[b"witness"])
        known = table.by_address[b"there"]
        assert known.peer_id == (claimant if name in winners else holder), name
        assert known.is_expedited == (name in doubters), name


def test_claimant_inherits_no_history():
    table = new_table()
    hold(table, b"visitor", "worked, failed")
    known = table.claim(b"lasting", b"there", Source.ITS_PEER)
    assert known.is_reachable and not known.has_worked


def test_peer_returns_to_its_bootstrap_address():
    table = new_table()
    named = hold(table, b"linked", "named, worked, failed, moved")
    assert table.claim(b"linked", b"there", Source.ITS_PEER) is named


@pytest.mark.parametrize(
    ("holder", "history", "is_kept"),
    [
        (b"regular", "worked, failed", True),
        (b"former regular", "worked, failed", True),
        (b"regular", "failed", False),
        (b"visitor", "worked, failed", False),
    ],
)
def test_gossip_of_a_move_keeps_the_address_at_which_a_regular_was_reached(
    holder, history, is_kept
):
    table = new_table()
    hold(table, holder, history)
    assert table.claim(holder, b"elsewhere", Source.GOSSIP) is table.by_peer[holder]
    assert (b"there" in table.by_address) == is_kept


@pytest.mark.parametrize("source", [Source.ITS_PEER, Source.OUR_DIAL])
@pytest.mark.parametrize("address", [b"there", b"elsewhere", b"third"])
def test_displaced_address_goes_once_its_peer_is_met(source, address):
    table = new_table()
    hold(table, b"regular", "worked, failed")
    table.claim(b"regular", b"elsewhere", Source.GOSSIP)
    known = table.claim(b"regular", address, source)
    assert table.by_address == {address: known} and not table.displaced


@pytest.mark.parametrize("source", Source)
def test_displaced_address_is_reinstated_with_its_history(source):
    table = new_table()
    known = hold(table, b"regular", "worked, failed")
    false = table.claim(b"regular", b"elsewhere", Source.GOSSIP)
    assert table.claim(b"regular", b"there", Source.GOSSIP) is None, "the other is still untried"
    false.record_failure(0, "")
    assert table.claim(b"regular", b"there", source) is known
    assert table.by_address == {b"there": known} and table.by_peer == {b"regular": known}


def test_full_table_follows_gossip_of_a_move_without_growing():
    table = new_table()
    hold(table, b"regular", "worked, failed")
    for number in range(9):
        table.claim(number, number, Source.GOSSIP)
    assert table.claim(b"regular", b"elsewhere", Source.GOSSIP)
    assert len(table.by_address) == 10


def test_linked_peers_swap_their_addresses():
    table = new_table()
    table.claim(b"lasting", b"first", Source.ITS_PEER)
    table.claim(b"linked", b"second", Source.ITS_PEER)
    assert not table.claim(b"lasting", b"second", Source.ITS_PEER)
    assert table.claim(b"linked", b"first", Source.ITS_PEER)
    assert table.claim(b"lasting", b"second", Source.ITS_PEER)


peers = st.sampled_from([b"own", b"lasting", b"visitor", b"regular"])
steps = st.tuples(st.sampled_from([*Source, "name", "lapse"]), peers, st.integers(0, 3))


@given(st.lists(steps, max_size=30))
def test_table_stays_consistent_and_keeps_every_bootstrap_address(steps):
    table, named = new_table(), []
    for action, peer, address in steps:
        if isinstance(action, Source):
            known = table.claim(peer, address, action)
            if known and action is Source.OUR_DIAL:
                known.record_success()
        elif action == "name":
            named.append(table.add_bootstrap(address))
        elif known := table.by_address.get(address):
            known.record_failure(0, "")
            table.begin_lapse(known)
    records = table.by_address.values()
    assert {*records} == {*named, *table.by_peer.values(), *table.displaced.values()}
    assert all(known.peer_id == peer for peer, known in table.displaced.items())
    assert all(map(table.is_vacated, table.displaced.values()))
    assert all(known.peer_id == peer != b"own" for peer, known in table.by_peer.items())
    assert table.lapsed_count == sum(known.has_lapsed for known in records)
    assert table.unidentified_count == sum(known.peer_id is None for known in records)


def test_peer_keeps_its_failing_address_if_the_one_that_it_claims_works_for_another():
    table = new_table()
    hold(table, b"linked", "worked")
    table.claim(b"lasting", b"forwarded", Source.OUR_DIAL).record_failure(0, "")
    assert table.claim(b"lasting", b"there", Source.ITS_PEER) is None
    assert table.by_peer[b"lasting"].address == b"forwarded"
