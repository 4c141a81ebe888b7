"""The cap on open orders: in the matching engine, and in the files that define a market."""

import random

import pytest
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.book import outcomes
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import Cancellation, Placement, Replacement
from gossipbook.cli.common.market_toml import make_market

AUTHORS = [keypair(number).peer_id for number in (1, 2, 3)]
CAPPED = gb.Market("TEA", max_open_orders=3)


@pytest.mark.parametrize("cap", [0, -1, 1 << 32, 1.0, True, "3"])
def test_invalid_cap_is_refused(cap):
    with pytest.raises(gb.InvalidGenesis, match="give a whole number"):
        gb.Market("TEA", max_open_orders=cap)


def test_cap_is_read_from_toml():
    assert make_market({"symbol": "TEA", "max_open_orders": 3}, {}) == CAPPED


@pytest.mark.parametrize(
    "genesis",
    [gb.Genesis("club", [CAPPED]), gb.Genesis("club", [gb.Market("TEA")]).with_revisions([CAPPED])],
)
def test_network_file_with_a_cap_survives_wrapping(genesis, tmp_path):
    genesis.save(path := tmp_path / "club.network")
    assert path.read_text().startswith("gossipbook network 6\n")
    path.write_text(path.read_text().replace("\n", " "))
    assert gb.Genesis.load(path).markets == (CAPPED,)


@pytest.mark.parametrize("policy", ["allow", "cancel-both"])
def test_cap_follows_the_book_through_rollbacks_and_checkpoints(policy):
    chance = random.Random(1)
    engine = MatchingEngine(gb.Market("TEA", self_trade=policy, max_open_orders=3))
    rejected = 0
    for seq in range(1, 2_001):
        author, price = chance.choice(AUTHORS), chance.randint(1, 9)
        resting = engine.open_keys(author, seq)
        expires_ms = chance.choice([0, seq + chance.randint(1, 30)])
        command = Placement(
            0,
            chance.randrange(2),
            price=price,
            quantity=chance.randint(1, 3),
            order_type=GTC,
            expires_ms=expires_ms,
        )
        if resting and chance.random() < 0.2:
            _, *target = chance.choice(resting)
            command = chance.choice(
                [
                    Cancellation(0, *target),
                    Replacement(0, *target, price=price, quantity=2, reduce_by=0),
                ]
            )
        engine.apply((author, seq, 0), command, seq)
        is_rejected = engine.outcome_codes()[-1] == outcomes.TOO_MANY_ORDERS
        assert is_rejected == (type(command) is Placement and len(resting) >= 3)
        rejected += is_rejected
        if chance.random() < 0.05:
            engine.rewind(max(engine.first_position, engine.position - chance.randrange(15)))
        elif chance.random() < 0.01:
            engine = chance.choice([engine.successor, lambda old=engine: old.rotate()[1]])()
    assert rejected > 50
