"""Trading on the web page, in a real browser: price checks, fills, retries and accessibility."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from shutil import which
from time import time_ns
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
from support.browser import (
    FAILED_REQUEST,
    chromium,
    download_fills,
    pages,
    place,
    profile,
    serious_violations,
    window,
)
from support.co_op import tea
from support.nginx import NGINX, nginx
from support.repetition import distinct
from support.trio_peers import keypair, linked_peers, until

import gossipbook as gb

web = pytest.importorskip("gossipbook.services.web", reason="needs gossipbook[web]")
playwright = pytest.importorskip("playwright.sync_api", reason="needs playwright")

from anyio.from_thread import BlockingPortal, start_blocking_portal  # noqa: E402

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page, Route

pytestmark = pytest.mark.long
expect = playwright.expect

FORMULA = '=1+1;@A1,"x"'
"""A market symbol that a spreadsheet would evaluate as a formula."""
MEMBERS = {"alice": keypair(1).peer_id, "bob": keypair(2).peer_id}
MARKETS = [
    gb.Market("TEA", tick_size="0.01", funds=gb.Funds(5_000, 1_000_000)),
    gb.Market("JAM", tick_size="0.001", lot_size="0.5"),
    gb.Market(FORMULA),
    gb.Market("BUN"),  # B, which starts an order, could select it
]
BATCH = 256
PHONE = {"viewport": {"width": 390, "height": 844}, "has_touch": True, "is_mobile": True}


@dataclass
class Shop:
    """A network of two peers. Alice serves the page, and Bob is the only witness."""

    portal: BlockingPortal
    network: gb.MemoryNetwork
    has_witness: bool
    alice: gb.Peer
    bob: gb.Peer
    link: str

    def place(self, peer: gb.Peer, *orders: gb.LimitOrder) -> None:
        """Place orders, and wait until both peers have them."""
        submit = peer.place if self.has_witness else peer.submit
        for start in range(0, len(orders), BATCH):
            self.portal.call(submit, list(orders[start : start + BATCH]))
        self.portal.call(until, lambda: self.alice.root == self.bob.root, "the peers agree")

    def open_orders(self) -> list[tuple[Decimal, Decimal | None]]:
        """Return the remaining quantity and the price of Alice's open orders."""
        return [(order.remaining, order.price) for order in self.portal.call(self.alice.orders)]

    def roll_back_a_purchase(self, page: Page) -> None:
        """Let Alice buy 2 TEA at 100 on the page, while Bob cancels his offer. The rollback comes
        when the network heals."""
        self.place(self.bob, tea("sell", "100", 2))
        self.portal.call(self.network.partition, [self.alice])
        self.portal.call(self.bob.cancel_orders, "TEA")
        place(page, "buy", "2", "100")
        expect(page.locator("#fills tbody tr").first).to_contain_text("not final")


@asynccontextmanager
async def serving(
    network: gb.MemoryNetwork, witnesses: list[gb.PeerId], **options: Any
) -> AsyncIterator[tuple[gb.Peer, gb.Peer, str]]:
    genesis = gb.Genesis("shop", MARKETS, MEMBERS, witnesses=witnesses)
    async with (
        linked_peers(2, genesis=genesis, network=network) as (alice, bob),
        web.serve(alice, port=0, **options) as link,
    ):
        yield alice, bob, link


@contextmanager
def open_shop(*, has_witness: bool = True, **options: Any) -> Iterator[Shop]:
    network, witnesses = gb.MemoryNetwork(), [MEMBERS["bob"]] if has_witness else []
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(serving(network, witnesses, **options)) as served,
    ):
        yield Shop(portal, network, has_witness, *served)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as launched:
        yield launched


@pytest.fixture
def shop() -> Iterator[Shop]:
    with open_shop() as opened:
        yield opened


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    with pages(browser, shop.link) as (opened,):
        yield opened


def jam(side: gb.Side, price: str, quantity: int | str) -> gb.LimitOrder:
    return gb.LimitOrder("JAM", side, price=price, quantity=quantity)


def decline(page: Page, warning: str) -> None:
    """Expect a confirmation dialog with this warning, and decline the order by pressing Enter."""
    expect(page.get_by_role("alertdialog")).to_contain_text(warning)
    page.keyboard.press("Enter")
    expect(page.get_by_role("alertdialog")).to_be_hidden()


# ---------------------------------------------------------------- the price check


