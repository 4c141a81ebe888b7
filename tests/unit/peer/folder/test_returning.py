"""A member returns with its folder after three handovers, when only the last host is left."""

import shutil

import pytest
import trio
from support.trio_peers import until
from unit.peer.folder.markets import HERE, hand_over, is_confirmed, place, start, trade

import gossipbook as gb
from gossipbook.finality.sync.earlier_handovers import EarlierHandovers
from gossipbook.finality.sync.missing_handovers import STUCK
from gossipbook.services.health import problems

pytestmark = [pytest.mark.long, pytest.mark.trio]


@pytest.fixture
def lost_handovers(monkeypatch):
    monkeypatch.setattr(EarlierHandovers, "_may_ask", lambda *_: False)
    monkeypatch.setattr("gossipbook.finality.sync.missing_handovers.STUCK_US", 1_000_000)


async def pass_market_to_dan():
    async with start() as ann:
        await trade(gb.join_market(ann.invite(), "bob"))
    shutil.copytree("ann", "backup")
    for old, new in ("ann", "cat"), ("cat", "eve"), ("eve", "dan"):
        async with (
            gb.open_folder(old) as giver,
            gb.join_market(giver.invite(), new, listen=HERE) as taker,
        ):
            await hand_over(giver, taker)
            await until(lambda: is_confirmed(giver), "the successor has the certificate")
            await place(taker)


@pytest.mark.parametrize("name", ["bob", "ann"])
async def test_member_returns_without_an_invitation(name):
    await pass_market_to_dan()
    async with gb.open_folder("dan") as dan:
        await trade(gb.open_folder(name, bootstrap=[dan.address]))


@pytest.mark.parametrize("name", ["bob", "ann", "backup"])
async def test_new_invitation_makes_up_for_lost_handovers(name, lost_handovers):
    await pass_market_to_dan()
    async with gb.open_folder("dan") as dan:
        await trade(gb.join_market(dan.invite(), name))
        await trade(gb.open_folder(name))


async def test_stuck_member_gives_the_remedy_once(lost_handovers, caplog):
    await pass_market_to_dan()
    async with gb.open_folder("dan") as dan, gb.open_folder("bob", bootstrap=[dan.address]) as bob:
        await trio.sleep(8)  # for several requests
        assert STUCK in problems(bob)["books"]
    assert caplog.text.count(STUCK) == 1


async def test_callers_checkpoint_prevails_over_the_inviters(lost_handovers, caplog):
    await pass_market_to_dan()
    async with gb.open_folder("dan") as dan:
        with trio.move_on_after(8):
            async with gb.join_market(dan.invite(), "bob", checkpoint=f"999:{'0' * 64}"):
                pytest.fail("it has trusted the inviter")
    assert caplog.text.count(STUCK) == 1


async def test_sole_witness_with_a_complete_store_takes_no_checkpoint(lost_handovers):
    await pass_market_to_dan()
    async with (
        gb.open_folder("dan") as dan,
        gb.join_market(dan.invite(), "backup", alone=True) as ann,
    ):
        assert not ann.running.finality.missing_handovers.has_fallback
