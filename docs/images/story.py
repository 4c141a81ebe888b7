"""Regenerates docs/story.html and its screenshot, story.png: python docs/images/story.py

The screenshot needs playwright, Chromium and Pillow; without them only the page is written.
"""

import subprocess
import sys
from pathlib import Path

PICTURE = Path(__file__).with_suffix(".png")
PAGE = Path(__file__).parents[1] / "story.html"


def draw() -> None:
    """Take the screenshot while the two sides of the partition have different roots."""
    from screenshot import screenshot

    with screenshot(PAGE.as_uri(), PICTURE, width=1200, height=720) as page:
        page.keyboard.press("Space")
        page.get_by_role("button", name="two roots").click()
        page.wait_for_function("() => !awake && !document.getAnimations().length")


if __name__ == "__main__":
    command = ["gossipbook", "demo", "--no-witnesses", "--page", str(PAGE)]
    subprocess.run([sys.executable, "-m", *command], check=True)
    try:
        draw()
    except ImportError:
        sys.exit("story.png was not updated; to update it: pip install playwright pillow")
