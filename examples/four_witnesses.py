"""Final trades without a host: four witnesses and any newcomers, each in its own process.

    python examples/four_witnesses.py setup
    python examples/four_witnesses.py ann    # likewise bob, cat and dan, and later eve

Each places random orders until the file market/pause exists. Kill any of them, and repeat its
command. See "Four witnesses in Python" in docs/guides/witnesses.md.
"""

import random
import sys
from contextlib import suppress
from pathlib import Path

import trio

import gossipbook as gb

FOLDER = Path("market")
WITNESSES = ("ann", "bob", "cat", "dan")  # any three of them make trades final
SYMBOLS = ("TEA", "JAM")


def set_up() -> None:
    FOLDER.mkdir()
    keys = [gb.Keypair.load_or_create(FOLDER / f"{name}.key").peer_id for name in WITNESSES]
    markets = [gb.Market(symbol) for symbol in SYMBOLS]
    gb.Genesis("equals", markets, witnesses=keys).save(FOLDER / "equals.network")


async def run_peer(name: str) -> None:
    async with gb.open_peer(
        gb.Genesis.load(FOLDER / "equals.network"),
        gb.Keypair.load_or_create(FOLDER / f"{name}.key"),
        store=FOLDER / f"{name}.db",
        transport=gb.TlsTransport("127.0.0.1:0"),  # any free port
        alone=False,  # sign nothing until another peer has confirmed this key's log
    ) as peer:
        exchange_addresses(peer, name)
        await trade(peer)


def exchange_addresses(peer: gb.Peer, name: str) -> None:
    (FOLDER / f"{name}.address").write_text(str(peer.address))
    for file in FOLDER.glob("*.address"):
        if file.stem != name and (address := file.read_text()):
            peer.join(address)


async def trade(peer: gb.Peer) -> None:
    shown = None
    while True:
        if not (FOLDER / "pause").exists():
            await peer.place(random_order(), retry=True)
        if peer.root != shown:
            shown = peer.root
            print(f"root {shown.hex()[:16]}", flush=True)
        await trio.sleep(0.2)


def random_order() -> gb.LimitOrder:
    side: gb.Side = random.choice(["buy", "sell"])
    price, quantity = random.randint(45, 55), random.randint(1, 9)
    return gb.LimitOrder(random.choice(SYMBOLS), side, price=price, quantity=quantity)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    elif sys.argv[1] == "setup":
        set_up()
    else:
        with suppress(KeyboardInterrupt):
            trio.run(run_peer, sys.argv[1])