def test_order_that_would_sweep_the_book_needs_confirmation(shop: Shop, page: Page) -> None:
    shop.place(shop.bob, tea("sell", "100", 1), tea("sell", "105", 1), tea("sell", "120", 2))
    expect(page.locator("#sizes")).to_have_text("tick 0.01 · lot 1")

    place(page, "buy", "3", "1000")
    expect(page.locator("#value")).to_have_text("3 000")
    decline(page, "up to 120.00: more than 5 % above the best price, 100.00")
    expect(page.locator("#answer")).to_have_text("Not sent.")
    assert shop.portal.call(shop.alice.trades, "TEA") == []

    page.get_by_label("Type").select_option("market")
    expect(page.locator("#value")).to_have_text("about 325.00")
    page.locator("#send").click()
    expect(page.get_by_role("alertdialog")).to_contain_text("an average price of 108.3333")
    page.get_by_role("button", name="Send anyway").click()
    expect(page.locator("#answer")).to_contain_text("filled · average price 108.3333")
    expect(page.locator("#holdings dd")).to_have_text(
        ["+3", "−325.00", "3 at 108.3333", "0", "5 003", "999 675.00"]
    )


@pytest.mark.release
def test_order_more_than_five_percent_beyond_the_best_price_needs_confirmation(
    shop: Shop, page: Page
) -> None:
    bids = [tea("buy", price, 1) for price in ("100", "95", "94.99")]
    shop.place(shop.bob, *bids, tea("sell", "200", 1), tea("sell", "210", 1))

    place(page, "sell", "3", "1")
    decline(page, "down to 94.99: more than 5 % below the best price, 100.00")
    place(page, "buy", "3", "210.01")  # the book holds only 2
    decline(page, "Its limit is 210.01: more than 5 % above the best price, 200.00")
    place(page, "sell", "2", "95")
    expect(page.locator("#answer")).to_contain_text("filled · average price 97.50")
    place(page, "buy", "3", "210")
    expect(page.get_by_role("alertdialog")).to_contain_text("25 % above the last price, 95.00")
    page.get_by_role("button", name="Send anyway").click()
    expect(page.locator("#answer")).to_contain_text("2 of 3 filled · average price 205.00")


def test_far_limit_needs_confirmation_even_if_the_best_price_would_fill_it(
    shop: Shop, page: Page
) -> None:
    shop.place(shop.bob, tea("buy", "18", 5), tea("sell", "22", 5))
    place(page, "sell", "5", "1")
    decline(page, "Its limit is 1: more than 5 % below the best price, 18.00")
    for kind in ("post", "ioc", "limit"):
        page.get_by_label("Type").select_option(kind)
        place(page, "buy", "5", "220")
        decline(page, "Its limit is 220: more than 5 % above the best price, 22.00")

    place(page, "buy", "5", "20")
    page.get_by_role("button", name="Amend #1").click()
    page.keyboard.type("210\n")
    expect(page.get_by_role("alertdialog")).to_contain_text("Amend #1 to buy 5 at 210 in TEA?")
    decline(page, "Its limit is 210")
    assert shop.open_orders() == [(5, 20)]


def trade_at_50(shop: Shop) -> None:
    """Let 10 TEA trade at 50, which leaves the book empty."""
    shop.place(shop.bob, tea("sell", "50", 10))
    shop.place(shop.alice, tea("buy", "50", 10))


@pytest.mark.release
def test_price_far_from_the_last_one_needs_confirmation(shop: Shop, page: Page) -> None:
    trade_at_50(shop)
    for side, price, warning in [
        ("buy", "500", "is 500: more than 5 % above the last price, 50.00"),
        ("sell", "5", "is 5: more than 5 % below the last price, 50.00"),
        ("buy", "5", "at 5: less than half the last price, 50.00"),
        ("sell", "500", "at 500: more than twice the last price, 50.00"),
    ]:
        place(page, side, "10", price)
        decline(page, warning)

    shop.place(shop.bob, tea("buy", "5", 1))  # somebody's slip is no reference
    place(page, "buy", "1", "50")
    expect(page.locator("#answer")).to_contain_text("buy 1 at 50.00 in TEA: open")

    shop.place(shop.bob, tea("sell", "5000", 1))
    page.get_by_label("Type").select_option("market")
    page.get_by_label("Quantity").fill("1")
    page.keyboard.press("Enter")
    decline(page, "up to 5 000.00: more than 25 % above the last price, 50.00")
    assert shop.open_orders() == [(1, 50)]


