"""The asyncio API does not interfere with its host program's loop, executor or exit."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.programs import run_python
from support.scenario import GENESIS
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook import aio


def test_garbage_collecting_a_subscription_does_not_block_on_the_trio_thread() -> None:
    is_busy, was_dropped = threading.Event(), threading.Event()

    def keep_busy(_: gb.Peer) -> bool:
        is_busy.set()
        return was_dropped.wait(10)

    async def main() -> None:
        async with aio.open_peer(GENESIS, keypair(1)) as peer:
            updates = peer.subscribe("ONE")
            await anext(updates)
            busy = asyncio.create_task(peer.call(keep_busy))
            await asyncio.to_thread(is_busy.wait)
            del updates
            was_dropped.set()
            assert await busy, "the finalizer blocked the loop until trio's thread gave up"
            while await peer.call(lambda trio_peer: len(trio_peer._driver.updates)):
                await asyncio.sleep(0)

    asyncio.run(asyncio.wait_for(main(), 60))


def test_peer_opens_and_closes_without_the_default_asyncio_executor() -> None:
    async def main() -> aio.Peer:
        executor = ThreadPoolExecutor()
        executor.shutdown()
        asyncio.get_running_loop().set_default_executor(executor)
        async with aio.open_peer(GENESIS, keypair(1)) as peer:
            return peer

    assert "closed" in repr(asyncio.run(main()))


PROGRAM = """
import asyncio, atexit, faulthandler, sys
from contextlib import AsyncExitStack
import gossipbook as gb
from gossipbook import aio

faulthandler.dump_traceback_later(30, exit=True)
stack, loop = AsyncExitStack(), asyncio.new_event_loop()

async def open_peer(**options):
    global peer, updates
    genesis, keypair = gb.Genesis("tea", [gb.Market("TEA")]), gb.Keypair.generate()
    peer = await stack.enter_async_context(aio.open_peer(genesis, keypair, **options))
    updates = peer.subscribe("TEA")
    await anext(updates)
"""
ENDINGS = {
    "subscription is left": "loop.run_until_complete(open_peer(store='peer.db'))",
    "asyncio.run returns": "asyncio.run(open_peer(store='peer.db'))",
    "trio's thread refers to the program": """
class Store(gb.MemoryStore):
    def describe(self): ...
loop.run_until_complete(open_peer(store=Store()))
""",
    "atexit closes the peer": """
loop.run_until_complete(open_peer())
atexit.register(lambda: loop.run_until_complete(stack.aclose()))
""",
}

# At exit, the globals are one garbage cycle whose finalizers run in no defined order. The loop's
# finalizer closes the loop, so the client's finalizer needs a loop of its own.
FINALIZER = """
class Client:
    def __del__(self):
        own_loop = asyncio.new_event_loop()
        try:
            own_loop.run_until_complete(peer.root())
        except gb.PeerClosed as error:
            own_loop.run_until_complete(stack.aclose())
            print(error)
        own_loop.close()
client = Client()
loop.run_until_complete(open_peer())
"""


@pytest.mark.long
@pytest.mark.parametrize("ending", ENDINGS)
def test_process_with_an_open_peer_exits_quietly(ending: str, tmp_path: Path) -> None:
    done = run_python("-c", PROGRAM + ENDINGS[ending], cwd=tmp_path)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.long
@pytest.mark.parametrize("ending", ["", "loop.close()"], ids=["loop is open", "loop is closed"])
def test_finalizer_that_uses_the_peer_at_exit_raises_peer_closed(ending: str) -> None:
    done = run_python("-c", PROGRAM + FINALIZER + ending)
    assert (done.returncode, done.stderr) == (0, "")
    assert "the interpreter is exiting" in done.stdout
