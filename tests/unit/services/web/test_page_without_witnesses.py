"""The trading page of a network without witnesses, in a real browser."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest
from support.browser import chromium, download_fills, pages, serious_violations
from support.co_op import tea
from support.trio_peers import keypair, linked_peers

import gossipbook as gb

web = pytest.importorskip("gossipbook.services.web", reason="needs gossipbook[web]")
playwright = pytest.importorskip("playwright.sync_api", reason="needs playwright")

from anyio.from_thread import BlockingPortal, start_blocking_portal  # noqa: E402

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.long
expect = playwright.expect

MEMBERS = {name: keypair(number).peer_id for number, name in enumerate(["ann", "bob", "cat"], 1)}
GENESIS = gb.Genesis("shop", [gb.Market("TEA")], MEMBERS, witnesses=[])
BATCH = 256


@dataclass
class Shop:
    """Three peers, and Ann's page."""

    portal: BlockingPortal
    network: gb.MemoryNetwork
    ann: gb.Peer
    bob: gb.Peer
    cat: gb.Peer
    page: Page

    def submit(self, peer: gb.Peer, *orders: gb.LimitOrder) -> None:
        """Submit orders, and wait until the peers that it can reach have them."""
        for start in range(0, len(orders), BATCH):
            self.portal.call(peer.submit, list(orders[start : start + BATCH]))
        reached = self.portal.call(peer.peers)
        others = [other for other in (self.ann, self.bob, self.cat) if other.peer_id in reached]
        self.portal.call(gb.wait_until_equal, [peer, *others])

    def root_of(self, peer: gb.Peer) -> str:
        return self.portal.call(lambda: peer.root.hex()[:8])


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as launched:
        yield launched


@pytest.fixture
def shop(browser: Browser) -> Iterator[Shop]:
    network = gb.MemoryNetwork()
    opening = linked_peers(3, genesis=GENESIS, network=network)
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(opening) as (ann, bob, cat),
        portal.wrap_async_context_manager(web.serve(ann, port=0)) as link,
        pages(browser, link) as (page,),
    ):
        expect(page.locator("#agreement")).to_have_text("3 peers, one book")
        yield Shop(portal, network, ann, bob, cat, page)


def test_old_fill_survives_a_reload_and_is_exported_as_tentative(shop: Shop) -> None:
    page = shop.page
    shop.submit(shop.bob, tea("sell", 5, 2))
    shop.submit(shop.ann, tea("buy", 5, 3), tea("sell", 5, 1))  # also with herself
    shop.submit(shop.bob, *[tea("sell", 7, 1)] * 150, tea("buy", 7, 150))
    page.reload()
    expect(page.locator("#fills tbody tr")).to_have_count(3)
    expect(page.locator("#fills tbody tr").last).to_have_text(
        re.compile("^bought 2 at 5bob.*tentative$")
    )
    expect(page.locator("#fills .hint")).to_be_hidden()
    expect(page.locator("#orders .state").first).to_have_text(re.compile("· tentative$"))
    assert "final" not in page.locator("body").inner_text().lower()
    assert serious_violations(page) == []

    name, fills = download_fills(page)
    assert name == "tentative-fills-TEA.csv" and "number" not in fills[0]
    columns = "side", "value", "role", "counterparty_name", "state"
    assert [tuple(fill[column] for column in columns) for fill in fills] == [
        ("buy", "10", "taker", "bob", "tentative"),
        ("sell", "5", "taker", "ann", "tentative"),
        ("buy", "5", "maker", "ann", "tentative"),
    ]


def test_list_and_export_say_that_they_lack_older_fills(shop: Shop) -> None:
    page = shop.page
    shop.submit(shop.bob, *[tea("sell", 5, 1)] * 1_001)
    shop.submit(shop.ann, tea("buy", 5, 1_001))
    shop.submit(shop.bob, *[tea("sell", 7, 1)] * 100, tea("buy", 7, 100))
    page.reload()
    expect(page.locator("#fills tbody tr")).to_have_count(50)
    expect(page.locator("#fills .hint")).to_be_visible()
    name, fills = download_fills(page)
    assert (name, len(fills)) == ("tentative-fills-TEA-newest.csv", 1_000)
    expect(page.locator("#fills .error")).to_contain_text("gossipbook trades STORE --tentative")


def test_rollback_removes_and_announces_a_fill_that_the_stream_never_sent(shop: Shop) -> None:
    page, link = shop.page, shop.page.url
    page.goto("about:blank")
    shop.submit(shop.cat, tea("sell", 5, 2))
    shop.portal.call(shop.network.partition, [shop.cat])
    shop.portal.call(shop.cat.cancel_orders, "TEA")
    shop.portal.call(shop.ann.submit, tea("buy", 5, 2))
    shop.portal.call(shop.bob.submit, [*[tea("sell", 7, 1)] * 150, tea("buy", 7, 150)])
    shop.portal.call(gb.wait_until_equal, [shop.ann, shop.bob])
    page.goto(link)
    expect(page.locator("#fills tbody tr")).to_contain_text("bought 2 at 5cat")

    shop.portal.call(shop.network.heal)
    expect(page.locator("#news")).to_contain_text("You did not buy 2 TEA at 5")
    expect(page.locator("#fills .empty")).to_be_visible()


def test_page_shows_the_root_and_says_when_books_may_differ(shop: Shop) -> None:
    page, notice = shop.page, shop.page.locator("#notice")
    expect(notice).to_contain_text("Trades are tentative")

    shop.portal.call(shop.network.partition, [shop.cat])
    shop.portal.call(shop.ann.submit, tea("buy", 5, 2))
    page.reload()  # the peer knows whom it has lost, and not only the page
    expect(notice).to_contain_text("Cut off from cat: books may differ")
    expect(page.locator("#agreement")).to_have_text("1 linked, 1 cut off")
    expect(page.locator("#root code")).to_have_text(shop.root_of(shop.ann))
    assert shop.root_of(shop.ann) != shop.root_of(shop.cat)
    download_fills(page)
    expect(page.locator("#fills .error")).to_contain_text("other peers may have other fills")

    shop.portal.call(shop.network.partition, [shop.ann])
    expect(notice).to_contain_text("Cut off from all peers: books may differ")

    shop.portal.call(shop.cat.submit, tea("sell", 9, 1))
    shop.portal.call(shop.network.heal)
    shop.portal.call(gb.wait_until_equal, [shop.ann, shop.bob, shop.cat])
    expect(page.locator("#agreement")).to_have_text("3 peers, one book")
    expect(page.locator("#root code")).to_have_text(shop.root_of(shop.cat))
    expect(notice).to_contain_text("Trades are tentative")
    expect(page.locator("#fills .error")).to_be_empty()


def test_fills_show_an_announced_name_with_its_key_and_the_own_key_as_you(browser: Browser) -> None:
    opening = gb.open_peers(gb.Genesis("open", [gb.Market("TEA")]), 2, name="zoë")
    with (
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(opening) as (own, other),
        portal.wrap_async_context_manager(web.serve(own, port=0)) as link,
    ):
        portal.call(other.submit, tea("sell", 5, 2))
        portal.call(gb.wait_until_equal, [own, other])
        portal.call(own.submit, [tea("buy", 5, 3), tea("sell", 5, 1)])
        with pages(browser, link) as (page,):
            counterparties = page.locator("#fills tbody td:nth-child(2)")
            expect(counterparties).to_have_text(["you", "you", f"zoë ({other.peer_id.hex()[:8]})"])
