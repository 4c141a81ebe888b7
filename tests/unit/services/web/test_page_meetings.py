"""What the trading page says when peers meet again, or its peer restarts, in a real browser."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
from support.browser import FAILED_REQUEST, chromium, pages, place
from support.co_op import tea
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.log.ids import located

web = pytest.importorskip("gossipbook.services.web", reason="needs gossipbook[web]")
playwright = pytest.importorskip("playwright.sync_api", reason="needs playwright")

from anyio.from_thread import BlockingPortal, start_blocking_portal  # noqa: E402

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.long
expect = playwright.expect

GENESIS = gb.Genesis("shop", [gb.Market("TEA"), gb.Market("JAM")])
IMPOSTOR = "bob\u1438dafb0588\u1433-garden-club-chair"
"""Bob's name. It is long, and has digits between two letters that look like brackets."""


class Shop:
    """Bob, and Ann with her page. Her peer can restart at the same addresses."""

    page: Page

    def __init__(self, portal: BlockingPortal, stack: ExitStack, store: Path) -> None:
        self.portal, self.store, self.network = portal, store, gb.MemoryNetwork()
        transport = self.network.transport("bob")
        opening = gb.open_peer(GENESIS, keypair(2), transport=transport, name=IMPOSTOR, alone=True)
        self.bob = stack.enter_context(portal.wrap_async_context_manager(opening))
        self._running, self._port = stack.enter_context(ExitStack()), 0
        self.start_ann(store=store, alone=True)

    def start_ann(self, token: str = "first", **options: Any) -> None:
        def enter(opening: Any) -> Any:
            return self._running.enter_context(self.portal.wrap_async_context_manager(opening))

        key = gb.Keypair.from_seed(bytes([1]) * 32) if self._port else keypair(1)
        options |= {"transport": self.network.transport("ann"), "bootstrap": ["bob"]}
        self.ann = enter(gb.open_peer(GENESIS, key, name="ann", **options))
        self.link = enter(web.serve(self.ann, port=self._port, token=token))
        self._port = urlsplit(self.link).port

    def stop_ann(self) -> None:
        self._running.close()

    def submit(self, peer: gb.Peer, *orders: gb.LimitOrder) -> list[gb.Receipt]:
        return self.portal.call(peer.submit, list(orders))

    def part(self) -> None:
        self.portal.call(gb.wait_until_equal, [self.ann, self.bob])
        self.portal.call(self.network.partition, [self.bob])

    def meet(self) -> None:
        self.portal.call(self.network.heal)
        self.portal.call(gb.wait_until_equal, [self.ann, self.bob])


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as launched:
        yield launched


@pytest.fixture
def shop(browser: Browser, tmp_path: Path) -> Iterator[Shop]:
    with start_blocking_portal("trio") as portal, ExitStack() as stack:
        opened = Shop(portal, stack, tmp_path / "ann.db")
        tolerated = FAILED_REQUEST, "WebSocket connection"
        (opened.page,) = stack.enter_context(pages(browser, opened.link, tolerated=tolerated))
        expect(opened.page.locator("#agreement")).to_have_text("2 peers, one book")
        yield opened


def jam(side: gb.Side, price: int, quantity: int) -> gb.LimitOrder:
    return gb.LimitOrder("JAM", side, price=price, quantity=quantity)


def test_page_announces_a_late_cancel_and_new_fills_in_every_market(shop: Shop) -> None:
    page, news = shop.page, shop.page.locator("#news")
    shop.submit(shop.ann, tea("sell", 52, 5))
    shop.part()
    shop.submit(shop.bob, tea("buy", 52, 5))
    page.get_by_role("button", name="Cancel #1").click()
    expect(page.locator("#orders .state")).to_contain_text("cancelled")
    shop.meet()
    expect(news.locator("li")).to_have_text(
        ["Too late: a trade came before your cancellation of #1, which sold 5 TEA at 52"]
    )
    page.get_by_role("button", name="Dismiss").click()

    shop.part()
    shop.submit(shop.bob, tea("sell", 50, 2), jam("sell", 7, 3))
    shop.submit(shop.ann, tea("buy", 51, 2), jam("buy", 8, 3))
    expect(page.locator("#orders li.open")).to_have_count(2)
    expect(news).to_be_hidden()
    shop.meet()
    expect(news.locator("h2")).to_have_text("2 new fills")
    assert sorted(news.locator("li").all_inner_texts()) == [
        "#3 bought 2 TEA at 50",
        "#3.2 bought 3 JAM at 7",
    ]

    page.get_by_role("button", name="Dismiss").click()
    page.reload()
    expect(page.locator("#position")).to_have_text("−3")
    expect(news).to_be_hidden()


