"""Where a market is patient, a member's unchanged folder is ready without a link."""

import pytest
import trio
from support.hosted_laptops import ORDER, open_laptops
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [virtual_time, pytest.mark.long]

PATIENT = gb.Market("DEMO", patient=True)


@pytest.mark.parametrize("is_listed_later", [False, True])
async def test_unchanged_folder_joins_and_orders_alone(tmp_path, is_listed_later):
    async with open_laptops(tmp_path) as club:
        await club.found(club.bob, market=None if is_listed_later else PATIENT)
        if is_listed_later:
            listing = gb.ListMarket(gb.Market("WEEK", patient=True))
            await club.ann.process.peer.approve(listing, wait=True)
            await club.bob.process.peer.wait_until_listed("WEEK")
        await club.stop(club.bob, club.ann)
        for _ in range(2):
            began_s = trio.current_time()
            bob = await club.join_without_inviter(club.bob)
            assert 3 <= trio.current_time() - began_s < 4
            await bob.submit(ORDER)
            assert "forks" not in " ".join(club.bob.process.warnings)
            await club.stop(club.bob)
        ann, bob = await club.start(club.ann), await club.start(club.bob)
        await bob.place(ORDER)
        assert len(bob.orders("DEMO")) == 3 and bob.root == ann.root


@pytest.mark.parametrize("obstacle", ["no patient market", "copy", "alone=False"])
async def test_any_other_folder_needs_a_link(tmp_path, obstacle):
    async with open_laptops(tmp_path) as club:
        await club.found(club.bob, market=None if obstacle == "no patient market" else PATIENT)
        await club.stop(club.bob, club.ann)
        if obstacle == "copy":
            club.bob.folder = club.copy(club.bob, "copy")
        bob = await club.start(club.bob, alone=False if obstacle == "alone=False" else None)
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await bob.submit(ORDER)


async def test_original_that_has_met_its_copys_orders_no_longer_signs_alone(tmp_path):
    async with open_laptops(tmp_path) as club:
        await club.found(club.bob, market=PATIENT)
        await club.stop(club.bob)
        original, club.bob.folder = club.bob.folder, club.copy(club.bob, "copy")
        await (await club.start(club.bob)).place(ORDER)
        await club.join(club.cat)
        await club.stop(club.bob, club.ann)
        club.bob.folder = original
        await club.start(club.bob)
        await trio.sleep(0.5)
        await club.stop(club.bob, club.cat)
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await (await club.start(club.bob)).submit(ORDER)
