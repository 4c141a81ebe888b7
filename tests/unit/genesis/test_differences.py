"""Two geneses with different ids are explained by what differs."""

from dataclasses import fields
from datetime import UTC, datetime

import pytest
from support.geneses import with_witness_terms
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.genesis.differences import differences, spelling

ANN, BOB = (keypair(number).peer_id for number in (1, 2))
NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


def network(*markets, name="exchange", **terms):
    listed = [gb.Market(each) if isinstance(each, str) else each for each in markets or ["TEA"]]
    return gb.Genesis(name, listed, **terms)


def witnessed(**terms):
    return network(witnesses=[ANN], **terms)


def tea(**terms):
    return network(gb.Market("TEA", **terms))


@pytest.mark.parametrize(
    ("held", "given", "text"),
    [
        (network(), network(name="Exchange"), "its name is 'exchange', not 'Exchange'"),
        (network(name="e\u0301"), network(name="\xe9"), r"its name is 'e\u0301', not '\xe9'"),
        (network("TAE"), network(), "it lists TAE, not TEA"),
        (network("TEA", "JAM"), network(), "it also lists JAM"),
        (network(), network("TEA", "JAM"), "it does not list JAM"),
        (network("TEA", "JAM"), network("JAM", "TEA"), "its markets are in another order"),
        (
            network(),
            tea(tick_size="0.00000001", lot_size="0.1"),
            "TEA has tick_size 1, not 0.00000001; TEA has lot_size 1, not 0.1",
        ),
        (network(), tea(self_trade="cancel-both"), "TEA has self_trade allow, not cancel-both"),
        (network(), tea(funds={ANN: gb.Funds(cash=1)}), "TEA has other funds"),
        (network(), tea(closes=NOON), "TEA has closes None, not 2030-01-01 12:00:00+00:00"),
        (network(), network(members=[ANN], witnesses=[]), "it is open to any key"),
        (network(members=[ANN], witnesses=[]), network(), "it admits only its 1 member"),
        (network(witnesses=[ANN]), network(witnesses=[BOB]), "its witnesses have other keys"),
        (network(), network(witnesses=[ANN]), "it has 0 witnesses, not 1"),
        (network(), network(start=NOON), "its start is unset, not 2030-01-01T12:00:00+00:00"),
        (witnessed(), witnessed(quorum="majority"), "its quorum is two-thirds, not majority"),
        (witnessed(), witnessed(checkpoint_every=5), "its checkpoint_every is 16384, not 5"),
    ],
)
def test_difference_is_named(held, given, text):
    assert held.network_id != given.network_id
    assert differences(held, given) == text


@pytest.mark.parametrize(
    ("members", "argument"), [([ANN, BOB], "members"), ({"a": ANN, "b": BOB}, "members.values()")]
)
def test_members_that_were_witnesses_get_the_argument_to_add(members, argument):
    text = differences(network(members=members, witnesses=[ANN, BOB]), network(members=members))
    assert text.startswith("it has 2 witnesses, not 0. ")
    assert f"add `witnesses={argument}`" in text
    some = network(members=members, witnesses=[ANN])
    assert differences(some, network(members=members)) == "it has 1 witness, not 0"


def test_stored_term_without_witnesses_asks_for_the_network_file():
    held = with_witness_terms(network(), quorum="majority")
    assert "not two-thirds. Only a network file can give quorum" in differences(held, network())


def test_no_field_of_the_network_id_is_forgotten():
    compared = {field.name for field in fields(gb.Genesis) if field.compare}
    terms = {"start", "rules", "quorum", "checkpoint_every", "continues"}
    assert compared == {"name", "markets", "members", "witnesses", *terms}


def test_many_markets_give_a_short_text():
    held, given = (network(*(gb.Market(f"M{n}", tick) for n in range(1_000))) for tick in (1, 2))
    assert differences(held, given).endswith("M3 has tick_size 1, not 2; and 996 more")
    assert "M3 (tick 1, lot 1), and 996 more, open to any key" in spelling(held)
