"""The limit on open files: a peer raises it, and names it when it is reached."""

import pytest
from support.programs import run_python
from support.scenario import GENESIS
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.util.descriptors import raise_file_limit

resource = pytest.importorskip("resource")
UNLIMITED = resource.RLIM_INFINITY

WITH_FEW_DESCRIPTORS = """
import os, resource, sys
from contextlib import suppress
import trio
import gossipbook as gb

async def start(folder):
    async with gb.start_market(folder, listen="127.0.0.1:0"):
        pass

async def main():
    await start("first")  # imports all that is needed
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
    held = []
    with suppress(OSError):
        while True:
            held.append(os.open(os.devnull, os.O_RDONLY))
    while True:
        try:
            return await start(f"ann{len(held)}")
        except gb.GossipbookError as error:
            print(error)
        os.close(held.pop())

trio.run(main)
"""


def limited(monkeypatch, soft, hard, *, ceiling=1 << 20):
    """Replace the system's limits, and return the list of their values."""
    limits = [(soft, hard)]

    def set_limit(_, pair):
        if pair[0] > ceiling:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(pair)

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    return limits


@pytest.mark.trio
@pytest.mark.parametrize(
    ("soft", "hard", "raised"),
    [(256, UNLIMITED, 10_240), (256, 1_000, 1_000), (50_000, 60_000, 50_000)],
)
async def test_opening_a_peer_raises_the_soft_limit(soft, hard, raised, monkeypatch):
    limits = limited(monkeypatch, soft, hard)
    async with gb.open_peer(GENESIS, keypair(1)):
        assert limits[-1] == (raised, hard)


def test_limit_is_raised_below_a_ceiling_that_the_system_does_not_report(monkeypatch):
    limits = limited(monkeypatch, 256, UNLIMITED, ceiling=3_000)
    assert raise_file_limit() == limits[-1][0] == 2_560


@pytest.mark.long
def test_start_names_the_limit_wherever_it_runs_out_of_descriptors(tmp_path):
    done = run_python("-c", WITH_FEW_DESCRIPTORS, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    errors = done.stdout.splitlines()
    assert len(errors) > 5 and all("ulimit -n" in error for error in errors), errors
