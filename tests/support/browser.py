"""Chromium for tests of the web page and the demo page, and axe-core's accessibility check."""

from __future__ import annotations

import csv
from collections.abc import Iterator
from contextlib import contextmanager
from shutil import which
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from playwright.sync_api import Browser, BrowserContext, Page

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
BROWSER = next(filter(None, map(which, BROWSERS)), None)
QUIET = (
    *("--disable-background-networking", "--disable-component-update"),
    *("--disable-gpu", "--disable-sync", "--no-first-run"),
)
TIMEOUT_MS = 60_000
FAILED_REQUEST = "Failed to load resource"
"""What Chromium logs for a request that is aborted or gets an error status."""


@contextmanager
def chromium() -> Iterator[Browser]:
    """Launch the system's browser, or skip the test."""
    playwright = pytest.importorskip("playwright.sync_api", reason="needs the group `browser`")
    if BROWSER is None:
        pytest.skip(f"needs a browser: {', '.join(BROWSERS)}")
    playwright.expect.set_options(timeout=TIMEOUT_MS)
    with (
        playwright.sync_playwright() as driver,
        driver.chromium.launch(executable_path=BROWSER, args=QUIET) as browser,
    ):
        yield browser


@contextmanager
def profile(
    browser: Browser, *, tolerated: tuple[str, ...] = (), **options: Any
) -> Iterator[BrowserContext]:
    """Open a browser context, whose windows share storage and connections. On exit, assert that
    they raised no error and logged only lines that begin with a `tolerated` prefix.
    """
    logged: list[str] = []
    with browser.new_context(**options) as context:
        context.set_default_timeout(TIMEOUT_MS)
        context.on("weberror", lambda failure: logged.append(str(failure.error)))
        context.on("console", lambda line: logged.append(line.text))
        yield context
    assert [line for line in logged if not line.startswith(tolerated)] == []


def window(context: BrowserContext, link: str) -> Page:
    """Open a peer's page, and wait until it shows the book."""
    page = context.new_page()
    page.goto(link)
    page.locator("#spread td:not(:empty)").wait_for()
    return page


@contextmanager
def pages(browser: Browser, *links: str, **options: Any) -> Iterator[list[Page]]:
    """Open a window for each link, all in one `profile`."""
    with profile(browser, **options) as context:
        yield [window(context, link) for link in links]


def place(page: Page, side: str, quantity: str, price: str) -> None:
    """Submit a limit order by keyboard only, from wherever the focus is."""
    page.keyboard.press("Escape")
    page.keyboard.press(side[0])
    page.keyboard.type(quantity)
    page.keyboard.press("Tab")
    page.keyboard.press("ControlOrMeta+a")
    page.keyboard.type(price)
    page.keyboard.press("Enter")


def download_fills(page: Page, delimiter: str = ",") -> tuple[str, list[dict[str, str]]]:
    """Download the CSV file, and return its name and its rows."""
    with page.expect_download() as download:
        page.get_by_role("button", name="Download CSV").click()
    with download.value.path().open(encoding="utf-8-sig", newline="") as file:
        return download.value.suggested_filename, list(csv.DictReader(file, delimiter=delimiter))


def serious_violations(page: Page) -> list[str]:
    """Return the violations that axe-core rates as serious or critical on the current page. This
    includes WCAG 2.2's target-size rule, which is off by default.
    """
    axe = pytest.importorskip(
        "axe_playwright_python.sync_playwright", reason="needs the group `browser`"
    )
    options = {"resultTypes": ["violations"], "rules": {"target-size": {"enabled": True}}}
    return [
        f"{violation['id']}: {node['html']}: {node['failureSummary']}"
        for violation in axe.Axe().run(page, options=options).response["violations"]
        for node in violation["nodes"]
        if node["impact"] in ("serious", "critical")
    ]
