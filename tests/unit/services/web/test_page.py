"""The trading page that a peer serves, tested in a real browser."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from time import time
from typing import TYPE_CHECKING

import pytest
from support.browser import chromium, pages, place
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea
from support.trio_peers import keypair, linked_peers, until

import gossipbook as gb

web = pytest.importorskip("gossipbook.services.web", reason="needs gossipbook[web]")
playwright = pytest.importorskip("playwright.sync_api", reason="needs playwright")

from anyio.from_thread import start_blocking_portal  # noqa: E402

if TYPE_CHECKING:
    from playwright.sync_api import Browser

pytestmark = pytest.mark.long
expect = playwright.expect

MARKUP = "<img/src=x/onerror=alert(1)>"
ALICE, BOB, CAROL = "0", "1", "2"  # their addresses


@asynccontextmanager
async def traders(network: gb.MemoryNetwork) -> AsyncIterator[list[str]]:
    """Serve the trading pages of Alice and Bob, and yield their URLs. Carol is the only witness."""
    names = "alice", "bob", "carol"
    members = {name: keypair(index).peer_id for index, name in enumerate(names, 1)}
    markets = [gb.Market("TEA", tick_size="0.5"), gb.Market(MARKUP, tick_size="0.5")]
    genesis = gb.Genesis(MARKUP, markets, members, witnesses=[members["carol"]])
    async with (
        linked_peers(3, genesis=genesis, network=network) as (alice, bob, _),
        web.serve(alice, port=0) as first,
        web.serve(bob, port=0) as second,
    ):
        yield [first, second]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as launched:
        yield launched


def test_two_browser_pages_can_trade_despite_link_failures(browser: Browser) -> None:
    network = gb.MemoryNetwork()
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(traders(network)) as links,
        pages(browser, *links) as (alice, bob),
    ):
        for page in (alice, bob):
            expect(page.locator("#agreement")).to_have_text("3 peers, one book")
            expect(page).to_have_url(re.compile("/$"))  # the token is not left in the address
            page.locator("#market").select_option(MARKUP)
            expect(page.locator("#market")).to_have_value(MARKUP)
            expect(page.locator("#self")).to_contain_text(MARKUP)
            expect(page.locator("img")).to_have_count(0)

        portal.call(network.partition, [CAROL])  # without the witness, nothing becomes final
        for page in (alice, bob):
            expect(page.locator("#notice")).to_contain_text("Not final")
        place(alice, "sell", "3", "100")
        expect(bob.locator("#asks")).to_contain_text("100.0")
        place(bob, "buy", "1", "100")
        expect(alice.get_by_title("You sold, may be rolled back")).to_contain_text("100.0")
        expect(bob.get_by_title("You bought, may be rolled back")).to_contain_text("100.0")
        expect(bob.locator("#answer")).to_have_text(re.compile("filled · .* · may still change$"))

        portal.call(network.heal)
        for page in (alice, bob):
            expect(page.locator("#trades tbody tr")).to_have_class(re.compile("final"))
            expect(page.locator("#notice")).to_be_empty()
        expect(bob.locator("#answer")).to_have_text(re.compile("filled · average price 100.0$"))

        portal.call(network.partition, [BOB])  # he buys what Alice cancels
        expect(bob.locator("#notice")).to_contain_text("Cut off: the host is away, and orders")
        place(bob, "buy", "2", "100")
        expect(bob.get_by_title("You bought, may be rolled back")).to_contain_text("2")
        alice.keyboard.press("Escape")
        alice.keyboard.press("x")
        alice.get_by_role("button", name="Cancel order").click()
        expect(alice.locator("#orders .state")).to_contain_text("the rest cancelled")

        portal.call(network.heal)
        rolled_back = bob.get_by_title("You bought, rolled back")
        expect(rolled_back.locator("td").first).to_have_css("text-decoration-line", "line-through")
        expect(bob.locator("#position")).to_have_text("+1")
        expect(bob.locator("#fills tbody tr")).to_have_count(1)
        bob.clock.set_fixed_time(time() + 3_600)
        bob.reload()
        expect(rolled_back).to_contain_text("rolled back")
        expect(bob.locator("#news")).to_contain_text(f"You did not buy 2 {MARKUP} at 100.0")
        # Alice's cancellation reaches him either before the seal that puts it first, or with it.
        reason = re.compile("an earlier cancellation arrived late|cancellations were delayed")
        expect(bob.locator("#news")).to_contain_text(reason)
        bob.get_by_role("button", name="Dismiss").click()
        expect(bob.locator("#news")).to_be_hidden()
        expect(bob.locator("#bids")).to_contain_text("100.0")  # his order is open again
        expect(bob.locator("#trades tbody tr")).to_have_count(1)


def test_page_stays_current_after_market_changes_and_state_sync(browser: Browser) -> None:
    network = gb.MemoryNetwork()
    opening = gb.open_peers(CO_OP, 2, witnesses=1, network=network)
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(opening) as (witness, peer),
        portal.wrap_async_context_manager(web.serve(peer, port=0)) as link,
        pages(browser, link) as (page,),
    ):
        bids = page.locator("#bids tr:not([data-price=''])")
        portal.call(peer.place, tea("buy", "10.00", 5))
        expect(bids).to_have_attribute("data-price", "10.00")

        portal.call(witness.approve, gb.ListMarket(FINER_TEA))
        portal.call(witness.approve, gb.ListMarket(gb.Market("RUM")))
        expect(page.locator("#market option")).to_have_text(["TEA", "JAM", "RUM"])
        expect(bids).to_have_attribute("data-price", "10.000")
        expect(bids).to_have_class("own")
        for key in ("b", "ArrowUp"):
            page.keyboard.press(key)
        expect(page.locator("[name=quantity]")).to_have_value("0.5")

        portal.call(network.partition, [peer])
        portal.call(witness.place, tea("sell", "10.000", 5))
        portal.call(pass_live_checkpoints, witness)
        portal.call(network.heal)
        expect(page.locator("#orders .state")).to_have_text(re.compile("^filled"))
        expect(bids).to_have_count(0)


@pytest.mark.release
def test_page_opens_on_an_open_market_with_the_trades_and_totals_of_earlier_rounds(
    browser: Browser,
) -> None:
    ann, old, new = (keypair(number) for number in (1, 2, 3))
    markets = [gb.Market("JAM", closes=gb.HALTED), CO_OP.market("TEA")]
    rounds = [gb.Market("JAM", closes=gb.HALTED, max_open_orders=cap) for cap in range(1, 21)]
    members = {"ann": ann.peer_id, "bob": old.peer_id}
    genesis, network = (
        gb.Genesis("class", markets, members, witnesses=[ann.peer_id]),
        gb.MemoryNetwork(),
    )

    def join(key: gb.Keypair) -> AbstractAsyncContextManager[gb.Peer]:
        transport = network.transport(key.peer_id.hex())
        return gb.open_peer(genesis, key, transport=transport, bootstrap=["ann"])

    async def relist(host: gb.Peer, *markets: gb.Market) -> None:
        for market in markets:
            await host.approve(gb.ListMarket(market))
            await until(lambda market=market: market in host.genesis.markets, "it is listed")

    @asynccontextmanager
    async def classroom() -> AsyncIterator[gb.Peer]:
        async with gb.open_peer(genesis, ann, transport=network.transport("ann")) as host:
            await host.place(tea("sell", "40.00", 9))
            async with join(old) as bob:
                await bob.place(tea("buy", "40.00", 3))
            await host.approve(gb.Replace(old.peer_id, new.peer_id))
            await relist(host, FINER_TEA, *rounds)
            async with join(new) as bob:
                await bob.wait_until_caught_up()
                assert bob.trades("TEA") == []
                yield bob

    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(classroom()) as bob,
        portal.wrap_async_context_manager(web.serve(bob, port=0)) as link,
        pages(browser, link) as (page,),
    ):
        expect(page.locator("#market")).to_have_value("TEA")
        expect(page.locator("#bought")).to_have_text(re.compile(r"^3(\.0)? at 40\.000?$"))
        expect(page.locator("#trades tbody tr")).to_have_count(1)
        place(page, "buy", "0.5", "40")
        expect(page.locator("#trades tbody tr.final")).to_have_count(2)
        page.reload()
        expect(page.locator("#position")).to_have_text("+3.5")
        expect(page.locator("#trades tbody tr.final")).to_have_count(2)


@pytest.mark.release
def test_page_follows_the_rounds_without_the_order_that_was_being_typed(browser: Browser) -> None:
    own = keypair(1).peer_id
    over = [gb.Market(f"MUG-{number}", closes=gb.HALTED) for number in range(4)]
    markets = [*over, gb.Market("MUG-4"), gb.Market("MUG-100"), gb.Market("TEA", closes=gb.HALTED)]
    opening = gb.open_peer(gb.Genesis("class", markets, [own], witnesses=[own]), keypair(1))
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(opening) as peer,
        portal.wrap_async_context_manager(web.serve(peer, port=0)) as link,
        pages(browser, link, link) as (page, looking_back),
    ):
        menu = page.locator("#market")

        def relist(*markets: gb.Market) -> None:
            for market in markets:
                portal.call(partial(peer.approve, gb.ListMarket(market), wait=True))

        looking_back.locator("#market").select_option("MUG-0")
        expect(menu).to_have_value("MUG-4")
        page.keyboard.type("b1")
        relist(gb.Market("MUG-4", closes=gb.HALTED), gb.Market("PEN-5"), gb.Market("MUG-5"))
        expect(menu).to_have_value("MUG-5")
        expect(menu.locator("optgroup option")).to_have_text(["MUG-1", "MUG-0"])
        expect(page.locator("#answer")).to_contain_text("you were typing was not sent")
        expect(page.locator("#send")).to_be_enabled()
        for key in ("5", "Tab", "9", "Enter"):  # the rest of 15 at 9
            page.keyboard.press(key)
        expect(page.get_by_role("alertdialog")).to_contain_text("Buy 5 at 9 in MUG-5?")
        page.keyboard.press("Enter")
        expect(page.locator("#answer")).to_have_text("Not sent.")
        place(page, "buy", "2", "9")
        expect(page.locator("#bids [data-price='9'] td")).to_have_text(["9", "2"])

        expect(looking_back.locator("#market option", has_text="MUG-5")).to_be_attached()
        looking_back.reload()
        expect(looking_back.locator("#market")).to_have_value("MUG-0")

        looking_back.locator("#market").select_option("MUG-5")
        looking_back.goto("about:blank")  # as when a phone unloads a hidden page
        relist(gb.Market("MUG-5", closes=gb.HALTED), gb.Market("MUG-6"))
        looking_back.go_back()
        expect(looking_back.locator("#market")).to_have_value("MUG-6")
        expect(page.locator("#answer")).to_have_text("MUG-5 is over; now trading in MUG-6.")


@pytest.mark.release
def test_first_order_of_a_round_is_checked_against_the_round_before(browser: Browser) -> None:
    own = keypair(1).peer_id
    genesis = gb.Genesis("class", [gb.Market("MUG-1")], [own], witnesses=[own])
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(gb.open_peer(genesis, keypair(1))) as peer,
        portal.wrap_async_context_manager(web.serve(peer, port=0)) as link,
    ):
        for side in ("buy", "sell"):
            portal.call(peer.place, gb.LimitOrder("MUG-1", side, price=50, quantity=1))
        for market in (gb.Market("MUG-1", closes=gb.HALTED), gb.Market("MUG-2")):
            portal.call(partial(peer.approve, gb.ListMarket(market), wait=True))
        with pages(browser, link) as (page,):
            place(page, "sell", "1", "5")
            expect(page.locator("#warnings")).to_contain_text("below the last price in MUG-1, 50")


def test_order_form_on_a_phone_stays_where_it_is_as_the_book_fills_and_empties(
    browser: Browser,
) -> None:
    phone = {"viewport": {"width": 390, "height": 664}, "is_mobile": True}
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(gb.open_peers(CO_OP, 2, witnesses=1)) as (seller, buyer),
        portal.wrap_async_context_manager(web.serve(buyer, port=0)) as link,
        pages(browser, link, **phone) as (page,),
    ):
        price = page.get_by_role("textbox", name="Price")
        expect(page.locator("#notice")).to_be_empty()
        box = price.bounding_box()
        assert box["y"] + box["height"] <= 664
        portal.call(seller.place, [tea("sell", str(10 + step), 1) for step in range(8)])
        expect(page.locator("#spread")).to_have_text("No bids")
        assert price.bounding_box() == box
        portal.call(buyer.place, tea("buy", "20", 8))
        expect(page.locator("#spread")).to_have_text("The book is empty")
        expect(page.locator("#position")).to_have_text("+8")
        assert price.bounding_box() == box


def test_page_shows_that_a_market_is_patient(browser: Browser) -> None:
    own = keypair(1).peer_id
    genesis = gb.Genesis("club", [gb.Market("W1", patient=True)], [own], witnesses=[own])
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(gb.open_peer(genesis, keypair(1))) as peer,
        portal.wrap_async_context_manager(web.serve(peer, port=0)) as link,
        pages(browser, link) as (page,),
    ):
        hours = page.locator("#hours")
        expect(hours).to_have_text("Open · patient: orders that arrive late count until the halt")
        place(page, "buy", "2", "100")
        expect(page.locator("#answer")).to_have_text("#1 buy 2 at 100 in W1: open")
        halt = gb.ListMarket(gb.Market("W1", closes=gb.HALTED))
        portal.call(partial(peer.approve, halt, force=True))
        expect(hours).to_have_text("Halted for good")


@pytest.mark.release
def test_page_shows_funds_and_uses_the_peers_clock_for_trading_hours(
    browser: Browser,
) -> None:
    own, now, hour = keypair(1).peer_id, datetime.now(UTC), timedelta(hours=1)
    market = gb.Market("TEA", funds=gb.Funds(5, 500), opens=now + hour, closes=now + 2 * hour)
    genesis = gb.Genesis("class", [market, gb.Market("JAM")], [own], witnesses=[own])
    ahead_s = 0
    opening = gb.open_peer(genesis, keypair(1), clock=lambda: time() + ahead_s)
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(opening) as peer,
        portal.wrap_async_context_manager(web.serve(peer, port=0)) as link,
        pages(browser, link) as (page,),
    ):
        hours, send, funds = map(page.locator, ("#hours", "#send", "#available dd"))

        def relist(*, clear: tuple[str, ...] = (), **terms: datetime) -> None:
            portal.call(peer.approve, gb.ListMarket(gb.Market("TEA", **terms), clear=clear))

        expect(hours).to_have_text(re.compile(r"^Opens at .+, until "))
        expect(send).to_have_text("Not open yet")
        expect(send).to_be_disabled()

        ahead_s = 3_600
        expect(hours).to_have_text(re.compile("^Open until "))
        expect(send).to_be_enabled()  # after its clock has jumped, a peer signs nothing at first
        place(page, "buy", "2", "100")
        expect(funds).to_have_text(["5", "300"])
        expect(page.locator("[name=quantity]")).to_be_empty()
        place(page, "sell", "6", "101")
        expect(page.locator("#answer")).to_contain_text("rejected: it needs more funds")

        relist(opens=now + 1.5 * hour)  # a break, in which the order rests
        expect(send).to_have_text("Not open yet")
        page.get_by_label("Cancel #1").click()
        expect(funds).to_have_text(["5", "500"])

        ahead_s = 7_200
        expect(hours).to_have_text(re.compile("^Closed since "))
        expect(send).to_have_text("Market closed")
        relist(closes=gb.HALTED)
        expect(hours).to_have_text("Halted")
        relist(clear=("closes", "funds"))
        expect(send).to_be_enabled()
        expect(hours).to_be_hidden()
        expect(page.locator("#available")).to_be_hidden()
