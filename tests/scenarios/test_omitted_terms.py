"""A listing and a continuation keep each amount of funds, and each term, that they omit."""

import pickle

import pytest
from support.protocol_driver import key
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.core.stand_ins import for_peers
from gossipbook.testing import peer_key

KEYS = [key(1), key(2), key(3)]
ANN, BOB, CAT = (keypair.peer_id for keypair in KEYS)
HEIR = key(4).peer_id
TEA = gb.Market("TEA", "0.01", "0.1", funds={None: gb.Funds("5.5", 500), BOB: gb.Funds(7, 700)})
CLUB = gb.Genesis("club", [TEA], [ANN, BOB, CAT], witnesses=[ANN])


def listing(funds, **options):
    return gb.ListMarket(gb.Market("TEA", funds=funds), **options)


@pytest.mark.parametrize(
    ("change", "member", "expected"),
    [
        (listing({BOB: gb.Funds(cash=900)}), BOB, (7, 900)),
        (listing({BOB: gb.Funds(quantity=9)}), BOB, (9, 700)),
        (listing({BOB: gb.Funds(cash=1)._replace(cash=900)}), BOB, (7, 900)),
        (listing({CAT: gb.Funds(cash=900)}), CAT, ("5.5", 900)),
        (listing(gb.Funds(cash=900)), None, ("5.5", 900)),
        (listing({None: gb.Funds(1, 1), CAT: gb.Funds(cash=900)}), CAT, ("5.5", 900)),
        (listing({BOB: gb.Funds(0, 900)}), BOB, (0, 900)),
        (listing({BOB: gb.Funds()}), BOB, (0, 0)),
        (listing({BOB: gb.Funds(cash=900)}, clear="funds"), BOB, (0, 900)),
        (listing(gb.Market("JAM", funds=gb.Funds(cash=900)).funds), None, (0, 900)),
    ],
)
def test_listing_keeps_an_omitted_amount_and_so_do_its_copies(change, member, expected):
    printed = eval(
        repr(change), {"ListMarket": gb.ListMarket, "Market": gb.Market, "Funds": gb.Funds}
    )
    for copy in change, pickle.loads(pickle.dumps(change)), printed:
        assert copy.applied_to(CLUB).funds[member] == gb.Funds(*expected)


def test_listing_for_test_peers_keeps_an_omitted_amount():
    change = for_peers(listing({peer_key(1): gb.Funds(cash=900)}), [ANN, BOB])
    assert change.applied_to(CLUB).funds[BOB] == (7, 900)


def test_omitted_terms_do_not_change_a_network_id():
    omitted = gb.Genesis("club", [gb.Market("TEA", funds=gb.Funds(cash=9))], [ANN], witnesses=[ANN])
    stated = omitted.changed(
        markets=[gb.Market("TEA", funds=gb.Funds(0, 9))],
        quorum="two-thirds",
        checkpoint_every=16_384,
    )
    assert (omitted, omitted.network_id) == (stated, stated.network_id)


@virtual_time
async def test_listing_keeps_the_amount_of_a_pending_one():
    async with gb.open_peer(CLUB, KEYS[0]) as ann:
        await ann.approve(listing({BOB: gb.Funds(quantity=9)}))
        await ann.approve(listing({BOB: gb.Funds(cash=900)}), wait=True)
        assert ann.available("TEA", BOB) == (9, 900)


@virtual_time
async def test_listing_keeps_an_inherited_amount():
    async with gb.open_peer(CLUB, KEYS[0]) as ann:
        await ann.approve(gb.Replace(BOB, HEIR), wait=True)
        await ann.approve(listing({HEIR: gb.Funds(cash=900)}), wait=True)
        assert ann.available("TEA", HEIR) == (7, 900)


@virtual_time
async def test_listing_keeps_an_amount_in_a_market_that_no_checkpoint_has_yet():
    async with gb.open_peer(CLUB, KEYS[0]) as ann:
        for funds in gb.Funds(3, 300), gb.Funds(cash=900):
            await ann.approve(gb.ListMarket(gb.Market("JAM", funds=funds)), wait=True)
        assert ann.available("JAM", BOB) == (3, 900)


@virtual_time
async def test_listing_of_a_networks_earlier_terms_restores_the_funds_that_they_show():
    club = CLUB.changed(markets=[gb.Market("TEA", funds={BOB: gb.Funds(cash=500)})])
    async with gb.open_peer(club, KEYS[0]) as ann:
        earlier = ann.genesis.market("TEA")
        await ann.approve(listing({BOB: gb.Funds(9, 900)}), wait=True)
        await ann.approve(gb.ListMarket(earlier), wait=True)
        assert ann.available("TEA", BOB) == earlier.funds[BOB] == (0, 500)


async def run_host(genesis, store, *changes):
    async with gb.open_peer(genesis, KEYS[0], store=store, alone=True) as ann:
        await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        for change in changes:
            await ann.approve(change, wait=True)


@pytest.mark.long
@virtual_time
async def test_continuation_keeps_omitted_amounts_also_inherited_ones(tmp_path):
    await run_host(CLUB, tmp_path / "ann.db", gb.Replace(BOB, HEIR))
    tea = gb.Market("TEA", funds={HEIR: gb.Funds(cash=900), CAT: gb.Funds(quantity=2)})
    terms = gb.Genesis("club", [tea], witnesses=[ANN]).changed(name="next")
    new = gb.continue_network(tmp_path / "ann.db", tmp_path / "next.network", terms)
    assert [new.market("TEA").funds[member] for member in (HEIR, CAT)] == [(7, 900), (2, 500)]
    assert gb.continue_network(tmp_path / "ann.db", tmp_path / "next.network", terms) == new


@pytest.mark.long
@pytest.mark.parametrize(
    ("stated", "expected"),
    [
        ({}, ("majority", 100)),
        ({"quorum": "two-thirds"}, ("two-thirds", 100)),
        ({"checkpoint_every": 16_384}, ("majority", 16_384)),
    ],
)
@virtual_time
async def test_continuation_keeps_the_omitted_terms_of_witnesses(stated, expected, tmp_path):
    await run_host(CLUB.changed(quorum="majority", checkpoint_every=100), tmp_path / "ann.db")
    terms = gb.Genesis("club", [gb.Market("TEA")], witnesses=[ANN], **stated).changed(name="next")
    new = gb.continue_network(tmp_path / "ann.db", tmp_path / "next.network", terms)
    assert (new.quorum, new.checkpoint_every) == expected
    assert gb.continue_network(tmp_path / "ann.db", tmp_path / "next.network", terms) == new


@pytest.mark.long
@virtual_time
async def test_first_witnesses_do_not_inherit_a_quorum_that_had_no_effect(tmp_path):
    """Releases before 0.16 accepted a quorum without witnesses."""
    old = CLUB.changed(witnesses=None)._with_witness_terms("majority", 100)
    await run_host(old, tmp_path / "ann.db")
    new = gb.continue_network(tmp_path / "ann.db", tmp_path / "next.network", CLUB)
    assert (new.quorum, new.checkpoint_every) == ("two-thirds", 16_384)
