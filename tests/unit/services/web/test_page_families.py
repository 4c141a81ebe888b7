"""Families and references on the trading page."""

import json
import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from time import time

import pytest
from support.browser import chromium, download_fills, pages, place, profile, serious_violations

import gossipbook as gb

web = pytest.importorskip("gossipbook.services.web", reason="needs gossipbook[web]")
expect = pytest.importorskip("playwright.sync_api", reason="needs playwright").expect

from anyio.from_thread import start_blocking_portal  # noqa: E402

from gossipbook.services.json_fields import market_state  # noqa: E402
from gossipbook.services.web.market_summaries import MarketSummaries  # noqa: E402
from gossipbook.services.web.static import PAGE  # noqa: E402

ITEMS = gb.Market("ITEM/*", family=True)
CPU = gb.Market("CPU/*", every=timedelta(days=366), ahead=3, funds=gb.Funds(8, 500))
GENESIS = gb.Genesis("shop", [ITEMS, CPU], members=[gb.sim.peer_key(0), gb.sim.peer_key(1)])
HOSTILE = "=1+1 <img src=x> \u2069\u202e" + "W" * 100

CLIPPED = """[...document.querySelectorAll('html, section, .ref')]
    .filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.id || box.className)"""

FIND_MARKETS = """
const { markets, symbols } = JSON.parse(process.argv[1]);
const found = symbols.map((symbol) => findMarket(markets, symbol));
const hours = ({ state, opens, closes }) => [state, opens ?? 0, closes ?? 0];
console.log(JSON.stringify(found.map((market) => market?.parent && hours(market))));
"""


@pytest.mark.long
@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_page_derives_the_markets_and_hours_that_the_genesis_does() -> None:
    def expected(symbol: str) -> list[object] | None:
        if not genesis._knows(symbol) or genesis.lists(symbol):
            return None
        market = genesis.market(symbol)
        return [market_state(market, now), market.opens_ms, market.closes_ms]

    now, hour = datetime(2030, 1, 1, 12, tzinfo=UTC), timedelta(hours=1)
    slots = [
        gb.Market("A/*", every=hour, ahead=2),
        gb.Market("B/*", every=hour, ahead=3, offset=timedelta(seconds=30), closes=now + hour),
        gb.Market("C/*", every=hour, ahead=2, opens=now + hour),
        gb.Market("D/*", every=hour, closes=now - hour),
    ]
    genesis = gb.Genesis("shop", [*slots, ITEMS, gb.Market("*", family=True), gb.Market("TEA/*")])
    symbols = [family.slot(now, later) for family in slots for later in range(-2, 4)]
    symbols += ["A/2030-01-01T13:00:00", "A/2030-01-01T13:01", "A/2030-02-30T13:00", "A/x", "TEA/x"]
    symbols += [f"ITEM/{suffix}" for suffix in ("", "~", "é", "a b", "a*", "a/b", "x" * 28)]
    symbols += ["ITEM/" + "x" * 27, "BTC", "B*"]
    given = {"markets": MarketSummaries().at(genesis.markets, now), "symbols": symbols}
    program = (PAGE / "families.js").read_text(encoding="utf-8") + FIND_MARKETS
    command = ["node", "--input-type=module", "--eval", program, json.dumps(given)]
    found = json.loads(subprocess.check_output(command))
    assert dict(zip(symbols, found, strict=True)) == {each: expected(each) for each in symbols}