@pytest.mark.release
def test_huge_quantity_needs_confirmation(shop: Shop, page: Page) -> None:
    place(page, "buy", "1001", "50")
    decline(page, "1 001 is large for the first order of a market")
    trade_at_50(shop)
    place(page, "buy", "101", "50")
    decline(page, "10 times the largest recent one, 10. The order's value is 5 050.")
    place(page, "buy", "100", "50")

    page.get_by_role("button", name="Amend #2").click()
    page.get_by_label("Remaining").fill("1000000000")
    page.keyboard.press("Enter")
    decline(page, "The quantity 1 000 000 000 is more than 10 times")
    assert shop.open_orders() == [(100, 50)]


@pytest.mark.release
def test_order_that_would_match_an_own_one_needs_confirmation(shop: Shop, page: Page) -> None:
    shop.place(shop.bob, tea("sell", "50", 1))
    shop.place(shop.alice, tea("sell", "51", 5))
    place(page, "buy", "2", "51")
    decline(page, "It may match your own order #1, sell 5 at 51.00.")
    place(page, "buy", "1", "51")  # which Bob's offer fills
    expect(page.locator("#answer")).to_contain_text("filled · average price 50.00")


@pytest.mark.release
def test_letter_in_a_number_is_no_shortcut(shop: Shop, page: Page) -> None:
    answer = page.locator("#answer")
    place(page, "buy", "1", "50")
    expect(answer).to_contain_text("#1 buy 1 at 50.00 in TEA: open")
    page.keyboard.press("Enter")
    page.evaluate("new Promise(requestAnimationFrame)")
    expect(answer).to_contain_text("#1 buy 1 at 50.00 in TEA: open")

    for quantity in ("2x", "x", "5s", "5 lots", "2m", "10 50"):
        place(page, "buy", quantity, "50")
        expect(answer).to_have_text(
            f"The quantity “{quantity}” is not a number. Write one such as 12."
        )
    place(page, "buy", "2", "s50x")
    expect(answer).to_contain_text("The price “s50x” is not a number")
    place(page, "buy", "-1", "50")
    expect(answer).to_have_text("The quantity must be above 0.")
    expect(page.locator("#send")).to_have_text("Buy TEA")
    assert shop.open_orders() == [(1, 50)]

    page.get_by_label("Quantity").fill("")
    expect(answer).to_be_empty()
    page.keyboard.type("s2")  # in the empty field, S still begins an order
    expect(page.locator("#send")).to_have_text("Sell TEA")
    expect(page.get_by_label("Quantity")).to_have_value("2")


@pytest.mark.release
def test_point_before_three_digits_needs_confirmation_in_a_german_browser(
    browser: Browser, shop: Shop
) -> None:
    with pages(browser, f"{shop.link}&market=JAM", locale="de-DE") as (page,):
        place(page, "sell", "2.000", "7")
        expect(page.get_by_role("alertdialog")).to_contain_text("Sell 2 at 7 in JAM?")
        decline(page, "“2.000” is read as 2, not as 2 000.")
        place(page, "sell", "2", "1.250")
        decline(page, "“1.250” is read as 1,250, not as 1 250.")
        place(page, "sell", "2", "1,250")

        page.get_by_role("button", name="Amend #1").click()
        page.get_by_label("Remaining").fill("1")  # the page has written the price as 1.250
        page.keyboard.press("Enter")
        expect(page.locator("#amendment")).to_be_hidden()
        assert shop.open_orders() == [(1, Decimal("1.25"))]


# ---------------------------------------------------------------- the market


def test_typing_an_order_never_switches_the_market(shop: Shop, page: Page) -> None:
    quantity, menu = page.get_by_label("Quantity"), page.locator("#market")
    page.locator("#sides .sell").click()
    for key in ("2", "0", "Tab", "5", "0"):
        page.keyboard.press(key)
    expect(quantity).to_have_value("20")
    page.get_by_role("button", name="Sell TEA").click()
    expect(page.locator("#answer")).to_contain_text("#1 sell 20 at 50.00 in TEA: open")
    page.keyboard.type(".5")
    expect(quantity).to_have_value(".5")

    menu.focus()  # as after a choice with the mouse
    page.keyboard.type("3")
    expect(quantity).to_have_value("3")
    menu.focus()
    page.keyboard.type("b2")
    expect(page.locator("#send")).to_have_text("Buy TEA")
    expect(quantity).to_have_value("2")

    menu.focus()
    for key in ("j", "End", "ArrowRight", "ArrowDown", "ArrowDown"):
        page.keyboard.press(key)
    expect(page.locator("[name=price]")).to_have_value("49.98")
    expect(menu).to_have_value("TEA")


