"""The prompt commands that report on the peer: `status`, `health`, `peers` and `news`."""

import pytest
import trio
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, CAROL, FAST_LINK, GENESIS, MARKETS, MEMBERS, desk, linked

import gossipbook as gb
from gossipbook.cli.prompt.commands.operations import duration

pytestmark = virtual_time


async def test_status_whoami_and_peers_report_peer_state() -> None:
    async with linked(ALICE, BOB) as (alice, _):
        await alice.do("buy 1 5")
        await trio.sleep(3)
        status = (await alice.do("status")).fields
        assert (status["can_sign"], status["links"], status["entries"]) == (True, 1, 1)
        assert status["open_orders"] == 1 and status["root"] == alice.peer.root.hex()
        who = (await alice.do("whoami")).fields
        assert (who["peer_id"], who["name"]) == (ALICE.peer_id.hex(), "alice")
        assert (who["address"], who["network_id"]) == ("alice", GENESIS.network_id.hex())
        (row,) = (await alice.do("peers")).fields["peers"]
        assert (row["name"], row["entries_ahead"], row["entries_behind"]) == ("bob", 0, 0)
        assert alice.session.summary() == "1 link | 1 entries | BTC-USD 5.0 / -"


async def test_health_fails_with_the_reason_until_a_peer_is_linked() -> None:
    network = gb.MemoryNetwork(link=FAST_LINK)
    async with (
        desk(ALICE, transport=network.transport("alice"), alone=True) as alice,
        desk(BOB, transport=network.transport("bob"), bootstrap=["nobody"]) as bob,
    ):
        for line in ("health", "wait caught-up within 0"):
            with pytest.raises(gb.UsageError, match="not caught up: no peer is linked"):
                await bob.do(line)
        status = (await bob.do("status")).fields
        assert (status["can_sign"], status["caught_up"]) == (False, False)
        assert (await bob.output("join alice"))[0].startswith("dialling alice;")
        assert await bob.output("wait caught-up") == ["caught up"]
        assert await bob.output("health") == await alice.output("health") == ["well"]


@pytest.mark.parametrize(
    ("seconds", "words"),
    [(0.4, "0 s"), (119, "119 s"), (120, "2 min"), (7200, "2 h"), (2e5, "2 d")],
)
async def test_duration_uses_largest_unit_with_a_value_of_at_least_two(
    seconds: float, words: str
) -> None:
    assert duration(seconds) == words


# ------------------------------------------------------------------ news


@pytest.mark.long
async def test_trade_skipped_by_state_sync_is_not_reported_as_busted() -> None:
    """Alice is partitioned before the trade is final, and later restores a checkpoint."""
    network = gb.MemoryNetwork(link=gb.Link((0.05, 0.05)))
    genesis = gb.Genesis(
        "majority",
        MARKETS,
        members=MEMBERS,
        witnesses=MEMBERS.values(),
        quorum="majority",
        checkpoint_every=10,
    )
    async with linked(ALICE, BOB, CAROL, genesis=genesis, network=network) as (alice, bob, carol):
        await alice.do("buy 1 5")
        await bob.do("sell 5 50")
        await alice.do("wait entries 2")
        await trio.sleep(1)
        await alice.do("buy 1 50")
        await bob.do("wait entries 3")
        network.partition({"alice"})
        for _ in range(30):
            await carol.do("buy 1 1")
            await trio.sleep(0.2)
        network.heal()
        alice.notices.clear()
        await alice.do("wait equal within 120")
        await trio.sleep(1)
        unconfirmed, outcome = alice.notice_texts("busted", "order", "trade", "unknown")
        assert outcome == "while offline: #2 buy 1.0 at 50.0 in BTC-USD: filled"
        assert unconfirmed.startswith(
            "#2 bought 1.0 at 50.0 from bob in BTC-USD: unconfirmed, as this"
        )


async def test_notices_wait_for_the_running_command() -> None:
    """The answer to a slow `submit` call is recorded first, so its events are not repeated as
    notifications.
    """
    async with desk(ALICE) as alice:
        await alice.do("sell 2 50")
        for is_answered in (True, False):
            async with alice.session.news.answering:
                receipt = await alice.peer.submit(
                    gb.LimitOrder("BTC-USD", "buy", price=50, quantity=1)
                )
                await trio.sleep(1)
                assert alice.notice_texts() == []
                if is_answered:
                    alice.session.news.note_answered([receipt])
            await trio.sleep(1)
        assert alice.notice_texts() == ["#3 bought 1.0 at 50.0 with your own #1 in BTC-USD; filled"]


async def test_stored_history_produces_no_notices() -> None:
    store = gb.MemoryStore()
    async with desk(ALICE, store=store) as alice:
        await alice.do("sell 1 50")
        await alice.do("buy 1 50")
    async with desk(ALICE, store=store) as again:
        await trio.sleep(5)
        assert again.notices == []
