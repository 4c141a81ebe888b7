"""Ledger pages at peers that have dropped old trades, or cannot fetch them now."""

from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
import trio
from support.co_op import TEA, pass_live_checkpoints, tea
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.services.web import reads
from gossipbook.services.web.ledger_pages import HistoryForgotten, LedgerPages
from gossipbook.services.web.requests import LedgerQuery, PositionQuery

pytestmark = virtual_time

ANN, BEN, CAT = (keypair(number).peer_id for number in (1, 2, 3))
GENESIS = gb.Genesis(
    "club",
    [TEA, gb.Market("JAM")],
    {"ann": ANN, "ben": BEN, "Ben": CAT},
    witnesses=[ANN],
    checkpoint_every=64,
)
KEEP = timedelta(days=90)


class Club:
    """A network with a clock that can skip ahead. Ann is the witness."""

    def __init__(self):
        self.network, self.skipped_s = gb.MemoryNetwork(), 1_800_000_000
        self.stores = {number: gb.MemoryStore() for number in (1, 2, 3)}

    @asynccontextmanager
    async def peer(self, number, **options):
        async with gb.open_peer(
            GENESIS,
            keypair(number),
            transport=self.network.transport(str(number)),
            bootstrap=["1"] if number != 1 else [],
            store=self.stores[number],
            clock=lambda: self.skipped_s + trio.current_time(),
            alone=number == 1,
            **options,
        ) as peer:
            await peer.wait_until_caught_up()
            yield peer


async def trade_in_a_block(peer):
    await peer.place([tea("sell", "10.00", 1), tea("buy", "10.00", 1)])
    await pass_live_checkpoints(peer)


@asynccontextmanager
async def club_without_its_first_trades(**options_of_ben):
    """Yield Ann and Ben. Ann's trades 0 to 2 are gone. Trade 3 is her own, and 4 is with Ben."""
    club = Club()
    async with club.peer(1) as ann:
        for _ in range(3):
            await trade_in_a_block(ann)
    club.skipped_s += 200 * 86_400
    async with club.peer(1, keep_trades=KEEP) as ann:
        async with club.peer(3):
            await trio.sleep(1)  # the host's time away counts once a member has returned
        club.stores[3] = gb.MemoryStore()  # without the old trades that it has just fetched
        await trade_in_a_block(ann)
        async with club.peer(2, **options_of_ben) as ben:
            await ann.place(tea("sell", "10.00", 2))
            await ben.place(tea("buy", "10.00", 2))
            await until(lambda: ann.position("TEA", BEN, final=True).bought, "the trade is final")
            yield club, ann, ben


async def fills(pages, **query):
    """Return a response of /api/fills, with the trade's number in place of each fill."""
    page = await reads.fills(pages, LedgerQuery("TEA", **query))
    return page | {"fills": [fill["number"] for fill in page["fills"]]}


def count_loads(peer, monkeypatch):
    loads, load = [], peer._driver.ledger.load
    monkeypatch.setattr(
        peer._driver.ledger, "load", lambda block: loads.append(block) or load(block)
    )
    return loads


@pytest.mark.long
@pytest.mark.parametrize("keep", [KEEP, None], ids=["own retention", "denied by every link"])
async def test_newest_fills_are_read_although_old_trades_are_gone(keep, monkeypatch):
    async with club_without_its_first_trades(keep_trades=keep) as (_, _, ben):
        pages, loads = LedgerPages(ben), count_loads(ben, monkeypatch)
        assert await fills(pages, last=50) == {"fills": [4], "next": 5}
        assert await fills(pages, last=50, author="Ben") == {"fills": [], "next": 5}
        assert loads == [], "the positions show that there are no older fills"
        assert await fills(pages) == {"fills": [4], "next": 5}

        of_ann = {"fills": [3, 3, 4], "next": 5}
        assert await fills(pages, last=2, author="ann") == of_ann
        assert await fills(pages, last=3, author="ann") == of_ann | {"missing_before": 3}
        with pytest.raises(HistoryForgotten, match=r"trades 0 to 2 .*since=3") as raised:
            await fills(pages, author="ann")
        assert await fills(pages, author="ann", since=raised.value.since) == of_ann


@pytest.mark.long
async def test_trades_that_are_gone_are_requested_again_after_a_new_link_or_a_minute(monkeypatch):
    async def is_requested():
        loads.clear()
        assert (await fills(pages, last=50))["missing_before"] == 3
        return any(block.span.end == 3 for block in loads)

    async with club_without_its_first_trades() as (club, ann, _):
        pages, loads = LedgerPages(ann), count_loads(ann, monkeypatch)
        assert [await is_requested(), await is_requested()] == [True, False]
        await trio.sleep(60)
        assert [await is_requested(), await is_requested()] == [True, False]
        async with club.peer(3):
            assert await is_requested()


