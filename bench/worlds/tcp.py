"""The simulator's TCP links beside Linux: the same orders and faults, in both.

Each run plays several copies of one small network. The real peers (``_tcp_peers.py``) use TLS, in a
new network namespace that has no route out. The simulator plays more copies, since they are cheap.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import gossipbook as gb
from bench.worlds import Measures, Unsupported, percentile
from bench.worlds._tcp_plan import DRAIN_S, ORDER, WARM_S, Outcome, genesis_of, orders_of

SETTINGS: dict[str, Any] = {
    "case": "",
    "peers": 2,
    "witnesses": 0,
    "copies": 40,  # of the network, at once
    "authors": 1,  # the last N peers
    "orders_per_s": 1.0,  # in each copy
    "seconds": 40.0,
    "round_trip_ms": 50,
    "loss": 0.0,  # the share of packets that are dropped in each direction
    "outage_s": 0.0,  # all packets are dropped for this long, from the middle of the run
}

SIMULATED_PER_REAL = 3
UNSHARE = "unshare", "--map-root-user", "--net"


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the delays and the closed links. Linux's measures have the prefix ``real_``."""
    if reason := why_unavailable():
        raise Unsupported(reason)
    plan = {name: settings[name] for name in SETTINGS}
    copy_count = SIMULATED_PER_REAL * plan["copies"]
    simulated = [_simulate(plan, seed * copy_count + copy) for copy in range(copy_count)]
    real = _measures(_play_in_namespace(plan, seed))
    return _measures(simulated) | {f"real_{name}": value for name, value in real.items()}


def why_unavailable() -> str | None:
    """Return why this machine cannot run the comparison, with the remedy; None if it can."""
    if sys.platform != "linux":
        return "this scenario needs network namespaces; run it on Linux"
    environment = _environment()
    if not all(shutil.which(name, path=environment["PATH"]) for name in ("ip", "unshare")):
        return "this scenario needs ip and unshare; on Debian, run apt-get install iproute2"
    probe = [*UNSHARE, "ip", "tuntap", "add", "probe", "mode", "tun"]
    result = subprocess.run(probe, env=environment, capture_output=True)
    if result.returncode:
        cause = result.stderr.decode(errors="replace").strip()
        return f"this scenario needs a namespace with a TUN device ({cause}); run it as root"
    return None


def _measures(outcomes: list[Outcome]) -> Measures:
    delays_ms = [1_000 * delay_s for outcome in outcomes for delay_s in outcome.delays_s]
    measures: Measures = {f"p{rank}_ms": percentile(delays_ms, rank) for rank in (50, 95, 99)}
    closed = [outcome for outcome in outcomes if outcome.has_closed]
    return measures | {"closed_share": len(closed) / len(outcomes)}


def _simulate(plan: dict[str, Any], seed: int) -> Outcome:
    one_way_s = plan["round_trip_ms"] / 2_000

    def link(loss: float) -> gb.Link:
        return gb.Link((one_way_s, one_way_s), loss=loss, tcp=True)

    keys = [gb.Keypair.from_seed(f"{seed} {at}".encode().ljust(32)) for at in range(plan["peers"])]
    cluster = gb.sim.Cluster(
        genesis_of(plan, keys),
        peers=plan["peers"],
        keypairs=keys,
        seed=seed,
        link=link(0),
        track_arrivals=True,
    )
    cluster.run_for(WARM_S)
    lost_before = _links_lost(cluster)
    cluster.set_link(link(plan["loss"]))
    if plan["outage_s"]:
        cluster.call_at(plan["seconds"] / 2, lambda: cluster.set_link(link(1)))
        ends_s = plan["seconds"] / 2 + plan["outage_s"]
        cluster.call_at(ends_s, lambda: cluster.set_link(link(plan["loss"])))
    submits = []
    for gap_s, author in orders_of(plan, Random(seed)):
        cluster.run_for(gap_s)
        submits.append(cluster.submit_nowait(author, [ORDER]))
    cluster.run_for(DRAIN_S)
    delays_s = []
    for submit in submits:
        arrivals = cluster.arrivals(submit.receipts[0]) if submit.receipts else ()
        is_complete = len(arrivals) == plan["peers"]
        delays_s.append(arrivals[-1].at_s - arrivals[0].at_s if is_complete else float("inf"))
    return Outcome(delays_s, has_closed=_links_lost(cluster) > lost_before)


def _links_lost(cluster: gb.sim.Cluster) -> int:
    return sum(peer.running.statistics.links_lost for peer in cluster.peers)


def _play_in_namespace(plan: dict[str, Any], seed: int) -> list[Outcome]:
    request = {"plan": plan, "seed": seed, "outside": os.readlink("/proc/self/ns/net")}
    output = subprocess.check_output(
        [*UNSHARE, sys.executable, "-m", "bench.worlds._tcp_peers", json.dumps(request)],
        cwd=Path(__file__).resolve().parents[2],
        env=_environment(),
        stdin=subprocess.DEVNULL,
    )
    return [Outcome(*outcome) for outcome in json.loads(output)]


def _environment() -> dict[str, str]:
    return {**os.environ, "PATH": os.environ.get("PATH", "") + ":/usr/sbin:/sbin"}
