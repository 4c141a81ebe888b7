"""Regenerates docs/story.html and its screenshot, story.png: python docs/images/story.py

The screenshot needs playwright, Chromium and Pillow; without them only the page is written.
"""

import subprocess
import sys
from pathlib import Path

PICTURE = Path(__file__).with_suffix(".png")
PAGE = Path(__file__).parents[1] / "story.html"
CHROMIUM = "/usr/bin/chromium"
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync"]
SIZE = {"width": 1200, "height": 720}
COLOURS = 96  # reduces the file to a third of its size


def draw() -> None:
    """Take the screenshot while two peers are partitioned from the rest."""
    from PIL import Image
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        page = browser.new_page(viewport=SIZE)
        page.goto(PAGE.as_uri())
        page.keyboard.press("ArrowRight")
        page.wait_for_timeout(5_000)
        page.keyboard.press("Space")
        page.screenshot(path=PICTURE)
        browser.close()
    with Image.open(PICTURE) as picture:
        quantized = picture.convert("RGB").quantize(COLOURS, dither=Image.Dither.NONE)
    quantized.save(PICTURE, optimize=True)


if __name__ == "__main__":
    subprocess.run([sys.executable, "-m", "gossipbook", "demo", "--page", str(PAGE)], check=True)
    try:
        draw()
    except ImportError:
        sys.exit("story.png was not updated; to update it: pip install playwright pillow")
