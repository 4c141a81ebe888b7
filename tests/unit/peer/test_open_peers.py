"""``open_peers``: several running peers on an in-memory network."""

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.open_peers import open_peers

pytestmark = virtual_time

TEA = gb.Market("ONE")
OPEN = gb.Genesis("open", [TEA])
KEYS = [keypair(number) for number in (1, 2, 3)]
CLUB = gb.Genesis(
    "club",
    [TEA],
    {"alice": KEYS[0].peer_id, "bob": KEYS[1].peer_id, "carol": KEYS[2].peer_id},
    witnesses=[KEYS[0].peer_id, KEYS[1].peer_id],
)


@pytest.mark.long
@pytest.mark.parametrize("count", repeated([1, 2, 9, 25], in_ci=3))
async def test_opened_peers_are_linked_and_caught_up(count: int) -> None:
    async with open_peers(OPEN, count) as peers:
        assert len({peer.peer_id for peer in peers}) == count
        assert all(peer.caught_up for peer in peers)
        if count <= 9:
            assert {len(peer.peers()) for peer in peers} == {count - 1}
        assert peers[0].genesis is OPEN
        for peer in peers:
            await peer.submit(limit())
        with trio.fail_after(10):
            await gb.wait_until_equal(peers)
        assert {peer.entry_count for peer in peers} == {count}


@pytest.mark.long
@pytest.mark.trio(run=trio.run)
async def test_opened_peers_trade_in_real_time() -> None:
    with trio.fail_after(30):
        async with open_peers(OPEN, 2, witnesses=1) as (seller, buyer):
            await seller.place(limit("sell"))
            result = await buyer.place(limit("buy"))
            assert result.state == "filled"


async def test_opened_peers_replace_the_members_and_witnesses_of_the_genesis() -> None:
    """A test does not have the secret keys of the original members."""
    async with open_peers(CLUB, 4) as peers:
        genesis = peers[0].genesis
        ids = [peer.peer_id for peer in peers]
        assert genesis.members == tuple(sorted(ids))
        assert genesis.witnesses == tuple(sorted(ids[:2]))
        assert (genesis.name, genesis.markets) == (CLUB.name, CLUB.markets)
        assert (await peers[3].place(limit())).state == "open"


async def test_members_keep_their_names_if_other_witnesses_are_chosen() -> None:
    async with open_peers(CLUB, 3, keypairs=KEYS, witnesses=3) as peers:
        assert sorted(peers[0].names.values()) == ["alice", "bob", "carol"]


async def test_passing_member_keypairs_leaves_the_membership_unchanged() -> None:
    async with open_peers(CLUB, 2, keypairs=KEYS) as (alice, bob):
        assert alice.genesis is CLUB
        assert [alice.peer_id, bob.peer_id] == [key.peer_id for key in KEYS[:2]]
    async with open_peers(CLUB, 2, keypairs=KEYS, witnesses=1) as (alice, _):
        assert alice.genesis.witnesses == (alice.peer_id,)
        assert alice.genesis.members == CLUB.members
    no_witnesses = gb.Genesis("closed", [TEA], CLUB.members, witnesses=[])
    with pytest.raises(gb.NotAMember):
        async with open_peers(no_witnesses, 2, keypairs=[keypair(9)]):
            pass


async def test_shared_network_can_be_extended_and_partitioned() -> None:
    network = gb.MemoryNetwork()
    async with (
        open_peers(OPEN, 3, network=network) as peers,
        open_peers(OPEN, 2, network=network) as more,
    ):
        assert len({peer.peer_id for peer in (*peers, *more)}) == 5
        more[0].join(peers[0].address)
        await gb.wait_until_equal([*peers, *more])
        network.partition(peers[:2], [peers[2], *more])
        await peers[0].submit(limit())
        await trio.sleep(5)
        assert [peer.entry_count for peer in (*peers, *more)] == [1, 1, 0, 0, 0]
        network.heal()
        with trio.fail_after(30):
            await gb.wait_until_equal([*peers, *more])


async def test_same_seed_gives_the_same_keys() -> None:
    ids = []
    for seed in (1, 1, 2):
        async with open_peers(OPEN, 2, seed=seed) as peers:
            ids.append([peer.peer_id for peer in peers])
    assert ids[0] == ids[1] != ids[2]


async def test_options_apply_to_every_peer_and_exceptions_propagate_unwrapped() -> None:
    with pytest.raises(ZeroDivisionError):
        async with open_peers(OPEN, 2, config=gb.GossipConfig(link_target=1)) as peers:
            assert [len(peer.peers()) for peer in peers] == [1, 1]
            raise ZeroDivisionError
    with pytest.raises(gb.PeerClosed):
        await peers[0].submit(limit())


@pytest.mark.long
async def test_peers_that_cannot_link_raise_not_converged() -> None:
    network = gb.MemoryNetwork()
    network.partition(["peer-0"])
    with pytest.raises(gb.NotConverged, match=r"link counts are \[0, 0\] \(each needs 1\)"):
        async with open_peers(OPEN, 2, network=network):
            pass


@pytest.mark.parametrize(
    ("arguments", "options", "message"),
    [
        ((OPEN, 0), {}, "1 or more"),
        ((OPEN, "3"), {}, "1 or more"),
        (("OPEN", 3), {}, "must be a Genesis"),
        ((OPEN, 3), {"witnesses": 4}, "witnesses=4 of 3 peers"),
        ((OPEN, 3), {"store": "here.db"}, "its own store"),
        ((OPEN, 3), {"network": gb.MemoryNetwork(), "link": gb.Link()}, "set_link"),
        ((OPEN, 3), {"link": 0.1}, "give a gb.Link"),
    ],
)
async def test_invalid_arguments_raise_usage_error(arguments, options, message) -> None:  # type: ignore[no-untyped-def]
    with pytest.raises(gb.UsageError, match=message):
        async with open_peers(*arguments, **options):
            pass