@pytest.mark.long
async def test_without_a_link_only_trades_beyond_the_own_retention_are_gone():
    async with club_without_its_first_trades() as (club, ann, ben):
        club.network.partition([ben])
        await until(lambda: not ann.peers() and not ben.peers(), "the link has closed")
        for query in ({"last": 50}, {"since": 0}):
            with pytest.raises(gb.HistoryUnavailable, match="try again"):
                await fills(LedgerPages(ben), author="ann", **query)
        assert (await fills(LedgerPages(ann), last=50))["missing_before"] == 3


@asynccontextmanager
async def successor_of_ben():
    """Yield the peer whose key has replaced Ben's. Each of the two keys has made one trade."""
    club = Club()
    async with club.peer(1) as ann:
        await ann.place(tea("sell", "10.00", 9))
        async with club.peer(2) as ben:
            await ben.place(tea("buy", "10.00", 1))
        async with club.peer(3) as successor:
            await ann.approve(gb.Replace(BEN, CAT))
            await until(lambda: BEN not in successor.membership.members, "the key is replaced")
            await successor.place(tea("buy", "10.00", 1))
            yield successor


async def test_member_selects_the_fills_of_all_its_keys():
    async with successor_of_ben() as successor:
        pages = LedgerPages(successor)
        for query in ({}, {"last": 50}):
            assert (await fills(pages, **query))["fills"] == [1]
            assert (await fills(pages, author=BEN.hex(), **query))["fills"] == [0]
            for member in ("ben", BEN.hex(), CAT.hex()):
                assert await fills(pages, member=member, **query) == {"fills": [0, 1], "next": 2}
        with pytest.raises(gb.UsageError, match="not both"):
            await fills(pages, author="ben", member="ben")


async def test_position_covers_all_keys_of_its_member_and_logs_nothing(caplog):
    async with successor_of_ben() as successor:
        caplog.clear()
        own = await reads.position(successor, PositionQuery("TEA"))
        assert own["cash"] == "-20.00"
        await fills(LedgerPages(successor), last=50)
        assert caplog.messages == []
        await successor.submit(tea("buy", "10.00", 1))
        for final, bought in ((False, "3"), (True, "2")):
            query = PositionQuery("TEA", author=BEN.hex(), final=final)
            assert (await reads.position(successor, query))["bought"] == bought


async def test_response_about_one_key_names_the_other_keys_of_its_member():
    async with successor_of_ben() as successor:
        pages = LedgerPages(successor)
        for author, others in (("ben", [BEN.hex()]), (BEN.hex(), [CAT.hex()]), ("ann", None)):
            responses = [
                await fills(pages, author=author),
                await reads.ledger(pages, LedgerQuery("TEA", author=author)),
                await reads.position(successor, PositionQuery("TEA", author=author)),
            ]
            assert [response.get("other_keys") for response in responses] == [others] * 3
        assert (await fills(pages))["other_keys"] == [BEN.hex()]
        assert "other_keys" not in await reads.ledger(pages, LedgerQuery("TEA"))


@pytest.mark.parametrize("read", [reads.fills, reads.ledger])
async def test_page_of_a_member_names_retired_keys_without_a_known_successor(read, monkeypatch):
    monkeypatch.setattr("gossipbook.finality.replica.roster.Roster._hold", lambda *_: None)
    async with successor_of_ben() as successor:
        pages = LedgerPages(successor)
        for query in ({}, {"last": 50}):
            page = await read(pages, LedgerQuery("TEA", member=CAT.hex(), **query))
            assert page["unresolved"] == [BEN.hex()]
            assert "unresolved" not in await read(pages, LedgerQuery("TEA", **query))


async def test_cursor_stays_at_the_first_trade_that_before_leaves_out():
    async with Club().peer(1) as ann:
        for _ in range(2):
            await ann.place([tea("sell", "10.00", 1), tea("buy", "10.00", 1)])
            await trio.sleep(1)
        page = await fills(LedgerPages(ann), since=0, before=ann.trades("TEA")[1].time)
        assert page == {"fills": [0, 0], "next": 1}


async def test_repeated_request_for_old_fills_loads_no_block(monkeypatch):
    async with Club().peer(1) as ann:
        await trade_in_a_block(ann)
        pages, loads = LedgerPages(ann), count_loads(ann, monkeypatch)
        for _ in range(2):
            assert await fills(pages, last=50) == {"fills": [0, 0], "next": 1}
        assert len(loads) == 1
