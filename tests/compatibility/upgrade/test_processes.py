"""Processes of a release are upgraded over TLS on loopback, while trading continues."""

from itertools import pairwise, product
from pathlib import Path

import pytest
import trio
from campaigns.e2e.club import LEDGER_PAGE, Club, open_club
from campaigns.e2e.incidents import approve
from campaigns.e2e.machines import TODAY, Machine, source_of
from compatibility.released.members import Members
from compatibility.upgrade.mixed_network import RELEASE_0_5, RELEASE_0_14
from support.trio_peers import until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.overlay.capabilities import TOO_OLD
from gossipbook.storage.offline_peer import read_store

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def previous(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source folder of the previous release."""
    return source_of(RELEASE_0_14, tmp_path_factory.mktemp("source") / RELEASE_0_14)


@pytest.fixture(scope="module")
def refused(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source folder of the newest release that is refused, whose networks are at level 1."""
    return source_of(RELEASE_0_5, tmp_path_factory.mktemp("source") / RELEASE_0_5)


@real_time
async def test_rolling_upgrade_from_0_14_keeps_trading_and_the_whole_ledger(
    previous: Path, tmp_path: Path
) -> None:
    """Trades are final and pruned before, and each upgraded witness is needed for a quorum. The
    first then returns to 0.14.
    """
    async with open_club(tmp_path, previous, orders_per_s=4.0, checkpoint_every=32) as club:
        first = club.machines[0]
        assert (await first.command("--version")).endswith(" 0.14.0")
        await until_more_trades(club, first)
        await until(lambda: any(first.disk.glob("*.ledger")), "a checkpoint", within_s=60)
        await first.stop()
        for machine, following in pairwise([*club.machines, None]):
            machine.software = TODAY
            await club.start(machine)
            await club.until_healthy()
            if following is not None:
                await following.stop()
            await until_more_trades(club, machine)
        assert (await first.command("--version")).endswith(f" {gb.__version__}")
        await first.stop()
        first.software = previous
        await club.start(first)
        await club.until_healthy()
        await approve(club, "demote alice", about=first)
        await until_more_trades(club, first)
        for machine, symbol in product(club.machines, club.symbols):
            assert (await machine.ask(f"ledger 1 in {symbol}"))["first"] == 0
        await club.finish()
    check_no_bans(tmp_path)
    check_stores_at_level_2(club)


@real_time
async def test_witnesses_with_shifted_clocks_finalize_beside_one_of_0_14(
    previous: Path, tmp_path: Path
) -> None:
    """Two of the four running witnesses are 6 s fast, so their medians are 5 s from the others'.
    The quorum needs all four, and the one of 0.14 keeps its own median, which is the later one.
    """
    async with open_club(tmp_path, orders_per_s=2.0) as club:
        await club.until_healthy()
        *_, fast, old, absent = club.machines
        for machine in absent, old, fast:
            await machine.stop()
        club.stop_trading(absent)
        old.software = previous
        for machine in fast, old:
            machine.set_clock(6.0)
            await club.start(machine)
        assert (await old.command("--version")).endswith(" 0.14.0")
        for machine in club.running:
            await until_more_trades(club, machine)
        links = (await old.ask("peers"))["peers"]
        assert sorted(round(link["clock_offset_s"]) for link in links) == [-6, -6, 0]
        await club.finish()
    check_no_bans(tmp_path)


def test_each_version_admits_a_guest_of_the_other_and_resumes_its_folders(
    previous: Path, refused: Path, level: int, tmp_path: Path
) -> None:
    """Ann changes her version while no member is online, so only her folder vouches for her log."""
    with Members(tmp_path) as members:
        if level == 1:
            found_at_level_1(members, refused)
        first = members.host("ann", "--listen", "127.0.0.1:0", software=previous)
        listen = "--listen", first.partition("/")[0]
        members.run("bob", "join", first, software=TODAY)
        members.trade("ann", "bob", final_count=1)
        members.stop("ann", "bob")

        second = members.host("ann", *listen, software=TODAY)
        members.run("José", "join", second, software=previous)
        members.trade("ann", "José", final_count=2)
        members.stop("ann", "José")

        members.host("ann", *listen, software=previous)
        members.run("bob", "join", first, software=previous)
        members.run("José", "join", second, software=TODAY)
        members.trade("José", "bob", final_count=3)
        for name in members.running:
            assert members.positions(name) == {"ann": -2, "bob": 2, "José": 0}
            assert members.running[name].ask("status")["upgrade"]["level"] == level
    check_no_bans(tmp_path)


def test_guest_of_0_5_is_told_to_upgrade_and_is_not_admitted(refused: Path, tmp_path: Path) -> None:
    with Members(tmp_path) as members:
        found_at_level_1(members, refused)
        invitation = members.host("ann", "--listen", "127.0.0.1:0", software=TODAY)
        assert "upgrade gossipbook" in members.fail("bob", "join", invitation, software=refused)
        assert len(members.running["ann"].ask("members")["members"]) == 1
        members.run("bob", "join", invitation, software=TODAY)
        members.trade("ann", "bob", final_count=1)


def test_guest_of_an_inviter_on_0_5_gets_the_remedy(refused: Path, tmp_path: Path) -> None:
    """The join exchange does not show an inviter's release, so it is the link that is refused."""
    with Members(tmp_path) as members:
        invitation = members.host("ann", "--listen", "127.0.0.1:0", software=refused)
        bob = members.run("bob", "join", invitation, software=TODAY)
        members.until(bob, lambda _: TOO_OLD in bob.logged())
        members.stop("ann")
        members.host("ann", "--listen", invitation.partition("/")[0], software=TODAY)
        members.trade("ann", "bob", final_count=1)


@real_time
async def test_network_of_0_5_refuses_its_last_old_peer_and_raises_the_level_with_0_14(
    previous: Path, refused: Path, tmp_path: Path
) -> None:
    """Four of the five witnesses are upgraded at once, two of them to each later release."""
    async with open_club(tmp_path, refused, orders_per_s=2.0) as club:
        await until_traded(club, "TEA")
        *quorum, last = club.machines
        for machine, software in zip(quorum, [TODAY, previous] * 2, strict=True):
            await machine.stop()
            machine.software = software
        for machine in quorum:
            await club.start(machine)
        await until(
            lambda: any(TOO_OLD in log.read_text() for log in tmp_path.glob("*.log")),
            "the refusal is logged",
            within_s=60,
        )
        await last.stop()
        last.software = TODAY
        await club.start(last)
        await raise_level(club)
        await until_more_trades(club, last)
        await club.finish()
    check_no_bans(tmp_path)


def found_at_level_1(members: Members, software: Path) -> None:
    """Leave Ann's folder with one seal of release 0.5."""
    members.host("ann", "--listen", "127.0.0.1:0", software=software)
    members.running["ann"].ask("sell 1 100 ioc")
    members.running["ann"].ask("wait closed 1")
    members.running["ann"].ask("wait seconds 1")
    members.stop("ann")


async def raise_level(club: Club) -> None:
    """Approve level 2 at four of the five witnesses. Three are too few."""

    async def levels() -> set[int]:
        return {(await machine.ask("status"))["upgrade"]["level"] for machine in club.machines}

    await club.until_healthy()
    async with trio.open_nursery() as nursery:
        for machine in club.machines[:3]:
            nursery.start_soon(machine.ask, "upgrade 2")
    await until_more_trades(club, club.machines[0])
    assert await levels() == {1}
    await club.machines[3].ask("upgrade 2")
    with trio.fail_after(90):
        while await levels() != {2}:
            await trio.sleep(0.25)


def check_stores_at_level_2(club: Club) -> None:
    """Check that each store has the level, the demotion, and the same positions."""
    peers = [read_store(machine.store) for machine in club.machines]
    keys = [peer.peer_id for peer in peers]
    for peer in peers:
        assert peer.protocol_level == 2
        assert set(peer.membership.witnesses) == set(keys[1:])
    for symbol in club.symbols:
        first, *others = [[peer.position(symbol, key) for key in keys] for peer in peers]
        assert all(positions == first for positions in others)
        assert sum(position.bought for position in first) > 0
        assert sum(position.quantity for position in first) == 0


def check_no_bans(folder: Path) -> None:
    for log in folder.glob("*.log"):
        assert "broke a rule" not in log.read_text(), log


async def until_more_trades(club: Club, machine: Machine) -> None:
    """Wait until a peer has caught up, and its ledger has grown since."""

    async def count() -> int:
        pages = [await machine.ask(f"ledger {LEDGER_PAGE} in {symbol}") for symbol in club.symbols]
        return sum(len(page["trades"]) for page in pages)

    await club.until_healthy()
    before = await count()
    with trio.fail_after(60):
        while await count() == before:
            await trio.sleep(0.25)


async def until_traded(club: Club, symbol: str) -> None:
    await until(lambda: symbol in club.history.final_ids, f"a final trade in {symbol}", within_s=60)
