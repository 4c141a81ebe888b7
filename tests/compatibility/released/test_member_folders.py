"""The folders that a release's `start` and `join` left behind resume in this version.

``write_folders.py`` wrote them, and describes their trades. Unpacking makes the founder's folder a
copy; ``tests/compatibility/upgrade/`` resumes one that has stayed in place.
"""

import random
from pathlib import Path

import pytest
import trio
from campaigns.folders.machines import Machine, Process, without_sockets
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.released.members import Members, can_isolate
from compatibility.released.stores import HERE, named, read_json, unpack_tar
from compatibility.released.write import LONG, clock_from
from compatibility.released.write_folders import TERMS, witnesses_at
from support.repetition import release_except
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb

FOLDERS = sorted(HERE.glob("*/folders.tar.gz"))

SHORT_WAIT = """
from gossipbook.finality.signing import recovery_wait

recovery_wait.RECOVERY_WAIT_US = 1_000_000
"""
"""Every archive would otherwise cost a whole recovery wait, in real time."""


def each_release(archive: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("packed", sorted(HERE.glob(f"*/{archive}")), ids=named)


@pytest.fixture
def isolation() -> None:
    if not can_isolate():
        pytest.skip("the stored addresses need a network namespace, and so root and iproute2")


@virtual_time
@each_release("folders.tar.gz")
@pytest.mark.parametrize(
    ("name", "funds"), [("ann", (11, 5_900)), ("bob", (6, 6_200)), ("José", (11, 5_900))]
)
async def test_peer_opens_the_files_in_a_member_folder(
    packed: Path, name: str, funds: tuple[int, int], tmp_path: Path
) -> None:
    unpack_tar(packed, tmp_path)
    folder, clock = tmp_path / name, clock_from(LONG.timestamp())
    genesis, key = gb.Genesis.load(folder / "market.network"), gb.Keypair.load(folder / "me.key")
    async with gb.open_peer(genesis, key, store=folder / "me.db", clock=clock) as peer:
        assert peer.damage == () and peer.all_names[peer.peer_id] == name
        assert peer.available("HONEY") == funds
        assert [trade.price for trade in await peer.ledger("HONEY")] == [100, 100]
        assert peer.book("HONEY").best_ask == gb.PriceLevel(150, 2, 1)


@pytest.mark.long
@pytest.mark.usefixtures("isolation")
@pytest.mark.parametrize(
    "packed", release_except(FOLDERS, HERE / PREVIOUS_RELEASE / "folders.tar.gz"), ids=named
)
def test_same_commands_resume_the_market(packed: Path, tmp_path: Path) -> None:
    unpack_tar(packed, tmp_path)
    invitation = read_json(packed.with_name("folders.json"))["invitation"]
    keys = {file: file.read_bytes() for file in tmp_path.glob("*/me.key")}
    with Members(tmp_path, isolated=True) as members:
        ann = members.run("ann", "start", *TERMS, prelude=SHORT_WAIT)
        assert not ann.ask("status")["can_sign"], "a copy waits for a member to confirm its log"
        for name in ("bob", "José"):
            members.run(name, "join", invitation)
        assert ann.ask("rejoin")["recovering"]
        members.trade("ann", "José", final_count=3)

        assert "has restarted" in members.fail("dan", "join", invitation)
        members.run("dan", "join", ann.ask("invite")["invitation"])
        members.trade("dan", "ann", final_count=4)
        members.stop(*members.running)
        assert members.positions("dan") == {"ann": 1, "bob": -2, "José": 2, "dan": -1}
        assert members.positions("bob")["host"] == 1
    assert len(keys) == 4 and keys == {file: file.read_bytes() for file in keys}


@pytest.mark.long
@pytest.mark.release
@pytest.mark.usefixtures("isolation")
@each_release("handed_over.tar.gz")
def test_market_resumes_under_its_successor(packed: Path, tmp_path: Path) -> None:
    unpack_tar(packed, tmp_path)
    invitations = read_json(packed.with_name("handed_over.json"))
    with Members(tmp_path, isolated=True) as members:
        bob = members.run("bob", "join", invitations["bob"], prelude=SHORT_WAIT)
        assert not bob.ask("status")["can_sign"], "a copy waits for a member to confirm its log"
        members.run("ann", "start", *TERMS)
        members.run("cat", "join", invitations["cat"])
        assert bob.ask("rejoin")["recovering"]
        members.trade("cat", "ann", final_count=3)
        assert witnesses_at(bob) == {"bob"}
        members.stop(*members.running)
        assert members.positions("cat") == {"ann": -1, "bob": 1, "cat": 0}


@pytest.mark.long
@virtual_time
@each_release("autopilot.tar.gz")
async def test_volunteers_resume_after_two_handovers(packed: Path, tmp_path: Path) -> None:
    """Unpacking copies the folders, so Cat accepts to go on without the absent members."""
    unpack_tar(packed, tmp_path)
    network, clock = gb.MemoryNetwork(seed=1), clock_from(LONG.timestamp())
    machines = {
        name: Machine(name, tmp_path / name, f"127.0.0.1:{port}")
        for port, name in enumerate(["ann", "bob", "cat", "dan"], 1)
    }

    async def resume(name: str) -> gb.Peer:
        running = [machine.address for machine in machines.values() if machine.is_running]
        options = {"bootstrap": running, "clock": clock, "autopilot": name != "dan"}
        options["accept_loss"] = name == "cat"
        process = Process(machines[name], network)
        await nursery.start(process.run, gb.open_folder(tmp_path / name, **options))
        assert process.peer.damage == ()
        return process.peer

    with without_sockets(random.Random(1)), trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            cat, dan = await resume("cat"), await resume("dan")
            assert cat.membership.witnesses == (cat.peer_id,)
            filled, unfilled = cat.running.finality.checkpoints, dan.running.finality.checkpoints
            assert filled.has_skipped(1) and filled.open_gap is None and unfilled.open_gap
            await cat.wait_until_caught_up()
            ann, bob = await resume("ann"), await resume("bob")
            await until(lambda: len(ann.membership.witnesses) == 3, "the seats fill")
            await machines["cat"].process.stop()
            for peer, side in (dan, "sell"), (ann, "buy"):
                await peer.place(gb.LimitOrder("HONEY", side, price=100, quantity=1))
            await trio.sleep(1)
            for peer in ann, bob, dan:
                assert len(await peer.ledger("HONEY")) == 4
                assert peer.available("HONEY") == (10, 6_000)
            assert unfilled.open_gap is None
            nursery.cancel_scope.cancel()