def test_word_that_misses_its_field_cancels_nothing(shop: Shop, page: Page) -> None:
    shop.place(shop.alice, tea("buy", "50", 1))
    expect(page.locator("#orders li.open")).to_have_count(1)
    page.keyboard.type("axe")
    decline(page, "#1 buy 1 at 50.00 in TEA")
    place(page, "buy", "2", "49")  # a cancellation would have been sent before this
    expect(page.locator("#answer")).to_contain_text(": open")
    assert sorted(shop.open_orders()) == [(1, 50), (2, 49)]


def test_page_opens_in_the_market_of_its_link(browser: Browser, shop: Shop) -> None:
    address, _, token = shop.link.partition("#")
    with profile(browser, tolerated=(FAILED_REQUEST,)) as context:
        page = context.new_page()
        page.goto(f"{address}#market=JAM")
        expect(page.locator("#notice")).to_contain_text("open the link with its token")
        page.goto(f"{address}#{token}")
        expect(page.locator("#send")).to_have_text("Buy JAM")

        page.goto(f"{address}#market=TEA#{token}")
        expect(page.locator("#send")).to_have_text("Buy TEA")
        page = window(context, f"{shop.link}&market=RUM")
        expect(page.locator("#answer")).to_contain_text("RUM, which this peer does not have")


# ---------------------------------------------------------------- open orders


@pytest.mark.release
def test_order_in_another_market_is_listed_amended_and_cancelled(shop: Shop, page: Page) -> None:
    shop.place(shop.bob, jam("sell", "10", 1), jam("sell", "20", 9))
    shop.place(shop.alice, jam("buy", "9", 4))
    row, dialog = page.locator("#orders li"), page.locator("#amendment")
    expect(row).to_contain_text("JAM buy 4.0 at 9.000")

    page.get_by_role("button", name="Amend #1").click()
    page.keyboard.type("90\n")
    decline(page, "up to 20.000: more than 5 % above the best price, 10.000")
    dialog.get_by_label("Price").fill("9.0005")
    page.keyboard.press("Enter")
    expect(dialog).to_contain_text("not a multiple of the tick size, 0.001")
    assert shop.open_orders() == [(4, 9)]

    dialog.get_by_label("Price").fill("9,5")
    dialog.get_by_label("Remaining").fill("3")
    shop.place(shop.bob, jam("sell", "9", 2))  # this fill must not be ordered again
    page.keyboard.press("Enter")
    expect(row).to_contain_text("at 9.500")
    assert shop.open_orders() == [(1, Decimal("9.5"))]

    page.get_by_role("button", name="Cancel #1").click()
    expect(row).to_have_count(0)
    assert shop.open_orders() == []


@pytest.mark.release
@pytest.mark.parametrize("second_click_count", [2, 1], ids=["double click", "two taps"])
def test_second_click_on_cancel_cancels_no_other_order(
    shop: Shop, page: Page, second_click_count: int
) -> None:
    shop.place(shop.alice, *(tea("buy", price, 1) for price in ("1", "2", "3")))
    rows = page.locator("#orders li")
    expect(rows).to_have_count(3)
    if second_click_count == 1:  # the rows must hold still, however slow this machine is
        page.evaluate("() => { window.setTimeout = () => 1; }")
    rows.first.get_by_role("button", name="Cancel").click()
    moved = rows.first if second_click_count == 1 else rows.last
    expect(moved).to_contain_text("cancelled")

    page.mouse.down(click_count=second_click_count)
    page.mouse.up(click_count=second_click_count)
    place(page, "sell", "1", "4")  # a second cancellation would have been sent before this
    expect(rows).to_have_count(4)
    assert len(shop.open_orders()) == 3


@pytest.mark.release
def test_seventh_window_can_trade_despite_the_browsers_connection_limit(
    browser: Browser, shop: Shop
) -> None:
    with pages(browser, *[shop.link] * 7) as windows:
        place(windows[-1], "buy", "1", "7")
        for page in windows:
            expect(page.locator("#bids")).to_contain_text("7.00")


@pytest.mark.release
def test_decimal_comma_works_in_an_english_browser(browser: Browser, shop: Shop) -> None:
    with pages(browser, f"{shop.link}&market=JAM", locale="en-US", **PHONE) as (page,):
        page.locator("[name=quantity]").tap()
        page.keyboard.insert_text("1,5")  # as an on-screen keypad does, without key events
        page.locator("[name=price]").fill("1,250")
        page.locator("#send").tap()
        expect(page.get_by_role("alertdialog")).to_contain_text("read as 1.250, not as 1 250")
        page.get_by_role("button", name="Send anyway").tap()
        expect(page.locator("#answer")).to_contain_text("buy 1.5 at 1.250 in JAM: open")


