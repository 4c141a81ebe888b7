"""Regenerates trading.png, the README's picture of the trading page: python docs/images/trading.py

It needs playwright, Chromium and Pillow.
"""

import re
import subprocess
import sys
from pathlib import Path

from screenshot import screenshot

PICTURE = Path(__file__).with_suffix(".png")
TRADING_MS = 40_000  # the demo's bots need this long to fill the chart
BIDS = ["101000", "99800", "99900"]  # the first trades, and the others rest


def draw(link: str) -> None:
    with screenshot(link, PICTURE, width=1200, height=700) as page:
        page.get_by_label("1s", exact=True).check()
        page.wait_for_timeout(TRADING_MS)
        for price in BIDS:
            page.get_by_role("textbox", name="Quantity").fill("0.02")
            page.get_by_role("textbox", name="Price").fill(price)
            page.keyboard.press("Enter")
            page.wait_for_timeout(1_000)


if __name__ == "__main__":
    command = [sys.executable, "-m", "gossipbook", "demo", "--web", "--no-witnesses"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
        try:
            links = (re.search(r"http://\S+", line) for line in demo.stdout)
            draw(next(filter(None, links))[0])
        finally:
            demo.terminate()