@pytest.mark.long
def test_member_trades_items_with_references_and_picks_a_slot() -> None:
    with (
        chromium() as browser,
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(gb.open_peers(GENESIS, 2)) as (ann, bob),
        portal.wrap_async_context_manager(web.serve(ann, port=0)) as link,
        profile(browser, viewport={"width": 360, "height": 740}) as context,
    ):
        portal.call(bob.submit, gb.LimitOrder("ITEM/axe", "sell", price=5, quantity=2, ref=HOSTILE))
        page = context.new_page()
        page.goto(link)
        page.get_by_role("link", name="axe").click()
        expect(page.locator("#asks")).to_contain_text("52")
        page.get_by_role("textbox", name="Reference").fill("job-17")
        place(page, "buy", "3", "5")
        expect(page.locator("#fills .ref")).to_have_text(["job-17", HOSTILE])
        assert page.evaluate(CLIPPED) == []

        page.get_by_label("Symbol to open").fill("Axe")
        page.keyboard.press("Enter")
        expect(page.locator("#twin")).to_contain_text("Did you mean axe?")
        page.get_by_label("Symbol to open").fill("a b")
        page.keyboard.press("Enter")
        expect(page.locator("#symbols .error")).to_contain_text("1 to 27 ASCII")
        page.get_by_label("Symbol to open").fill("#&+")
        page.keyboard.press("Enter")
        expect(page.locator("#send")).to_have_text("Buy ITEM/#&+")
        expect(page.locator("#orders li")).to_contain_text("ITEM/axe buy 3 at 5")
        expect(page.locator("#orders .ref")).to_have_text("job-17")
        expect(page.locator("#twin")).to_be_hidden()
        portal.call(bob.submit, gb.MarketOrder("ITEM/axe", "sell", quantity=1))
        expect(page.locator("#news li")).to_have_text("#1 bought 1 ITEM/axe at 5")
        expect(page.locator("#fills .market")).to_have_text(["ITEM/axe"] * 2)
        assert serious_violations(page) == []
        _, fills = download_fills(page)
        assert [(fill["market"], fill["ref"], fill["other_ref"]) for fill in fills] == [
            ("ITEM/axe", "job-17", f"'{HOSTILE}"),
            ("ITEM/axe", "job-17", ""),
        ]

        page.get_by_label("Market", exact=True).select_option("CPU/*")
        slots = [CPU.slot(portal.call(ann.now), later) for later in range(3)]
        expect(page.get_by_title(slots[0])).to_contain_text("current")
        page.get_by_title(slots[2]).click()
        expect(page.locator("#hours")).to_contain_text("Open until")
        place(page, "buy", "2", "10")
        expect(page.locator("#available-cash")).to_have_text("480")
        page.get_by_title(slots[0]).click()
        expect(page.locator("#available-cash")).to_have_text("500")


@pytest.mark.long
def test_page_reports_and_reaches_a_slot_that_closes_before_an_order_is_sent() -> None:
    family = gb.Market("CPU/*", every=timedelta(hours=1))
    keys = [gb.sim.peer_key(0), gb.sim.peer_key(1)]
    ahead_s = datetime(2040, 1, 2, 9, 30, tzinfo=UTC).timestamp() - time()
    first, second = "CPU/2040-01-02T10:00", "CPU/2040-01-02T11:00"
    genesis = gb.Genesis("grid", [family], members=keys)
    opening = gb.open_peers(genesis, 2, witnesses=1, clock=lambda: time() + ahead_s)
    screen = {"viewport": {"width": 320, "height": 568}, "timezone_id": "Europe/Berlin"}
    with (
        chromium() as browser,
        start_blocking_portal("trio") as portal,
        portal.wrap_async_context_manager(opening) as (ann, bob),
        portal.wrap_async_context_manager(web.serve(ann, port=0)) as link,
        pages(browser, f"{link}&market={first}", **screen) as (page,),
    ):
        answer, menu = page.locator("#answer"), page.locator("#market")
        portal.call(bob.place, gb.LimitOrder(first, "sell", price=50, quantity=2))
        portal.call(ann.place, gb.LimitOrder(first, "buy", price=50, quantity=2))
        expect(page.locator("#hours")).to_contain_text("11:00:00 your time (slot 10:00 UTC)")
        expect(page.get_by_title(first)).to_have_text("Jan 02 2040 11:00 current")

        place(page, "sell", "3", "40")
        expect(page.get_by_role("alertdialog")).to_be_visible()
        ahead_s += 3_600
        expect(menu).to_have_value(second)
        portal.call(ann.place, gb.LimitOrder(second, "buy", price=1, quantity=1))  # it signs again
        portal.call(ann.cancel_orders, second)
        page.get_by_role("button", name="Send anyway").click()
        expect(answer).to_contain_text(f"in {first}: rejected: the market was not open")

        place(page, "sell", "3", "5")
        expect(page.locator("#warnings")).to_contain_text(f"below the last price in {first}, 50")
        page.keyboard.press("Enter")
        expect(page.get_by_title(first)).to_have_text("Jan 02 2040 11:00 closed")
        assert page.evaluate(CLIPPED) == []

        page.locator("#fills").get_by_role("link", name=first).click()
        expect(page.locator("#spread")).to_have_text("Market closed")
        expect(page.locator("#traded dd")).to_have_text(["+2", "−100", "2 at 50", "0"])
        expect(page.locator("#holdings .hint")).to_contain_text("only final fills count")
        menu.select_option("CPU/*")
        expect(page.locator("#book")).to_be_hidden()
        expect(page.locator("#position")).to_have_text("+2")