# ---------------------------------------------------------------- fills


def test_csv_export_has_all_fills_and_escapes_spreadsheet_formulas(
    browser: Browser, shop: Shop
) -> None:
    order = partial(gb.LimitOrder, FORMULA, price=7)
    shop.place(shop.bob, *[order("sell", quantity=1)] * 1_001)  # more than a page of the API
    shop.place(shop.alice, order("buy", quantity=1_003), order("sell", quantity=2))
    with pages(browser, shop.link) as (page,):
        page.locator("#market").select_option(FORMULA)
        rows = page.locator("#fills tbody tr.final")
        expect(rows).to_have_count(50)
        expect(rows.locator("td:nth-child(2)")).to_have_text(["you"] * 2 + ["bob"] * 48)
        _, fills = download_fills(page)
        expect(page.locator("#fills .error")).to_be_empty()

    columns = ("side", "quantity", "value", "counterparty_name")
    assert [tuple(fill[column] for column in columns) for fill in fills] == [
        *[("buy", "1", "7", "bob")] * 1_001,
        ("sell", "2", "14", "alice"),
        ("buy", "2", "14", "alice"),
    ]
    assert len({fill["trade_id"] for fill in fills}) == 1_002
    assert {fill["market"] for fill in fills} == {"'=1+1;'@A1,\"x\""}
    assert list(fills[-1].items())[-3:] == [("number", "1001"), ("ref", ""), ("other_ref", "")]
    assert all(fill["order_id"].startswith("'=") for fill in fills)


@pytest.mark.release
def test_csv_export_follows_the_language_and_says_that_it_lacks_tentative_fills(
    browser: Browser, shop: Shop
) -> None:
    shop.place(shop.bob, jam("sell", "1.250", 9))
    shop.place(shop.alice, jam("buy", "1.250", "1.5"))
    shop.portal.call(shop.network.partition, [shop.alice])
    shop.portal.call(shop.alice.submit, jam("buy", "1.250", 1))
    with pages(browser, shop.link, locale="de-DE", tolerated=(FAILED_REQUEST,)) as (page,):
        page.locator("#market").select_option("JAM")
        expect(page.locator("#fills tbody tr")).to_have_count(2)
        _, (fill,) = download_fills(page, ";")
        assert (fill["price"], fill["quantity"], fill["value"]) == ("1,250", "1,5", "1,8750")
        expect(page.locator("#fills .error")).to_contain_text("fills that are not final yet")


@pytest.mark.release
def test_csv_export_keeps_the_fills_of_a_peer_that_cannot_know_the_end(
    shop: Shop, browser: Browser
) -> None:
    refusal = {"error": "HistoryUnavailable", "message": ""}
    trade_at_50(shop)
    with pages(browser, shop.link, tolerated=(FAILED_REQUEST,)) as (page,):
        page.route("**/api/fills?*since=1", lambda route: route.fulfill(status=503, json=refusal))
        assert len(download_fills(page)[1]) == 1
        expect(page.locator("#fills .error")).to_contain_text("may lack later fills")


@pytest.mark.release
def test_page_says_that_old_trades_are_gone_and_exports_the_later_fills(
    browser: Browser, shop: Shop
) -> None:
    def without_trades_before_7(route: Route) -> None:
        if route.request.url.endswith("since=0"):
            route.fulfill(status=410, json={"error": "HistoryForgotten", "message": "", "since": 7})
        else:
            route.fulfill(json=route.fetch().json() | {"missing_before": 7})

    shop.place(shop.bob, *[tea("sell", "5", 1)] * 9)
    shop.place(shop.alice, tea("buy", "5", 9))
    with profile(browser, tolerated=(FAILED_REQUEST,)) as context:
        context.route("**/api/fills?*", without_trades_before_7)
        page = window(context, shop.link)
        expect(page.locator("#fills .error")).to_contain_text("trades before number 7 are gone")
        name, fills = download_fills(page)
        assert (name, [fill["number"] for fill in fills]) == ("fills-TEA-from-7.csv", ["7", "8"])
        expect(page.locator("#fills .error")).to_contain_text("The file begins at trade 7")


def test_page_takes_fills_from_the_stream_in_a_network_without_witnesses(browser: Browser) -> None:
    with open_shop(has_witness=False) as shop, pages(browser, shop.link) as (page,):
        shop.place(shop.bob, tea("buy", "5", 2))
        place(page, "sell", "2", "5")
        expect(page.locator("#fills td:visible")).to_have_text(
            ["sold 2 at 5.00", "bob", re.compile(":"), "tentative"]
        )
        expect(page.locator("#position")).to_have_text("−2")


