"""The option reaches the peer from the command line and from asyncio, and a folder keeps it."""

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


def test_start_founds_a_majority_market_whose_folder_keeps_the_option_until_it_is_ended(tmp_path):
    first = start(tmp_path, "--autopilot")
    assert re.search(r"gossipbook join \S+ --as NAME --autopilot\n", first.stdout)
    assert "1, of which none may fail now; this peer runs the autopilot" in first.stdout
    assert "the market now needs this peer" in first.stderr
    assert gb.Genesis.load(tmp_path / "ann/market.network").quorum == "majority"
    assert "this peer runs the autopilot" in start(tmp_path).stdout
    second = start(tmp_path, "--no-autopilot")
    assert second.returncode == 0 and "autopilot" not in second.stdout
    rule = "\n         Beside a server, only machines that stay on should volunteer.\n"
    assert rule in first.stdout and rule not in second.stdout
    assert not (tmp_path / "ann/autopilot").exists()


@pytest.mark.release
def test_refusal_leaves_a_hosts_folder_as_it_was(tmp_path):
    start(tmp_path)
    refused = start(tmp_path, "--autopilot")
    assert refused.returncode == 2 and "Byzantine quorum" in refused.stderr
    assert "can sign       yes" in start(tmp_path).stdout


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_founder_hands_over_under_asyncio(tmp_path, is_cancelled):
    options = {"listen": "127.0.0.1:0", "autopilot": True}

    async def found(stack, guests):
        async with aio.start_market(tmp_path / "ann", **options) as ann:
            joining = aio.join_market(await ann.invite(), tmp_path / "bob", **options)
            guests.append(await stack.enter_async_context(joining))
            if is_cancelled:
                asyncio.current_task().cancel()
                await asyncio.Event().wait()

    async def main():
        async with asyncio.timeout(120), AsyncExitStack() as stack:
            guests = []
            founder = asyncio.create_task(found(stack, guests))
            await asyncio.wait([founder])
            assert founder.cancelled() == is_cancelled
            (bob,) = guests
            return await bob.place(gb.LimitOrder("DEMO", "buy", price=5, quantity=1))

    assert asyncio.run(main()).order.final


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_founder_hands_over_after_blocking_its_loop_until_its_link_has_closed(
    tmp_path, is_cancelled
):
    """Only real sockets deliver the close in the instant in which the founder resumes. The
    cancelled founder has the only open port, so it must keep accepting connections.
    """
    options = {"listen": "127.0.0.1:0", "autopilot": True}
    guest_options = {**options, "listen": False} if is_cancelled else options
    order = gb.LimitOrder("DEMO", "buy", price=5, quantity=1)

    async def found(run, stack):
        with trio.CancelScope() as scope:
            async with gb.start_market(tmp_path / "ann", **options) as ann:
                joining = aio.join_market(ann.invite(), tmp_path / "bob", **guest_options)
                bob = await trio.to_thread.run_sync(run, stack.enter_async_context(joining))
                await trio.to_thread.run_sync(run, bob.place(order))
                while run(bob.peers()):
                    time.sleep(0.1)
                if is_cancelled:
                    scope.cancel()
                    await trio.lowlevel.checkpoint()
        return bob

    async def main():
        loop = asyncio.get_running_loop()

        def run(call):
            return asyncio.run_coroutine_threadsafe(call, loop).result()

        async with asyncio.timeout(120), AsyncExitStack() as stack:
            bob = await asyncio.to_thread(trio.run, found, run, stack)
            return await bob.place(order)

    assert asyncio.run(main()).order.final