def test_page_says_after_a_restart_that_an_order_has_filled_at_another_price(shop: Shop) -> None:
    page = shop.page
    cheap, _ = shop.submit(shop.bob, tea("sell", 52, 5), tea("sell", 54, 5))
    shop.part()
    shop.portal.call(shop.bob.submit, gb.CancelOrder(cheap.order_id))
    place(page, "buy", "5", "54")
    expect(page.locator("#answer")).to_contain_text("filled · average price 52")
    expect(page.locator("#news")).to_be_hidden()  # the answer has reported this fill
    expect(page.locator("#peers ol")).to_contain_text("no link is left")

    page.route("**/api/**", lambda route: route.abort())  # until the peers have met
    shop.stop_ann()
    shop.start_ann(store=shop.store)
    shop.meet()
    page.unroute("**/api/**")
    expect(page.locator("#news li")).to_have_text(
        [
            re.compile("^You did not buy 5 TEA at 52 .*not connected$"),
            "#1 bought 5 TEA at 54 instead",
        ]
    )
    assert "no link is left" not in page.locator("#peers ol").inner_text()


@pytest.mark.release
def test_page_announces_a_fill_that_is_too_old_for_the_snapshot(shop: Shop) -> None:
    page = shop.page
    place(page, "buy", "5", "50")
    expect(page.locator("#orders li.open")).to_have_count(1)
    page.goto("about:blank")
    shop.submit(shop.bob, tea("sell", 50, 2), *[tea("sell", 60, 1)] * 100, tea("buy", 60, 100))
    shop.meet()
    page.goto(shop.link)
    expect(page.locator("#news li")).to_have_text(["#1 bought 2 TEA"])


def test_page_claims_nothing_after_a_lost_store(shop: Shop) -> None:
    page, answer = shop.page, shop.page.locator("#answer")
    shop.submit(shop.bob, tea("sell", 50, 2))
    shop.submit(shop.ann, tea("buy", 50, 3))
    shop.part()
    shop.stop_ann()
    shop.start_ann(token="second")
    expect(answer).to_contain_text("refused the token")
    expect(page.locator("#send")).to_be_hidden()
    expect(page.locator("#holdings dd:visible")).to_have_text(["unknown"] * 4)
    expect(page.locator("#fills .empty")).to_have_text("Not known yet")
    expect(page.locator("#orders .empty")).to_have_text("Not known yet")

    page.goto(shop.link)
    expect(answer).to_contain_text("Orders wait until another peer has reported your earlier ones")
    expect(page.locator("#obstacle")).to_contain_text("--alone")
    shop.meet()
    expect(page.locator("#position")).to_have_text("+2")


def test_position_stays_unknown_if_a_lost_store_signs_alone(shop: Shop) -> None:
    page = shop.page
    shop.submit(shop.bob, tea("sell", 50, 2))
    shop.submit(shop.ann, tea("buy", 50, 2))
    shop.part()
    shop.stop_ann()
    shop.start_ann(alone=True)
    shop.submit(shop.ann, tea("buy", 7, 1))
    expect(page.locator("#orders li.open")).to_contain_text("buy 1 at 7")
    expect(page.locator("#position")).to_have_text("unknown")
    expect(page.locator("#fills .empty")).to_have_text("Not known yet")
    expect(page.locator("#send")).to_be_enabled()
    shop.meet()
    expect(page.locator("#position")).to_have_text("+2")


def test_orders_of_two_logs_have_different_numbers(shop: Shop) -> None:
    shop.submit(shop.ann, tea("buy", 50, 3))
    shop.part()
    shop.stop_ann()
    shop.start_ann(alone=True)
    (second,) = shop.submit(shop.ann, jam("buy", 7, 1))
    shop.meet()
    numbers = shop.page.locator("#orders li.open .name")
    logs = shop.ann.peer_id, located(shop.ann.peer_id, second.order_id.seq)[0]
    expect(numbers).to_have_text([f"#1-{log.hex()[:4]}" for log in logs])


def test_long_name_keeps_the_digits_of_its_key(shop: Shop) -> None:
    page = shop.page
    shop.submit(shop.bob, tea("sell", 50, 2))
    shop.meet()
    shop.submit(shop.ann, tea("buy", 50, 2))
    own, other = (f"({peer.peer_id.hex()[:8]})" for peer in (shop.ann, shop.bob))
    expect(page.locator(".key")).to_have_text([own, other, own, other])
    expect(page.locator("#fills .trader bdi")).to_have_text(IMPOSTOR)
    for width in (1280, 360):
        page.set_viewport_size({"width": width, "height": 800})
        for key in page.locator(".key").all():
            key.evaluate("key => key.scrollIntoView({block: 'center'})")
            expect(key).to_be_in_viewport(ratio=0.99)
        sideways = "[...document.querySelectorAll('html, section')].filter(box => "
        assert page.evaluate(f"{sideways}box.scrollWidth > box.clientWidth).length") == 0