@pytest.mark.release
def test_rollback_in_another_market_is_shown(shop: Shop, page: Page) -> None:
    shop.roll_back_a_purchase(page)
    with page.expect_websocket(lambda socket: "market=JAM" in socket.url) as stream:
        page.locator("#market").select_option("JAM")
    assert "market=TEA" in stream.value.url
    shop.portal.call(shop.network.heal)
    expect(page.locator("#news")).to_contain_text("You did not buy 2 TEA at 100.00")


@pytest.mark.release
def test_reopened_page_announces_a_missed_rollback_but_no_old_final_trade(
    shop: Shop, page: Page
) -> None:
    shop.place(shop.bob, tea("sell", "99", 1))
    shop.portal.call(shop.network.partition, [shop.alice])
    place(page, "buy", "1", "99")
    expect(page.locator("#fills tbody tr")).to_contain_text("not final")
    page.goto("about:blank")
    shop.portal.call(shop.network.heal)
    shop.place(shop.bob, tea("sell", "100", 2))
    # Her first trade is then in neither the snapshot nor the newest 1,000.
    shop.place(shop.bob, *[tea("sell", "99", 1)] * 1_000, tea("buy", "99", 1_000))
    shop.portal.call(shop.network.partition, [shop.alice])
    shop.portal.call(shop.bob.cancel_orders, "TEA")
    shop.portal.call(shop.alice.submit, tea("buy", "100", 2))

    page.goto(shop.link)
    expect(page.locator("#fills tbody tr").first).to_contain_text("not final")
    page.goto("about:blank")
    shop.portal.call(shop.network.heal)
    shop.portal.call(until, lambda: shop.alice.position("TEA").quantity == 1, "the rollback")
    page.goto(shop.link)
    expect(page.locator("#news li")).to_have_text([re.compile("not buy 2 TEA at 100.00")])


# ---------------------------------------------------------------- requests


def test_write_in_flight_says_so_and_is_followed_from_another_market(
    shop: Shop, page: Page
) -> None:
    held: list[Route] = []
    answer = page.locator("#answer")

    def hold_writes(route: Route) -> None:
        return route.continue_() if route.request.method == "GET" else held.append(route)

    def release() -> None:
        while not held:
            page.evaluate("new Promise(requestAnimationFrame)")
        held.pop().continue_()

    shop.place(shop.bob, tea("buy", "50", 1))
    page.route("**/api/orders*", hold_writes)
    place(page, "sell", "2", "5")
    decline(page, "Its limit is 5")
    place(page, "sell", "2", "51")
    expect(answer).to_have_text("Sending …")
    expect(page.locator("#send")).to_be_disabled()
    page.locator("#market").select_option("JAM")
    release()
    expect(answer).to_contain_text("#1 sell 2 at 51.00 in TEA: open")
    shop.place(shop.bob, tea("buy", "51", 1))
    expect(answer).to_contain_text("in TEA: 1 of 2 filled")

    page.get_by_role("button", name="Amend #1").click()
    page.keyboard.type("52\n")
    expect(page.locator("#amend")).to_have_text("Sending …")
    release()
    page.get_by_role("button", name="Cancel #1").click()
    expect(page.locator("#orders .state")).to_have_text("cancelling …")
    release()
    expect(answer).to_contain_text("1 filled, the rest cancelled")


def test_refused_order_stays_in_the_form_with_the_amounts_to_correct(
    shop: Shop, page: Page
) -> None:
    answer, reference = page.locator("#answer"), page.get_by_role("textbox", name="Reference")
    for ref, refusal in [
        ("x" * 129, "The reference has 129 characters. Shorten it to 128."),
        ("é" * 65, "The reference has 130 bytes. Shorten it to 128."),
        ("a\tb", "Remove tabs and control characters from the reference."),
    ]:
        reference.fill(ref)
        place(page, "buy", "600", "2000")
        expect(answer).to_have_text(refusal)
    reference.fill("x" * 128)
    page.keyboard.press("Enter")
    expect(answer).to_contain_text("Needed cash: 1 200 000. Available: 1 000 000.00.")
    expect(page.get_by_label("Quantity")).to_have_value("600")

    place(page, "sell", "600", "2000")
    page.get_by_role("button", name="Amend #2").click()
    page.get_by_label("Remaining").fill("5001")
    page.keyboard.press("Enter")
    expect(page.locator("#amendment .error")).to_contain_text("4 401 more. Available: 4 400.")


