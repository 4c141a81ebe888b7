"""The option reaches the peer from the command line and from asyncio, and no folder keeps it."""

import asyncio
import re
import subprocess
import sys
import time
from contextlib import AsyncExitStack

import pytest
import trio

import gossipbook as gb
from gossipbook import aio

pytestmark = pytest.mark.long


def start(folder, *options):
    words = [sys.executable, "-m", "gossipbook", "start", "--as", "ann", "--listen", "127.0.0.1:0"]
    pipes = {"input": "status\n", "capture_output": True, "text": True}
    return subprocess.run([*words, *options], cwd=folder, timeout=120, check=False, **pipes)


def test_start_founds_a_majority_market_whose_folder_forgets_the_option(tmp_path):
    first = start(tmp_path, "--autopilot")
    assert re.search(r"gossipbook join \S+ --as NAME --autopilot\n", first.stdout)
    assert "1, of which none may fail now; this peer runs the autopilot" in first.stdout
    assert "the market now needs this peer" in first.stderr
    assert gb.Genesis.load(tmp_path / "ann/market.network").quorum == "majority"
    second = start(tmp_path)
    assert second.returncode == 0 and "autopilot" not in second.stdout + second.stderr


def test_refusal_leaves_a_hosts_folder_as_it_was(tmp_path):
    start(tmp_path)
    refused = start(tmp_path, "--autopilot")
    assert refused.returncode == 2 and "Byzantine quorum" in refused.stderr
    assert "can sign       yes" in start(tmp_path).stdout


def test_founder_hands_over_under_asyncio(tmp_path):
    options = {"listen": "127.0.0.1:0", "autopilot": True}

    async def main():
        async with asyncio.timeout(120), AsyncExitStack() as stack:
            async with aio.start_market(tmp_path / "ann", **options) as ann:
                joining = aio.join_market(await ann.invite(), tmp_path / "bob", **options)
                bob = await stack.enter_async_context(joining)
            return await bob.place(gb.LimitOrder("DEMO", "buy", price=5, quantity=1))

    assert asyncio.run(main()).order.final


def test_founder_hands_over_after_blocking_its_loop_until_its_link_has_closed(tmp_path):
    """Only real sockets deliver the close in the instant in which the founder resumes."""
    options = {"listen": "127.0.0.1:0", "autopilot": True}
    order = gb.LimitOrder("DEMO", "buy", price=5, quantity=1)

    async def found(run, stack):
        async with gb.start_market(tmp_path / "ann", **options) as ann:
            joining = aio.join_market(ann.invite(), tmp_path / "bob", **options)
            bob = await trio.to_thread.run_sync(run, stack.enter_async_context(joining))
            await trio.to_thread.run_sync(run, bob.place(order))
            while run(bob.peers()):
                time.sleep(0.1)
        return bob

    async def main():
        loop = asyncio.get_running_loop()

        def run(call):
            return asyncio.run_coroutine_threadsafe(call, loop).result()

        async with asyncio.timeout(120), AsyncExitStack() as stack:
            bob = await asyncio.to_thread(trio.run, found, run, stack)
            return await bob.place(order)

    assert asyncio.run(main()).order.final
