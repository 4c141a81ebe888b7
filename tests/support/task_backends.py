"""A user's transport and store, which work only while their background tasks run."""

from contextlib import asynccontextmanager

import trio

import gossipbook as gb
from gossipbook.util.contexts import background_tasks


class TaskTransport:
    """An address of a ``MemoryNetwork`` that is cut off once its task has ended."""

    def __init__(self, network, address):
        self._network, self._address = network, address
        self._inner = network.transport(address)
        self.parse_address = self._inner.parse_address

    @asynccontextmanager
    async def open(self, genesis, keypair):
        async def carry():
            try:
                await trio.sleep_forever()
            finally:
                self._network.partition([self._address])

        async with self._inner.open(genesis, keypair) as endpoint, background_tasks() as nursery:
            nursery.start_soon(carry)
            yield endpoint


class TaskStore(gb.MemoryStore):
    """A store whose writes fail once its task has ended, or while ``is_full``."""

    is_full = False

    @asynccontextmanager
    async def open(self, genesis, peer_id):
        async with super().open(genesis, peer_id) as opened, background_tasks() as nursery:
            nursery.start_soon(trio.sleep_forever)
            commit = opened.write

            async def write(write):
                if self.is_full or not nursery.child_tasks:
                    raise gb.WriteRolledBack("nothing was written")
                await commit(write)

            opened.write = write
            yield opened


class QueueStore(gb.MemoryStore):
    """A store that hands each write to its task, and waits for ever once that has ended."""

    @asynccontextmanager
    async def open(self, genesis, peer_id):
        async with super().open(genesis, peer_id) as opened, background_tasks() as nursery:
            commit = opened.write

            async def work(write, done):
                await commit(write)
                done.set()

            async def write(write):
                done = trio.Event()
                nursery.start_soon(work, write, done)
                await done.wait()

            opened.write = write
            yield opened