def test_page_says_what_the_peer_cannot_know_yet_and_still_trades(
    browser: Browser, shop: Shop
) -> None:
    def refuse_reads(route: Route) -> None:
        if route.request.method != "GET":
            return route.continue_()
        return route.fulfill(status=503, json={"error": "PositionUnknown", "message": "`wait`"})

    own_reads = re.compile("/api/(position|available|orders|fills)")
    with profile(browser, tolerated=(FAILED_REQUEST,)) as context:
        context.route(own_reads, refuse_reads)
        page = window(context, shop.link)
        expect(page.locator("#holdings dd")).to_have_text(["unknown"] * 6)
        expect(page.locator("#holdings .hint")).to_contain_text("cannot know your orders")
        for panel in ("#orders", "#fills"):
            expect(page.locator(f"{panel} .empty:visible")).to_have_text("Not known yet")
        place(page, "buy", "1", "7")
        expect(page.locator("#answer")).to_contain_text(": open")

        context.unroute(own_reads)
        expect(page.locator("#position")).to_have_text("0")
        expect(page.locator("#holdings .hint")).to_be_hidden()


def test_request_is_applied_once_even_if_its_response_is_lost(browser: Browser, shop: Shop) -> None:
    losses = {"POST": 3, "PATCH": 1, "DELETE": 1}

    def lose_response(route: Route) -> None:
        if not losses.get(route.request.method):
            return route.continue_()
        losses[route.request.method] -= 1
        route.fetch()
        return route.abort()

    with pages(browser, shop.link, tolerated=(FAILED_REQUEST,)) as (page,):
        page.route("**/api/orders*", lose_response)
        place(page, "buy", "5", "10")
        expect(page.locator("#answer")).to_contain_text("it is not applied twice")
        page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")  # reconnects
        expect(page.locator("#answer")).to_contain_text("no confirmation. It may have arrived.")
        page.keyboard.press("Enter")
        expect(page.locator("#answer")).to_contain_text("#1 buy 5 at 10.00 in TEA: open")

        page.get_by_role("button", name="Amend #1").click()
        page.get_by_label("Remaining").fill("3")
        page.keyboard.press("Enter")
        expect(page.locator("#amendment")).to_be_hidden()
        assert shop.open_orders() == [(3, 10)]

        with page.expect_response(lambda response: response.request.method == "DELETE") as retry:
            page.keyboard.press("Escape")
            page.keyboard.press("x")
            page.get_by_role("button", name="Cancel order").click()
        assert retry.value.json()["refused"] is None
    assert losses == {"POST": 0, "PATCH": 0, "DELETE": 0}


@pytest.mark.release
def test_messages_about_a_lost_peer_go_when_it_is_back(browser: Browser, shop: Shop) -> None:
    shop.place(shop.alice, tea("buy", "50", 1))
    with pages(browser, shop.link, tolerated=(FAILED_REQUEST,)) as (page,):
        page.route("**/api/**", lambda route: route.abort())
        page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")  # reconnects
        expect(page.locator("#agreement")).to_have_text("unknown")
        page.get_by_role("button", name="Cancel #1").click()
        page.get_by_role("button", name="Download CSV").click()
        place(page, "buy", "1", "50")
        for message in ("#answer", "#orders .error", "#fills .error"):
            expect(page.locator(message)).to_contain_text("The peer did not respond.")

        page.unroute("**/api/**")
        expect(page.locator("#agreement")).to_have_text("2 peers, one book")
        expect(page.locator("#answer")).to_have_text("Not sent.")
        for message in ("#orders .error", "#fills .error"):
            expect(page.locator(message)).to_be_empty()


def test_message_about_a_refused_token_goes_with_the_right_link(
    browser: Browser, shop: Shop
) -> None:
    def spoil_writes(route: Route) -> None:
        spoilt = {"authorization": "Bearer wrong"} if route.request.method == "POST" else {}
        route.continue_(headers=route.request.headers | spoilt)

    with pages(browser, shop.link, tolerated=(FAILED_REQUEST,)) as (page,):
        page.route("**/api/orders", spoil_writes)
        place(page, "buy", "1", "50")
        expect(page.locator("#answer")).to_contain_text("refused the token")
        page.goto(shop.link)
        expect(page.locator("#answer")).to_have_text("Not sent.")


def test_client_ids_rise_when_the_clock_is_set_back(shop: Shop, page: Page) -> None:
    used = [time_ns() + 10**15]  # by another program, whose clock was ahead
    shop.portal.call(partial(shop.alice.submit, tea("buy", "1", 1), client_id=used[0]))
    for year in (2020, 2010):
        page.clock.set_fixed_time(datetime(year, 1, 1, tzinfo=UTC))
        page.reload()
        expect(page.locator("#send")).to_be_enabled()
        with page.expect_response(lambda response: response.request.method == "POST") as placed:
            place(page, "buy", "1", "1")
        used.append(int(placed.value.json()["client_id"]))
    assert used[0] < used[1] < used[2]


