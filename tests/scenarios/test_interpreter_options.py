"""Peers work under the strict options with which a user's test suite may run Python."""

import subprocess
import sys

import pytest

PROGRAM = """
import trio
import trio.testing

import gossipbook as gb

keys = {"ann": gb.Keypair.generate(), "bob": gb.Keypair.generate()}

async def main(witnesses):
    members = {name: key.peer_id for name, key in keys.items()}
    genesis = gb.Genesis("club", [gb.Market("TEA")], members=members, witnesses=witnesses)
    network = gb.MemoryNetwork()
    async with (
        gb.open_peer(genesis, keys["ann"], transport=network.transport("ann")) as ann,
        gb.open_peer(
            genesis, keys["bob"], transport=network.transport("bob"), bootstrap=["ann"]
        ) as bob,
    ):
        await ann.submit(gb.LimitOrder("TEA", "buy", price=50, quantity=1))
        await bob.submit(gb.LimitOrder("TEA", "sell", price=50, quantity=1))
        await trio.sleep(60)
        print(len(ann.trades("TEA")))

for witnesses in [], [key.peer_id for key in keys.values()]:
    trio.run(main, witnesses, clock=trio.testing.MockClock(autojump_threshold=0))
"""


@pytest.mark.long
def test_linked_peers_compare_no_bytes_with_other_types():
    command = [sys.executable, "-bb", "-c", PROGRAM]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.stdout.split() == ["1", "1"], done.stderr
