"""A forked child opens asyncio peers of its own, and leaves those of its parent alone."""

import os
from pathlib import Path

import pytest
from support.programs import run_python

pytestmark = pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")

PROGRAM = """
import asyncio, gc, logging, os, signal, sys, threading, warnings
from contextlib import AsyncExitStack
os.register_at_fork(after_in_child=lambda: signal.alarm(30))  # ahead of hooks that could hang
import gossipbook as gb
from gossipbook import aio

signal.alarm(90)
logging.disable(logging.WARNING)  # that no other peer has the orders
warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
GENESIS = gb.Genesis("tea", [gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
stack, loop = AsyncExitStack(), asyncio.new_event_loop()

def opening(store):
    transport = gb.TlsTransport("127.0.0.1:0")
    return aio.open_peer(GENESIS, gb.Keypair.generate(), store=store, transport=transport)

async def open_peers():
    async with aio.open_peer(GENESIS, gb.Keypair.generate()) as closed:
        await closed.submit(ORDER)
    peer = await stack.enter_async_context(opening("parent.db"))
    await stack.enter_async_context(peer.subscribe())
    await peer.submit(ORDER)
    return closed, peer

async def job(store):
    async with opening(store) as own:
        await own.submit(ORDER)
        if store == "leaves.db":
            await stack.aclose()
        gc.collect()
        await own.submit(ORDER)
        print("own:", await own.entry_count(), "closed:", await closed.entry_count())
        try:
            await peer.submit(ORDER)
        except gb.UsageError as error:
            print("refused:", f"opened by process {os.getppid()}" in str(error))
    print("trio threads:", sum("portal" in thread.name for thread in threading.enumerate()))

closed, peer = loop.run_until_complete(open_peers())
for store in ("keeps.db", "leaves.db"):
    if os.fork() == 0:
        asyncio.run(job(store))
        sys.exit()
    print("status:", os.wait()[1], flush=True)
loop = asyncio.new_event_loop()  # a child that exits closes the old one, whose selector is shared
loop.run_until_complete(peer.submit(ORDER))
print("parent:", loop.run_until_complete(peer.entry_count()))
loop.run_until_complete(stack.aclose())
"""


@pytest.mark.long
def test_forked_child_opens_its_own_peer_and_cannot_use_its_parents(tmp_path: Path) -> None:
    done = run_python("-c", PROGRAM, cwd=tmp_path)
    child = ["own: 2 closed: 1", "refused: True", "trio threads: 0", "status: 0"]
    assert done.stdout.splitlines() == [*child, *child, "parent: 2"], done.stderr
    assert (done.returncode, done.stderr) == (0, "")
