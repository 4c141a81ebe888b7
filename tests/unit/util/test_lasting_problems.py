"""A lasting problem is logged once when it begins, and once when it has ended."""

import errno
import logging
from contextlib import suppress

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair, linked_peers, raw_connection
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.transport import tcp
from gossipbook.util.lasting_problems import LastingProblems, Problem

PROBLEM = Problem(logging.getLogger("gossipbook.peer"), "it has ended")


@pytest.fixture(autouse=True)
def with_information(caplog):
    caplog.set_level(logging.INFO, "gossipbook")


def levels_of(caplog, words):
    return [record.levelname for record in caplog.records if words in record.message]


def failing(number):
    def fail(*_):
        raise OSError(number, "the system refuses")

    return fail


def test_flapping_problem_begins_once_and_ends_after_a_quiet_minute(caplog):
    problems = LastingProblems()
    assert [problems.record(PROBLEM, now_s) for now_s in (0, 59, 118)] == [True, False, False]
    problems.review(177)
    assert not caplog.records
    problems.review(178)
    (record,) = caplog.records
    assert (record.message, record.occurrences) == ("it has ended", 3)
    assert not problems.active


def test_problem_that_returns_begins_anew_even_without_a_review(caplog):
    problems = LastingProblems()
    assert problems.record(PROBLEM, 0) and problems.record(PROBLEM, 60)
    assert caplog.messages == ["it has ended"]


def test_each_cause_is_logged_once():
    problems = LastingProblems()
    causes = ["full", "locked", "full", "locked"]
    assert [cause for cause in causes if problems.record(PROBLEM, 0, cause=cause)] == causes[:2]


# ------------------------------------------------------------------ real peers


@pytest.mark.long
@virtual_time
async def test_full_disk_lasts_until_a_write_succeeds(caplog, monkeypatch, tmp_path):
    async with gb.open_peer(GENESIS, keypair(1), store=tmp_path / "me.db", alone=True) as peer:
        for pause_s in 1, 1, 100:
            with monkeypatch.context() as patch:
                patch.setattr(LogFile, "append", failing(errno.ENOSPC))
                with pytest.raises(gb.WriteRolledBack):
                    await peer.submit(limit())
                await trio.sleep(pause_s)
            await peer.submit(limit(), client_id=1 + peer.entry_count, retry=True)
        assert not levels_of(caplog, "written again")
        await trio.sleep(70)
    assert levels_of(caplog, "make room") == ["ERROR"]
    assert levels_of(caplog, "the store can be written again") == ["INFO"]


@pytest.mark.long
@virtual_time
async def test_lack_of_descriptors_ends_although_nobody_connects(caplog, monkeypatch):
    monkeypatch.setattr(trio.SocketListener, "accept", failing(errno.EMFILE))
    async with gb.open_peer(GENESIS, keypair(1), transport=gb.TlsTransport("127.0.0.1:0")):
        await trio.sleep(70)
        monkeypatch.undo()
        assert not levels_of(caplog, "connections again")
        await trio.sleep(70)
    assert levels_of(caplog, "ulimit -n") == ["WARNING"]
    assert levels_of(caplog, "can accept connections again") == ["INFO"]


@pytest.mark.long
@virtual_time
async def test_dials_without_descriptors_are_one_problem(caplog, monkeypatch):
    monkeypatch.setattr(tcp, "resolve", failing(errno.EMFILE))
    others = ["127.0.0.1:1", "127.0.0.1:2"]
    async with gb.open_peer(GENESIS, keypair(1), transport=gb.TlsTransport(), bootstrap=others):
        await trio.sleep(600)
        monkeypatch.setattr(tcp, "resolve", failing(errno.EHOSTUNREACH))
        await trio.sleep(70)
    assert levels_of(caplog, "ulimit -n") == ["WARNING"]
    assert levels_of(caplog, "dials no longer fail") == ["INFO"]


@pytest.mark.long
@virtual_time
async def test_ban_of_the_last_link_lasts_until_there_is_another(caplog):
    network = gb.MemoryNetwork()
    async with linked_peers(1, network=network):
        for _ in range(2):
            async with raw_connection(network, 9, dial="0") as offender:
                await offender.send(b"\xff garbage")
                await trio.sleep(100)
        assert not levels_of(caplog, "has a link again")
        async with at_address(network, 2, "bob", "0"):
            await trio.sleep(70)
    assert levels_of(caplog, "has no link left") == ["WARNING"]
    assert levels_of(caplog, "has a link again") == ["INFO"]


@pytest.mark.long
@virtual_time
async def test_key_that_needs_a_restart_is_logged_although_a_loop_hides_the_error(caplog):
    """Only with witnesses does a second process bar the first."""
    network, members = gb.MemoryNetwork(), [keypair(1).peer_id, keypair(2).peer_id]
    genesis = gb.Genesis("club", GENESIS.markets, members, witnesses=members[:1])
    async with (
        linked_peers(1, network=network, genesis=genesis),
        at_address(network, 2, "first", "0", genesis=genesis) as first,
    ):
        await first.submit(limit())
        await trio.sleep(1)
        network.partition(["first"])
        await trio.sleep(30)
        async with at_address(network, 2, "second", "0", genesis=genesis, rejoin=True) as second:
            await second.submit(limit(), client_id=1, retry=True)
        network.heal()
        for _ in range(3):
            await trio.sleep(70)
            with suppress(*gb.RETRYABLE_ERRORS):
                await first.submit(limit())
    assert levels_of(caplog, "restart it") == ["WARNING"]
