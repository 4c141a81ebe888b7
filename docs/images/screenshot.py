"""Takes the screenshots of the docs. It needs playwright, Chromium and Pillow."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from PIL import Image
from playwright.sync_api import Page, sync_playwright

CHROMIUM = "/usr/bin/chromium"
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync"]
COLOURS = 96  # reduces the file to a third of its size


@contextmanager
def screenshot(link: str, picture: Path, *, width: int, height: int) -> Iterator[Page]:
    """Open a page in a browser, and save its picture when the ``with`` block ends."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        page = browser.new_page(viewport={"width": width, "height": height})
        page.goto(link)
        yield page
        page.screenshot(path=picture)
        browser.close()
    with Image.open(picture) as image:
        quantized = image.convert("RGB").quantize(COLOURS, dither=Image.Dither.NONE)
    quantized.save(picture, optimize=True)
