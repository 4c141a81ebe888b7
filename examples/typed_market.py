"""A market of equal peers, in which you type orders such as "buy 1.5 9.50", and "cancel".

    python examples/typed_market.py NAME ADDRESS [ADDRESS_OF_ANOTHER_PEER ...]

See docs/guides/equal_peers.md.
"""

import sys

import trio

import gossipbook as gb

TEA = gb.Market("TEA", tick_size="0.01", lot_size="0.1")


async def main(name: str, address: str, others: list[str]) -> None:
    async with gb.open_peer(
        gb.Genesis("exchange", [TEA]),
        f"{name}.key",
        store=f"{name}.db",
        name=name,
        transport=gb.TlsTransport(address),
        bootstrap=others,
    ) as peer:
        await peer.wait_until_caught_up()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(show_market, peer)
            nursery.start_soon(read_commands, peer)


async def show_market(peer: gb.Peer) -> None:
    shown = None
    while True:
        book, root = peer.book("TEA"), peer.root
        if (book, root) != shown:  # an expiry changes the book, but not the root
            shown = book, root
            print(f"\n{book}")
            # A late order can change past fills, so read them anew each time.
            for fill in peer.fills("TEA", last=10):
                print(f"my fill: {fill.side} {fill.quantity} at {fill.price}")
            print(f"root {root.hex()[:8]}", flush=True)
        await trio.sleep(0.2)


async def read_commands(peer: gb.Peer) -> None:
    # A thread waits for the keyboard, so that the peer keeps running meanwhile.
    while line := await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True):
        try:
            await run_command(peer, line)
        except gb.GossipbookError as error:
            print(error, flush=True)


async def run_command(peer: gb.Peer, line: str) -> None:
    match line.split():
        case ["buy" | "sell" as side, quantity, price]:
            order = gb.LimitOrder("TEA", side, price=price, quantity=quantity)
            await peer.submit(order, retry=True)
        case ["cancel"]:
            await peer.cancel_orders("TEA")
        case _:
            print("type buy QUANTITY PRICE, sell QUANTITY PRICE, or cancel", flush=True)


if __name__ == "__main__":
    try:
        trio.run(main, sys.argv[1], sys.argv[2], sys.argv[3:])
    except* KeyboardInterrupt:
        pass
    except* gb.GossipbookError as errors:  # such as a port that is in use
        sys.exit(str(errors.exceptions[0]))
