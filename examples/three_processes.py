"""A market of three processes, each with a peer, a store on disk and TLS links to the others.

    python examples/three_processes.py

Alice's process starts this program twice more, for Bob and Carol. They read the network file,
bootstrap from the first process, and discover each other through it. Each places a few orders,
waits until the results are final, and matches all orders locally. At the end, all three print the
same Merkle root. Alice is the witness (validator), and so stays until the others have exited.

The same program works on three machines: listen on a reachable address, such as "0.0.0.0:7000", and
give the others your address and the network file.
"""

import random
import sys
from decimal import Decimal
from tempfile import TemporaryDirectory

import trio

import gossipbook as gb

TEA = gb.Market("TEA", tick_size="0.05")
OTHERS = ("bob", "carol")
ORDERS = 10  # by each of the three
SIDES: tuple[gb.Side, ...] = ("buy", "sell")


async def run_peer(name: str, folder: str, contacts: list[str]) -> None:
    """Run one peer, which trades and then waits until the orders of all three are final."""
    keypair = gb.Keypair.load_or_create(f"{folder}/{name}.key")
    if not contacts:
        gb.Genesis("three", [TEA], witnesses=[keypair.peer_id]).save(f"{folder}/three.network")
    opening = gb.open_peer(
        gb.Genesis.load(f"{folder}/three.network"),
        keypair,
        transport=gb.TlsTransport("127.0.0.1:0"),  # any free port
        bootstrap=contacts,
        store=f"{folder}/{name}.db",
    )
    async with opening as peer, trio.open_nursery() as nursery:
        if not contacts:
            assert peer.address is not None  # because it listens
            for other in OTHERS:
                nursery.start_soon(start_process, other, folder, peer.address)
        with trio.fail_after(60):
            await peer.wait_until_caught_up()
            await trade(peer, random.Random(name))
            while len(peer.commands("TEA", final=True)) < ORDERS * (1 + len(OTHERS)):
                await trio.sleep(0.01)
        book, trades = peer.book("TEA"), len(peer.trades("TEA"))
        print(f"{name:<5} sees {trades} trades, {len(book.orders)} orders, {book.root.hex()[:16]}")


async def start_process(name: str, folder: str, address: str) -> None:
    await trio.run_process([sys.executable, __file__, name, folder, address])


async def trade(peer: gb.Peer, rng: random.Random) -> None:
    for _ in range(ORDERS):
        side = rng.choice(SIDES)
        price = Decimal("9.50") + rng.randint(-5, 5) * Decimal("0.05")
        order = gb.LimitOrder("TEA", side, price=price, quantity=rng.randint(1, 9))
        await peer.place(order, retry=True)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        own_name, folder, address = sys.argv[1:]
        trio.run(run_peer, own_name, folder, [address])
    else:
        with TemporaryDirectory() as folder:
            trio.run(run_peer, "alice", folder, [])
