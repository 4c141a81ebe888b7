"""What a folder keeps across starts: the choice of the autopilot, and the user's .gitignore."""

import asyncio
import socket
from pathlib import Path

import pytest
from support.virtual_time import real_time
from unit.peer.folder.markets import HERE, start

import gossipbook as gb
from gossipbook import aio
from gossipbook.peer.final.inspection import runs_autopilot
from gossipbook.peer.folder.member_folder import MemberFolder


@pytest.fixture(autouse=True)
def in_scratch_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


async def volunteers(opening):
    async with opening as peer:
        return runs_autopilot(peer)


@pytest.mark.long
@real_time
async def test_folder_keeps_the_last_choice_of_the_autopilot():
    assert await volunteers(start(autopilot=True))
    assert await volunteers(start())
    assert await volunteers(gb.open_folder("ann", autopilot=None))
    assert not await volunteers(gb.open_folder("ann", autopilot=False))
    assert not await volunteers(start())


@pytest.mark.long
@real_time
async def test_guest_keeps_its_own_choice_of_the_autopilot():
    async with start(autopilot=True) as ann:
        invitation = ann.invite()
        for options, expected in ({}, False), ({"autopilot": True}, True), ({}, True):
            joining = gb.join_market(invitation, "bob", listen=False, **options)
            assert await volunteers(joining) == expected


@pytest.mark.long
def test_folder_keeps_the_autopilot_under_asyncio():
    async def main():
        for options in {"autopilot": True}, {}:
            async with aio.start_market("ann", listen=HERE, **options):
                assert Path("ann/autopilot").exists()

    asyncio.run(main())


@pytest.mark.long
@real_time
async def test_autopilot_of_a_start_that_failed_is_kept():
    with socket.create_server(("127.0.0.1", 0)) as other, pytest.raises(gb.UsageError):
        in_use = f"127.0.0.1:{other.getsockname()[1]}"
        await volunteers(gb.start_market("ann", listen=in_use, autopilot=True))
    assert await volunteers(start())


@pytest.mark.long
@real_time
async def test_refused_autopilot_is_not_kept():
    await volunteers(start())
    with pytest.raises(gb.UsageError, match="Byzantine quorum"):
        await volunteers(start(autopilot=True))
    assert not Path("ann/autopilot").exists()


@pytest.mark.long
@pytest.mark.parametrize("has_new_file", [False, True])
@real_time
async def test_continuation_with_a_byzantine_quorum_ends_the_autopilot(has_new_file):
    async with start(autopilot=True) as ann:
        await ann.place(gb.LimitOrder("DEMO", "buy", price=1, quantity=1))
    gb.continue_network("ann/me.db", "next.network", ann.genesis.changed(quorum="two-thirds"))
    if has_new_file:
        Path("next.network").replace("ann/market.network")
    assert not await volunteers(gb.open_folder("ann"))


@pytest.mark.parametrize(
    ("own", "with_key"),
    [
        (None, b"*\n"),
        (b"", b"*\n"),
        (b"*.log", b"*.log\n*\n"),
        (b"*\r\n!market.network\r\n", b"*\r\n!market.network\r\n"),
        (b"*\n!*.*", b"*\n!*.*\nme.*\n"),
    ],
)
def test_first_start_keeps_a_gitignore_and_a_failed_one_restores_it(own, with_key):
    folder = MemberFolder(Path("ann").absolute())
    folder.path.mkdir()
    if own is not None:
        folder.gitignore.write_bytes(own)
    with pytest.raises(gb.Unreachable), folder.preparing("ann"):
        raise gb.Unreachable("the inviter is away")
    assert [file.read_bytes() for file in folder.path.iterdir()] == ([] if own is None else [own])
    with folder.preparing("ann"):
        folder.load_or_create_key()
    assert folder.gitignore.read_bytes() == with_key


def test_first_start_does_not_write_through_a_linked_gitignore():
    folder, shared = MemberFolder(Path("ann").absolute()), Path("shared").absolute()
    folder.path.mkdir()
    shared.write_text("*.log\n")
    folder.gitignore.symlink_to(shared)
    with pytest.raises(gb.UsageError, match="is not a member's folder"), folder.preparing("ann"):
        pass
    assert shared.read_text() == "*.log\n"
