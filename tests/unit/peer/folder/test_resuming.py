"""Resuming a folder: roles follow the present membership, however the folder was created."""

import os
import shutil
import socket
import sqlite3
import threading
from pathlib import Path

import pytest
import trio
from support.trio_peers import until
from unit.peer.folder.markets import (
    HERE,
    ORDER,
    hand_over,
    handed_over,
    make_witness,
    place,
    start,
    trade,
)

import gossipbook as gb
from gossipbook.finality.signing import recovery_wait
from gossipbook.finality.signing.first_state import FirstState
from gossipbook.peer.final import watch, watermark
from gossipbook.peer.final.inviter import RETIRED
from gossipbook.peer.folder import joining, readiness
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.transport.address import parse
from gossipbook.transport.join_frames import Refusal

pytestmark = [pytest.mark.long, pytest.mark.trio]


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(readiness, "LINK_S", 0.2)
    monkeypatch.setattr(readiness, "UNLINKED_S", 0)


async def copy(folder, to):
    await trio.sleep(0.02)  # file times advance in ticks of up to 10 ms
    shutil.copytree(folder, to)


def lose_store(folder):
    for file in Path(folder).glob("me.db*"):
        file.unlink()


@pytest.mark.parametrize("listen", [None, HERE])
async def test_successor_resumes_alone_at_his_address_by_every_call(listen, caplog):
    invitation, address = await handed_over(listen=listen)
    for opening in (
        gb.join_market(invitation, "bob"),
        gb.open_folder("bob"),
        start("bob"),
        gb.join_market(invitation, "bob", listen=HERE),
        gb.join_market(invitation, "bob"),
    ):
        async with opening as bob:
            assert bob.can_submit and bob.caught_up and bob.address == address
            await bob.place(ORDER)
    assert not caplog.text


async def test_members_return_to_the_successor_with_any_invitation_or_none():
    old, _ = await handed_over("cat")
    async with gb.open_folder("bob") as bob:
        for opening in (
            gb.join_market(old, "cat"),
            gb.join_market(bob.invite(), "cat"),
            gb.open_folder("cat"),
            gb.join_market(bob.invite(), "dan"),
            start("ann"),
            gb.join_market(old, "ann"),
            gb.join_market(bob.invite(), "ann"),
        ):
            await trade(opening)


async def test_former_founder_cannot_stop_her_successor_by_a_refusal(monkeypatch):
    invitation, _ = await handed_over()

    async def refuse(*_, **__):
        return Refusal(RETIRED)

    monkeypatch.setattr(joining, "ask_inviter", refuse)
    await trade(gb.join_market(invitation, "bob"))


async def test_sole_witness_is_told_that_an_invitation_is_to_another_market():
    await trade(start())
    async with start("eve") as eve:
        with pytest.raises(gb.UsageError, match="to another market"):
            await trade(gb.join_market(eve.invite(), "ann"))


async def test_watermark_shows_the_role_while_the_successor_runs(monkeypatch):
    monkeypatch.setattr(watch, "UPDATE_S", 0.02)
    folder = MemberFolder(Path("bob")).watched
    async with start() as ann, gb.join_market(ann.invite(), "bob") as bob:
        await until(lambda: watermark.Watermark.read(folder).is_guest, "he has a watermark")
        await hand_over(ann, bob)
        await until(lambda: not watermark.Watermark.read(folder).is_guest, "he has hosted")


async def test_copy_of_the_successors_folder_signs_only_if_told_to(impatient, caplog):
    invitation, _ = await handed_over()
    await copy("bob", "copy")
    for _ in "first start", "next start, though no member has confirmed the log":
        async with gb.open_folder("copy") as bob:
            assert not bob.can_submit
    assert "was copied" in caplog.text and "type `rejoin`" in caplog.text
    assert "alone" not in caplog.text
    with pytest.raises(gb.Unreachable, match="pass rejoin=True once"):
        await trade(gb.join_market(invitation, "copy"))
    with pytest.raises(gb.Unreachable, match="have the other members resume") as raised:
        await trade(gb.join_market(invitation, "copy", rejoin=True))
    assert "invitation" not in str(raised.value)  # which only he could issue
    await trade(gb.join_market(invitation, "copy", alone=True))
    await trade(gb.join_market(invitation, "copy"))


async def test_restart_does_not_end_the_wait_of_a_copy_for_absent_members(monkeypatch):
    monkeypatch.setattr(recovery_wait, "RECOVERY_WAIT_US", 600_000_000)
    await handed_over("cat")
    await copy("bob", "copy")
    async with gb.open_folder("copy", rejoin=True) as bob, start("ann"):
        await until(lambda: bob.running.awaits_only_recovery, "ann has confirmed his log")
    async with gb.open_folder("copy") as bob:
        assert bob.running.findings.first_state is FirstState.RECOVER  # cat may hold later seals


async def test_successor_without_a_watermark_recovers_once_and_is_told_why(caplog):
    await handed_over()
    os.remove("bob/watermark")
    for _ in range(2):
        caplog.clear()
        async with gb.open_folder("bob") as bob:
            assert not bob.can_submit
        assert "with an earlier release" in caplog.text and "was copied" not in caplog.text
    async with gb.open_folder("bob") as bob, start("ann"):
        bob.rejoin()
        await place(bob)
    await trade(gb.open_folder("bob"))


