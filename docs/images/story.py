"""Regenerates docs/story.html and its screenshot, story.png: python docs/images/story.py

The screenshot needs playwright, Chromium and Pillow; without them only the page is written.
"""

import subprocess
import sys
from pathlib import Path

PICTURE = Path(__file__).with_suffix(".png")
PAGE = Path(__file__).parents[1] / "story.html"


def draw() -> None:
    """Take the screenshot while two peers are partitioned from the rest."""
    from screenshot import screenshot

    with screenshot(PAGE.as_uri(), PICTURE, width=1200, height=720) as page:
        page.keyboard.press("ArrowRight")
        page.wait_for_timeout(5_000)
        page.keyboard.press("Space")


if __name__ == "__main__":
    subprocess.run([sys.executable, "-m", "gossipbook", "demo", "--page", str(PAGE)], check=True)
    try:
        draw()
    except ImportError:
        sys.exit("story.png was not updated; to update it: pip install playwright pillow")
