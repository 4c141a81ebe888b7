"""Every row of the table of first states, at a real peer."""

import shutil
from contextlib import suppress

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.signing.evidence import FileEvidence, FileState
from gossipbook.finality.signing.first_state import CONFLICTS, TABLE, Fact, FirstState
from gossipbook.finality.signing.head_check import UNCHECKED
from gossipbook.peer.final.watch import FolderStore
from gossipbook.replica.stored import NEVER

KEY = keypair(1)
CLUB = GENESIS.changed(members=[KEY.peer_id, keypair(2).peer_id], witnesses=[KEY.peer_id])

# What each state means for a sole witness that no member answers: (signs, has its votes).
EXPECTED = {
    FirstState.ALONE: (True, True),
    FirstState.RESUME: (True, True),
    FirstState.NEW: (True, True),
    FirstState.CHECK: (False, True),
    FirstState.JOIN: (False, True),
    FirstState.REJOIN: (False, True),
    FirstState.RETURN: (True, True),
    FirstState.RECOVER: (False, False),
}


async def opening(facts, path):
    """Return an ``open_peer`` for which exactly these facts hold."""
    genesis = CLUB.changed(witnesses=CLUB.members) if Fact.OTHER_ROLE in facts else CLUB
    if Fact.HOSTED in facts:
        genesis = CLUB.changed(witnesses=[keypair(2).peer_id])
    store = gb.MemoryStore() if facts == {Fact.INCOMPLETE_STORE} else gb.SqliteStore(path)
    async with gb.open_peer(genesis, KEY, store=store, alone=True) as peer:
        if Fact.UNUSED_FILE not in facts:
            await peer.submit(limit())
    states = facts & {*FileState}
    if states or facts & {Fact.OTHER_ROLE, Fact.LOST_STORE}:
        is_marked = facts & {Fact.LOST_STORE, Fact.NEEDS_LINK}
        unstated = FileState.UNTOUCHED if is_marked else FileState.UNMARKED
        state = states.pop() if states else unstated
        seal_number = 9 if Fact.LOST_STORE in facts else 0
        evidence = FileEvidence(state, 0, seal_number, is_guest=Fact.NEEDS_LINK in facts)
        store = FolderStore(path, evidence)
    options = {"rejoin": Fact.REJOIN in facts, "transport": gb.MemoryNetwork().transport()}
    if facts & {Fact.ALONE, Fact.NOT_ALONE}:
        options["alone"] = Fact.ALONE in facts
    if Fact.ADDRESSES in facts:
        options["bootstrap"] = ["absent"]
    return gb.open_peer(genesis, KEY, store=store, **options)


@pytest.fixture
def make_incomplete(monkeypatch):
    return lambda: monkeypatch.setattr(
        "gossipbook.replica.stored.StoredState.own_suspect",
        property(lambda _: True, lambda _, __: None),
    )


def name_of(row):
    return "+".join(sorted(fact.name for fact in row.facts)) or "otherwise"


@virtual_time
@pytest.mark.parametrize("row", TABLE, ids=name_of)
async def test_each_row_decides_a_real_start(row, tmp_path, make_incomplete):
    context = await opening(row.facts, tmp_path / "me.db")
    if Fact.INCOMPLETE_STORE in row.facts:
        make_incomplete()
    async with context as peer:
        assert peer.running.findings.first_state is row.state
        with suppress(gb.OwnHeadUnconfirmed):
            await peer.submit(limit(), client_id=1)
        has_signed = peer.running.own.calls.find(1) is not None
        has_votes = peer.running.finality.vote_record.votes_from != NEVER
        assert (has_signed, has_votes) == EXPECTED[row.state]


def test_no_row_is_hidden_by_an_earlier_one():
    for number, row in enumerate(TABLE):
        assert not any(earlier.facts <= row.facts for earlier in TABLE[:number]), row


@virtual_time
@pytest.mark.parametrize("conflict", CONFLICTS, ids=name_of)
async def test_alone_is_refused_where_it_could_fork_the_log(conflict, tmp_path):
    with pytest.raises(gb.UsageError, match="--alone"):
        async with await opening(conflict.facts, tmp_path / "me.db"):
            pass


@virtual_time
async def test_recovery_lasts_until_the_log_has_the_length_of_the_watermark(tmp_path):
    network = gb.MemoryNetwork()
    store = FolderStore(tmp_path / "me.db", FileEvidence(FileState.COPIED, log_length=1))
    async with (
        gb.open_peer(CLUB, KEY, store=store, transport=network.transport("ann")) as ann,
        gb.open_peer(CLUB, keypair(2), transport=network.transport(), bootstrap=["ann"]),
    ):
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await ann.submit(limit())
        assert ann.peers()


# ---------------------------------------------------------------- a former sole witness

FORMER = {Fact.OTHER_ROLE, FileState.UNTOUCHED}


@virtual_time
async def test_former_sole_witness_warns_once_when_a_call_skips_the_check(tmp_path, caplog):
    async with await opening(FORMER, tmp_path / "me.db") as peer:
        assert not peer.can_submit
        await trio.sleep(60)
        assert peer.can_submit and UNCHECKED not in caplog.text
        await peer.submit(limit())
        await peer.submit(limit())
    assert caplog.text.count(UNCHECKED) == 1


@virtual_time
async def test_call_of_a_former_sole_witness_survives_a_pause_beyond_its_timeout(tmp_path):
    async with await opening(FORMER, tmp_path / "me.db") as peer, trio.open_nursery() as nursery:
        nursery.start_soon(peer.submit, limit())
        await trio.sleep(1)
        trio.lowlevel.current_clock().jump(10)
    assert peer.replica.head(KEY.peer_id).length == 2


@virtual_time
async def test_standstill_is_no_time_in_which_a_member_could_answer(tmp_path):
    async with await opening(FORMER, tmp_path / "me.db") as peer:
        peer.running.expect_pauses(True)
        trio.lowlevel.current_clock().jump(10)
        began_s = trio.current_time()
        await peer.submit(limit())
        assert trio.current_time() - began_s >= 3


@virtual_time
async def test_former_sole_witness_is_checked_by_a_member_that_answers(tmp_path, caplog):
    genesis, network = CLUB.changed(witnesses=CLUB.members), gb.MemoryNetwork()
    async with gb.open_peer(genesis, KEY, store=tmp_path / "me.db", alone=True) as original:
        await original.submit(limit())
    shutil.copy(tmp_path / "me.db", tmp_path / "copy.db")
    async with gb.open_peer(genesis, keypair(2), transport=network.transport(), alone=True) as bob:
        options = {"transport": network.transport(), "bootstrap": [bob.address]}
        async with gb.open_peer(genesis, KEY, store=tmp_path / "copy.db", **options) as copy:
            await copy.submit(limit())
        store = FolderStore(tmp_path / "me.db", FileEvidence(FileState.UNTOUCHED))
        options["transport"] = network.transport()
        async with gb.open_peer(genesis, KEY, store=store, **options) as original:
            assert original.running.findings.first_state is FirstState.RETURN
            assert (await original.submit(limit())).order_id.seq == 2
    assert UNCHECKED not in caplog.text
