"""Notifications about own trades and orders, and about events of the peer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from decimal import Decimal as D

import pytest
import trio
from support.several_logs import bid, overlapping_ann
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.common.output import Names
from gossipbook.cli.prompt.notifications import News
from gossipbook.cli.prompt.session import Session
from gossipbook.genesis import EPOCH
from gossipbook.log.ids import further_log

pytestmark = virtual_time

ME, ALICE, NON_MEMBER = (keypair(number).peer_id for number in (1, 2, 3))
MEMBERS = {"me": ME, "alice": ALICE}
GENESIS = gb.Genesis("news", [gb.Market("ONE")], members=MEMBERS, witnesses=MEMBERS.values())
OPEN, FILLED, REJECTED, CANCEL = (gb.OrderId("ONE", ME, seq, 0) for seq in range(4))
HERS, HIS = gb.OrderId("ONE", ALICE, 5, 0), gb.OrderId("ONE", NON_MEMBER, 6, 0)


@asynccontextmanager
async def my_news() -> AsyncIterator[tuple[News, list[gb.Receipt]]]:
    """Yield a `News` watcher and three receipts: a partly filled, a filled and a rejected order."""
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        receipts = [
            await peer.submit(gb.LimitOrder("ONE", "buy", price=50, quantity=10)),
            await peer.submit(gb.LimitOrder("ONE", "sell", price=50, quantity=4)),
            await peer.submit(gb.LimitOrder("ONE", "sell", price=50, quantity=1, post_only=True)),
        ]
        yield News(peer, Names(peer), lambda notice: None), receipts


def trade(taker: gb.OrderId, maker: gb.OrderId, quantity: int = 1) -> gb.Trade:
    return gb.Trade(taker, taker, maker, D(50), D(quantity), "buy", "ONE", D(50), EPOCH)


def accepted(order: gb.OrderId) -> gb.Accepted:
    return gb.Accepted(order, order, "buy", D(50), D(10))


def update(undone: list[gb.Event], events: list[gb.Event]) -> gb.Update:
    reasons = {event.id: "expired" for event in undone if isinstance(event, gb.Trade)}
    return gb.Update("ONE", 0, tuple(undone), tuple(events), reasons=reasons)


# ------------------------------------------------------------------ the markets

BUSTED = "was rolled back: an order expired before the trade became final"
TOO_LATE = gb.Rejected(CANCEL, "already-filled")


@pytest.mark.parametrize(
    ("undone", "events", "texts"),
    [
        ([trade(HIS, HERS)], [trade(HERS, HIS), accepted(HERS)], []),  # no own order
        (
            [],
            [trade(HIS, OPEN, 1), trade(HERS, OPEN, 3)],
            ["#1 sold 1 at 50 to ed4928c6", "#1 sold 3 at 50 to alice; 6 left"],
        ),
        (
            [trade(HERS, OPEN)],
            [trade(HIS, OPEN)],
            [
                f"BUSTED: #1 sold 1 at 50 to alice in ONE {BUSTED}",
                "#1 sold 1 at 50 to ed4928c6; 6 left",
            ],
        ),
        ([], [accepted(OPEN)], []),  # placed by another client, so only its trades are reported
        ([], [accepted(FILLED), trade(FILLED, HERS)], ["#2 bought 1 at 50 from alice; filled"]),
        (
            [accepted(REJECTED)],
            [gb.Rejected(REJECTED, "post-only-would-trade")],
            ["#3 sell 1 at 50 in ONE: REJECTED, it is post-only and would have traded at once"],
        ),
        (
            [gb.Rejected(OPEN, "fok-unfillable")],
            [accepted(OPEN)],
            ["#1 buy 10 at 50 in ONE: 6 resting, 4 filled"],
        ),
        (
            [],
            [TOO_LATE],
            ["a cancellation or replacement of yours was rejected: the order was filled already"],
        ),
        (
            [],
            [gb.Replaced(CANCEL, OPEN, D(51), D(6), D(10), False, "buy", D(50))],
            ["#1 buy 10 at 50 in ONE: 6 resting, 4 filled"],
        ),
    ],
)
async def test_update_of_own_orders_produces_notices(
    undone: list[gb.Event], events: list[gb.Event], texts: list[str]
) -> None:
    async with my_news() as (news, _):
        assert [notice.line.text for notice in news.of_market(update(undone, events))] == texts


async def test_trade_shown_in_an_answer_is_notified_only_on_rollback() -> None:
    async with my_news() as (news, receipts):
        events = [
            accepted(OPEN),
            trade(OPEN, HERS),
            gb.Cancelled(OPEN, OPEN, D(9), "ioc-remainder", "buy", D(50)),
        ]
        news.note_answered(receipts)
        assert news.of_market(update([], events)) == []
        (busted,) = news.of_market(update([trade(OPEN, HERS)], []))
        assert (busted.kind, busted.line.tone) == ("busted", "loud")
        assert busted.fields["taker"] == str(OPEN)


async def test_own_order_expiry_is_notified_once_in_idle_market() -> None:
    texts: list[str] = []
    async with gb.open_peer(GENESIS, keypair(1)) as peer, trio.open_nursery() as nursery:
        news = News(
            peer,
            Names(peer),
            lambda notice: texts.append(notice.line.text) if notice.kind == "order" else None,
        )
        nursery.start_soon(news.watch)
        await trio.sleep(1)
        quote = gb.LimitOrder("ONE", "buy", price=50, quantity=10, expires=timedelta(seconds=10))
        await peer.submit(quote)
        await trio.sleep(11)
        assert texts == ["#1 buy 10 at 50 in ONE: cancelled, it expired"]
        await peer.submit(gb.LimitOrder("ONE", "buy", price=50, quantity=1))
        await trio.sleep(11)
        assert len(texts) == 1
        nursery.cancel_scope.cancel()


async def test_large_update_is_summarized_except_for_busted_trades_and_late_cancels() -> None:
    async with my_news() as (news, _):
        old = [trade(gb.OrderId("ONE", ALICE, seq, 0), OPEN) for seq in range(30)]
        cancelled = gb.Cancelled(CANCEL, OPEN, D(6), "requested", "buy", D(50))
        notices = news.of_market(update([trade(HIS, OPEN), cancelled], [*old, TOO_LATE]))
        busted, late, older = notices
        assert (busted.kind, late.kind, older.kind) == ("busted", "rejected", "older")
        assert older.line.text.startswith("30 older events of your orders in ONE")


# ------------------------------------------------------------------ the peer


def diverged(status: str, detail: str = "") -> gb.PeerEvent:
    return gb.Divergence(status, ALICE, 5, "ONE", "buy", 42, b"", b"", detail)  # type: ignore[arg-type]


def forked(author: gb.PeerId) -> gb.PeerEvent:
    return gb.ForkProven(gb.ForkProof(author, 4, None, None))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("event", "kind", "tone", "text"),
    [
        (gb.PeerUp(ALICE), "peer-up", "dim", "alice is linked"),
        (
            gb.PeerDown(NON_MEMBER, "silent"),
            "peer-down",
            "dim",
            "ed4928c6 is no longer linked: sil",
        ),
        (gb.FellBehind("no link is left"), "fell-behind", "bad", "not caught up"),
        (gb.DialRefused("a:1", "another net"), "dial-refused", "bad", "no link: another net (a:1)"),
        (gb.FloodDetected(NON_MEMBER, True), "flood", "loud", "own line. Delayed: "),
        (gb.ClockSkew(90_000_000, True), "clock", "loud", "is 90.0 s behind the other peers'"),
        (gb.ClockSkew(-90_000_000, True), "clock", "loud", "is 90.0 s ahead of the other peers'"),
        (gb.ClockSkew(0, False), "clock", "plain", "agrees with the other peers' clocks again"),
        (
            diverged("claimed"),
            "divergence",
            "plain",
            "alice holds the same entries but different boo",
        ),
        (diverged("healed"), "divergence", "loud", "repaired: ONE, buy side, price 42 ticks"),
        (diverged("healed", "KeyError: 7"), "divergence", "loud", "42 ticks (KeyError: 7)"),
        (diverged("unresolved"), "divergence", "loud", "ours were checked and are right"),
        (
            forked(ALICE),
            "fork",
            "loud",
            "alice signed two conflicting versions of its log; its orders from number 5 on",
        ),
        (
            forked(ME),
            "fork",
            "loud",
            "YOUR KEY IS FORKED: me signed two conflicting versions of its log",
        ),
    ],
)
async def test_peer_event_produces_notice(
    event: gb.PeerEvent, kind: str, tone: str, text: str
) -> None:
    async with my_news() as (news, _):
        (notice,) = news.of_peer(event)
        assert (notice.kind, notice.line.tone) == (kind, tone)
        assert text in notice.line.text


@pytest.mark.parametrize("witnesses", [[], [ME]], ids=["no witnesses", "a witness"])
async def test_fork_notice_mentions_past_trades_only_without_witnesses(witnesses) -> None:
    async with gb.open_peer(GENESIS.changed(witnesses=witnesses), keypair(1)) as peer:
        (notice,) = News(peer, Names(peer), lambda notice: None).of_peer(forked(ALICE))
    assert ("past trades may have changed" in str(notice)) == (not witnesses)


async def test_fork_of_a_further_log_names_the_key_and_the_number_that_people_see() -> None:
    log = further_log(ALICE, count=100, random=b"any")
    async with my_news() as (news, _):
        (notice,) = news.of_peer(forked(log))
    assert "one of its logs; that log's orders from number 105 on" in notice.line.text
    assert notice.fields == {"author": ALICE.hex(), "log": log.hex(), "seq": 4}


async def test_overlap_is_a_notice_and_stays_in_the_status() -> None:
    async with overlapping_ann(gb.MemoryNetwork()) as (ann, cat), trio.open_nursery() as nursery:
        session = Session(cat)
        nursery.start_soon(session.news.watch)
        await ann.submit(bid(4))
        ann.join("cat")
        await trio.sleep(20)
        (notice,) = [
            item for item in session.news.take().fields["news"] if item["kind"] == "overlap"
        ]
        assert notice["author"] == ann.peer_id.hex() and notice["time"].startswith("2027-01-15T")
        lines = [line.text for line in (await session.answer("status")).lines]
        assert "overlaps       in the logs of 1 author" in lines
        nursery.cancel_scope.cancel()