async def test_successor_recovers_a_lost_store_from_the_members_who_dial_him(caplog):
    invitation, _ = await handed_over()
    lose_store("bob")
    with pytest.raises(gb.UsageError, match="could fork your log"):
        await trade(gb.join_market(invitation, "bob", alone=True))
    async with gb.open_folder("bob") as bob:
        assert not bob.can_submit and "is lost" in caplog.text
        assert "move" not in caplog.text  # his key is in use
        async with start("ann"):
            bob.rejoin()
            await place(bob)
            assert len(bob.orders()) == 2
    await trade(gb.open_folder("bob"))


async def test_former_founder_is_told_of_a_lost_store_only_until_she_has_recovered(caplog):
    await handed_over()
    lose_store("ann")
    async with gb.open_folder("bob") as bob:
        await trade(gb.join_market(bob.invite(), "ann"))
        assert "is lost" in caplog.text
        caplog.clear()
        ann = await trade(start("ann"))
    assert ann.running.findings.first_state is FirstState.RETURN and "recover" not in caplog.text


async def test_founder_with_a_replaced_key_takes_her_market_back():
    await handed_over()
    shutil.rmtree("ann")
    async with gb.open_folder("bob") as bob:
        invitation = bob.invite(name="ann", lost_key=True)
        async with gb.join_market(invitation, "ann") as ann:
            await hand_over(bob, ann)
    await trade(start("ann"))
    await trade(gb.join_market(invitation, "ann"))


async def test_one_of_several_witnesses_keeps_its_votes_in_a_copy():
    async with start() as ann, gb.join_market(ann.invite(), "bob") as bob:
        await make_witness(ann, bob)
        await bob.place(ORDER)
        votes_from = bob.running.finality.vote_record.votes_from
    await copy("bob", "copy")
    async with gb.open_folder("copy") as bob:
        assert not bob.can_submit and bob.running.finality.vote_record.votes_from == votes_from
    async with start() as ann:
        assert not ann.can_submit  # she is one of two now
    async with start(alone=True) as ann:
        assert ann.can_submit


async def test_guest_reads_its_folder_at_once_and_signs_when_the_host_is_back():
    async with start() as ann:
        invitation = ann.invite()
        await trade(gb.join_market(invitation, "bob", listen=False))
    with pytest.raises(gb.UsageError, match="for the folder of a sole witness"):
        await trade(gb.open_folder("bob", alone=True))
    async with gb.open_folder("bob") as bob:
        assert len(bob.orders()) == 1 and not bob.can_submit and bob.address is None
        async with gb.open_folder("ann"):
            await place(bob)


async def test_successor_whose_port_is_taken_listens_at_another():
    _, address = await handed_over()
    with socket.create_server(parse(address)):
        assert (await trade(gb.open_folder("bob"))).address not in (None, address)


async def test_last_weeks_folder_and_invitation_are_told_from_an_absent_host(impatient):
    async with start() as ann:
        old = ann.invite()
        await trade(gb.join_market(old, "bob"))
    with pytest.raises(gb.Unreachable, match=f"nobody answers at {ann.address}"):
        await trade(gb.join_market(old, "bob"))
    async with gb.start_market("eve", listen=ann.address):
        with pytest.raises(gb.UsageError, match="runs another market"):
            await trade(gb.join_market(old, "bob"))
        with pytest.raises(gb.UsageError, match="belongs to another market"):
            await trade(gb.join_market(old, "cat"))


async def test_guest_finds_the_successor_though_another_market_has_the_founders_address():
    old, _ = await handed_over("cat")
    async with gb.start_market("eve", listen=old.partition("/")[0]), gb.open_folder("bob"):
        await trade(gb.join_market(old, "cat"))


async def test_no_disk_sync_runs_in_trios_thread(monkeypatch):
    threads = []

    def watched(function):
        def call(*arguments, **options):
            threads.append(threading.current_thread())
            return function(*arguments, **options)

        return call

    monkeypatch.setattr(watch, "UPDATE_S", 0.01)
    monkeypatch.setattr(os, "fsync", watched(os.fsync))
    monkeypatch.setattr(sqlite3, "connect", watched(sqlite3.connect))  # SQLite syncs by itself
    invitation, _ = await handed_over()
    await copy("bob", "copy")
    await trade(gb.join_market(invitation, "copy", alone=True))
    assert len(threads) > 20 and threading.current_thread() not in threads


async def test_copy_gives_its_own_bill_after_a_close_with_a_warning(caplog):
    async with start() as ann:
        async with gb.join_market(ann.invite(), "bob") as bob:
            await bob.place(gb.LimitOrder("DEMO", "sell", price=1, quantity=1))
            await ann.place(ORDER)
        await ann.approve(gb.ListMarket(gb.Market("DEMO", closes=gb.HALTED)), wait=True)
    await copy("ann", "copy")
    async with gb.open_folder("copy") as ann:
        with trio.fail_after(30):
            assert (await ann.bill("DEMO")).quantity == 1
    assert "may be short" in caplog.text


async def test_folder_of_a_network_without_witnesses_opens_and_does_not_trust_an_empty_store():
    folder = MemberFolder(Path("ann"))
    folder.path.mkdir(0o700)
    genesis, keypair = gb.Genesis("exchange", [gb.Market("DEMO")]), gb.Keypair.generate()
    genesis.save(folder.network)
    keypair.save(folder.key)
    async with gb.open_peer(genesis, keypair, store=folder.store, alone=True) as ann:
        await ann.submit(ORDER)
    async with gb.open_folder("ann", listen=False) as ann:
        await ann.submit(ORDER)
        assert len(ann.orders("DEMO")) == 2
    for path in folder.path.glob("me.db*"):
        path.unlink()
    async with gb.open_folder("ann", listen=False) as ann:
        assert not ann.can_submit
