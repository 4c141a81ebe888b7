"""A mass failure over real TCP: nine in ten peers are on a host that suddenly drops every packet.

The peers join one by one, and every tenth is a survivor: a process in a network namespace of its
own. With ``-s``, the test prints how long the survivors take to receive an order. This file is also
the program of those processes.
"""

import json
import subprocess
import sys
import time
from contextlib import AsyncExitStack
from random import Random

import pytest
import trio

import gossipbook as gb

GENESIS = gb.Genesis("mass failure", [gb.Market("TEA")])
PEERS, SURVIVORS = 100, 10
FIRST_PORT = 7000
START_S = 8
"""The time for the processes to start, before the first peer opens."""
JOIN_GAP_S = 0.15
WARM_S = 8
LINK_LIMIT_S = 90
RECOVERY_LIMIT_S = 60
"""Counts from the failure. On a busy machine, the majority alone needs over a minute to start."""

BLACK_HOLE = """
table inet silence {
    chain arriving { type filter hook input priority filter; policy drop; }
    chain leaving { type filter hook output priority filter; policy drop; }
}
"""


@pytest.mark.long
@pytest.mark.release
def test_survivors_find_each_other_when_most_hosts_drop_every_packet():
    from campaigns.e2e.namespaces import Internet, why_unavailable

    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet() as internet:
        doomed, hosts = internet.server(), [internet.server() for _ in range(SURVIVORS)]
        places = [doomed] * PEERS
        places[5 :: PEERS // SURVIVORS] = hosts
        addresses = [f"{host.public_ip}:{FIRST_PORT + at}" for at, host in enumerate(places)]
        processes, begin_s = [], time.time() + START_S
        for host in [doomed, *hosts]:
            own = [address for address in addresses if address.startswith(f"{host.public_ip}:")]
            arguments = json.dumps([own, addresses, begin_s])
            command = [*host.prefix, sys.executable, __file__, arguments]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
            processes.append(internet.enter_context(subprocess.Popen(command, **pipes)))
            internet.callback(processes[-1].kill)
        for process in processes:
            assert process.stdout.readline() == b"linked\n"
        time.sleep(WARM_S)
        majority, author, *readers = processes
        doomed.run("nft --file -", stdin=BLACK_HOLE)
        failed_s = time.time()
        author.stdin.write(b"submit\n")
        for reader in readers:
            reader.stdin.write(b"wait\n")
        majority.kill()  # its resets are dropped too
        delays_s = sorted(float(process.stdout.readline()) - failed_s for process in processes[1:])
    print("the survivors had the order after", *(f"{delay_s:.1f}" for delay_s in delays_s), "s")
    assert len(delays_s) == SURVIVORS


async def run_peers(own, addresses, begin_s):
    """Run peers at these addresses, and print when the first of them has an order."""
    async with AsyncExitStack() as stack:
        for address in own:
            earlier = addresses[: addresses.index(address)]
            await trio.sleep(max(0, begin_s + len(earlier) * JOIN_GAP_S - time.time()))
            bootstrap = Random(address).sample(earlier, min(3, len(earlier)))
            keypair = gb.Keypair.generate()
            transport = gb.TlsTransport(address)
            opening = gb.open_peer(GENESIS, keypair, transport=transport, bootstrap=bootstrap)
            peer = await stack.enter_async_context(opening)
        with trio.fail_after(LINK_LIMIT_S):
            while len(peer.peers()) < 2:
                await trio.sleep(0.1)
        print("linked", flush=True)
        await trio.lowlevel.wait_readable(sys.stdin)
        with trio.fail_after(RECOVERY_LIMIT_S):
            if sys.stdin.readline() == "submit\n":
                await peer.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
            while not peer.book("TEA").bids:
                await trio.sleep(0.05)
        print(time.time(), flush=True)
        await trio.sleep(RECOVERY_LIMIT_S)  # the others may need this peer


if __name__ == "__main__":
    trio.run(run_peers, *json.loads(sys.argv[1]))