def test_closed_group_shows_nothing_until_the_page_has_the_token(browser: Browser) -> None:
    with (
        open_shop(token="a(b)/c=") as shop,
        profile(browser, tolerated=(FAILED_REQUEST,)) as context,
    ):
        page = context.new_page()
        page.goto(shop.link.partition("#")[0])
        expect(page.locator("#notice")).to_contain_text("open the link with its token")
        page.goto(shop.link)
        expect(page.locator("#position")).to_have_text("0")
        place(page, "buy", "1", "7")
        expect(page.locator("#bids")).to_contain_text("7.00")


@pytest.mark.skipif(not (NGINX and which("openssl")), reason="needs nginx and openssl")
def test_trading_page_works_under_a_url_prefix_behind_a_tls_proxy(
    browser: Browser, tmp_path: Path
) -> None:
    with open_shop(private=True) as shop:
        direct = urlsplit(shop.link)
        with shop.portal.wrap_async_context_manager(nginx(tmp_path, direct.port)) as proxy:
            address = f"https://127.0.0.1:{proxy.port}/tea/"
            with pages(browser, f"{address}#{direct.fragment}", ignore_https_errors=True) as (
                page,
            ):
                expect(page).to_have_url(address)
                place(page, "buy", "1", "7")
                expect(page.locator("#bids")).to_contain_text("7.00")


# ---------------------------------------------------------------- layout


def test_phone_shows_the_best_bid_and_ask_without_scrolling(browser: Browser, shop: Shop) -> None:
    def expect_best_prices_on_the_first_screen() -> None:
        page.evaluate("scrollTo(0, 0)")
        for row in ("#asks [data-price='101.00']", "#bids [data-price='99.00']"):
            box = page.locator(row).bounding_box()
            assert 0 < box["y"] < box["y"] + box["height"] <= 664 - 60  # above the Buy/Sell bar

    asks = [tea("sell", str(101 + step), 1) for step in range(20)]
    shop.place(shop.alice, *asks, *(tea("buy", str(99 - step), 1) for step in range(20)))
    screen = {"viewport": {"width": 390, "height": 664}}
    with pages(browser, shop.link, tolerated=(FAILED_REQUEST,), **PHONE | screen) as (page,):
        expect(page.locator("#available")).to_be_visible()
        expect_best_prices_on_the_first_screen()
        expect(page.locator("#sides")).to_be_in_viewport()
        expect(page.locator("#jump")).to_be_hidden()  # it would repeat the form's own switch
        page.set_viewport_size({"width": 390, "height": 400})
        expect(page.locator("#jump")).to_be_visible()
        page.set_viewport_size(screen["viewport"])

        shop.roll_back_a_purchase(page)
        shop.portal.call(shop.network.heal)
        expect(page.locator("#news")).to_be_visible()
        page.evaluate("document.activeElement.blur()")
        page.route("**/api/peer", lambda route: route.abort())
        page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")  # reconnects
        expect(page.locator("#notice")).to_contain_text("not responding")
        expect_best_prices_on_the_first_screen()


# ---------------------------------------------------------------- accessibility


@pytest.mark.parametrize(
    "options",
    distinct([{"color_scheme": "light"}, {"color_scheme": "dark", **PHONE}], in_ci=1),
    ids=["wide", "phone"],
)
def test_page_has_no_serious_accessibility_violations(
    browser: Browser, shop: Shop, options: dict[str, Any]
) -> None:
    shop.place(shop.bob, tea("sell", "99", 1), tea("buy", "90", 3))
    shop.place(shop.alice, tea("buy", "99", 1), tea("sell", "150", 1), jam("buy", "1", 1))
    with profile(browser, **options) as context:
        page = window(context, shop.link)
        shop.roll_back_a_purchase(page)
        shop.portal.call(shop.network.heal)
        expect(page.locator("#news")).to_be_visible()
        assert serious_violations(page) == []
        assert page.evaluate("document.documentElement.scrollWidth") == page.viewport_size["width"]

        page.get_by_role("button", name="Amend #1.2").click()
        assert serious_violations(page) == []
        page.keyboard.type("151,000")
        page.keyboard.press("Enter")
        expect(page.get_by_role("alertdialog")).to_be_visible()
        assert serious_violations(page) == []
