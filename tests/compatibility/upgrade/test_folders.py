"""Member folders that pass between release 0.6 and this one, whose watermarks follow the roles."""

import os

import pytest
from compatibility.upgrade.mixed_network import RELEASE_0_6
from support.trio_peers import until
from unit.folder.markets import HERE, handed_over, place, trade

import gossipbook as gb
from gossipbook.signing.first_state import FirstState

RELEASE = RELEASE_0_6

pytestmark = [pytest.mark.long, pytest.mark.trio]


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("hands_over", [False, True])
async def test_guest_who_became_a_witness_under_0_6_upgrades(old, hands_over):
    async with old.start_market("ann", listen=HERE) as ann:
        invitation = ann.invite()
        async with old.join_market(invitation, "bob") as bob:
            await ann.approve(old.Admit(bob.peer_id, witness=True))
            await until(lambda: len(bob.membership.witnesses) == 2, "bob is a witness")
            if hands_over:
                for witness in ann, bob:
                    await witness.approve(old.Demote(ann.peer_id))
            await bob.place(old.LimitOrder("DEMO", "buy", price=1, quantity=1))
            address = bob.address
    async with gb.open_folder("bob") as bob, gb.open_folder("ann") as ann:
        assert ann.running.first_state is FirstState.ALONE and bob.address == address
        assert bob.running.first_state is (FirstState.RECOVER if hands_over else FirstState.REJOIN)
        await place(bob)
    assert os.path.exists("bob/watermark") == hands_over
    if hands_over:
        await trade(gb.join_market(invitation, "bob"))


async def test_successor_resumes_alone_again_after_a_day_under_0_6(old):
    invitation, address = await handed_over()
    async with old.start_market("ann", listen=HERE), old.join_market(invitation, "bob") as bob:
        await bob.place(old.LimitOrder("DEMO", "buy", price=1, quantity=1))
    async with gb.open_folder("ann"):
        await trade(gb.join_market(invitation, "bob"))
    bob = await trade(gb.open_folder("bob"))
    assert bob.address == address
