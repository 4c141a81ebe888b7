"""The log lines of running peers, and their rate limit."""

import json
import logging

import pytest
import trio
from reference.authors import TestAuthor, at
from support.programs import run_python
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair, linked_peers, raw_connection, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.common.logs import JsonLines
from gossipbook.gossip.framework.events import (
    ClockSkew,
    DialRefused,
    Divergence,
    ForkProven,
    PeerUp,
)
from gossipbook.identity import short
from gossipbook.log.entry import signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.peer.event_log import LINES_AT_ONCE, LINES_PER_S, EventLog
from gossipbook.peer.final.event_log import FinalLog

ALICE, BOB, CAROL = (keypair(number).peer_id for number in (1, 2, 3))


@pytest.fixture
def lines(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    caplog.set_level(logging.INFO, "gossipbook")
    return caplog


def records_of(
    lines: pytest.LogCaptureFixture, logger: str, own: gb.PeerId = ALICE
) -> list[logging.LogRecord]:
    """Return the records that a peer has written to one of the library's loggers."""
    return [
        record
        for record in lines.records
        if record.name == f"gossipbook.{logger}" and record.__dict__["own"] == short(own)
    ]


def messages(records: list[logging.LogRecord]) -> list[str]:
    return [record.getMessage() for record in records]


@pytest.mark.parametrize(
    ("name", "shown"), [(None, "{}"), ("Bob Ng", "Bob Ng ({})"), ("bob ({})", "bob ({})")]
)
def test_line_about_an_event_has_the_name_and_the_digits_of_a_key(
    name: str | None, shown: str, lines: pytest.LogCaptureFixture
) -> None:
    log, label = FinalLog(ALICE, finality=None), shown.format(short(BOB))
    log.read_names = lambda: {BOB: name.format(short(BOB))} if name else {}
    log.event(PeerUp(BOB), None, 0.0)
    log.event(gb.FinalityStalled(2, 2, (gb.WitnessStatus(BOB, "disk"),), "faults"), None, 0.0)
    linked, stalled = lines.messages
    assert linked == f"{label} is linked"
    assert f"; {label} cannot write its votes" in stalled


# ------------------------------------------------------------------ real peers


@virtual_time
async def test_unsent_orders_in_a_store_advise_a_restart(lines: pytest.LogCaptureFixture) -> None:
    async with linked_peers(1, stores=[gb.MemoryStore()]) as (alice,):
        await alice.submit(limit())
    assert "To send these commands, start this peer again with the same store" in lines.text


@pytest.mark.parametrize("has_store", [True, False])
def test_unfinished_handover_advises_a_restart_only_with_a_store(
    lines: pytest.LogCaptureFixture, has_store: bool
) -> None:
    FinalLog(ALICE, finality=None, has_store=has_store).unfinished_handover()
    assert ("the same store" in lines.text) == has_store


@virtual_time
async def test_opening_and_closing_are_logged(lines: pytest.LogCaptureFixture) -> None:
    async with linked_peers(1) as (alice,):
        await alice.submit(limit())
    unsent = (
        f"{short(ALICE)} is closing, but no other peer has confirmed 1 order in ONE. Orders can "
        "trade until their cancels arrive. This peer has no store, so whatever has not arrived is "
        "lost. Next time, keep it open until it has a link, or give it a store (store=)"
    )
    assert messages(records_of(lines, "peer")) == [
        f"{short(ALICE)} is open on {GENESIS.name!r} at 0, with 0 entries of 0 authors",
        unsent,
        f"{short(ALICE)} is closed, with 1 entry of 1 author",
    ]


@virtual_time
async def test_link_changes_are_logged_with_address_and_reason(
    lines: pytest.LogCaptureFixture,
) -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, network=network) as (alice,):
        async with at_address(network, 2, "bob", "0", alone=True):
            await until(lambda: alice.peers() == [BOB], "Bob is linked")
        await until(lambda: alice.peers() == [], "Bob has left")
    up, down = records_of(lines, "links")
    assert up.getMessage() == f"{short(BOB)} is linked (bob)"
    assert down.getMessage() == f"{short(BOB)} is no longer linked: it left (bob)"
    assert (up.__dict__["peer"], up.__dict__["address"]) == (short(BOB), "bob")
    assert (down.__dict__["reason"], up.levelname) == ("it left", "INFO")
    assert not hasattr(up, "reason"), "fields without a value are omitted"


@virtual_time
async def test_orders_are_not_logged(lines: pytest.LogCaptureFixture) -> None:
    lines.set_level(logging.DEBUG, "gossipbook")
    async with linked_peers(2) as (alice, bob):
        before = len(lines.records)
        for _ in range(20):
            await alice.submit(limit())
        await gb.wait_until_equal([alice, bob])
        assert len(lines.records) == before


@pytest.mark.long
@virtual_time
async def test_refused_connections_are_logged_at_a_limited_rate(
    lines: pytest.LogCaptureFixture,
) -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, network=network):
        async with raw_connection(network, 9, dial="0") as offender:
            await offender.send(b"\xff garbage")
            await until(lambda: offender.hung_up, "it lost its link")
        began_s = trio.current_time()
        for _ in range(1_000):
            async with raw_connection(network, 9, dial="0") as banned:
                await until(lambda banned=banned: banned.hung_up, "it is banned")
        took_s = trio.current_time() - began_s
        written = len(records_of(lines, "links"))
        assert LINES_AT_ONCE < written < LINES_AT_ONCE + 2 * (took_s + 1) * LINES_PER_S < 500
        await trio.sleep(30)
        async with raw_connection(network, 10, dial="0"):
            await trio.sleep(0.1)
    up, down, refused, *others = messages(records_of(lines, "links"))
    offender_id = short(keypair(9).peer_id)
    assert up.startswith(f"{offender_id} is linked") and f"{offender_id} broke a rule" in down
    assert refused.startswith(f"no link to {offender_id}: it broke a rule a short while")
    left_out = [int(line.split()[0]) for line in others if "left out" in line]
    assert sum(left_out) > 500
    assert lines.text.count(f"has no link left: {offender_id} broke a rule") == 1


@pytest.mark.long
def test_library_prints_nothing_unless_logging_is_configured() -> None:
    program = (
        "import gossipbook as gb, trio\n"
        "genesis = gb.Genesis('quiet', [gb.Market('ONE')])\n"
        "async def main():\n"
        "    async with gb.open_peer(genesis, gb.Keypair.generate(), alone=True): pass\n"
        "import logging; from gossipbook.gossip.framework.events import ClockSkew\n"
        "from gossipbook.peer.event_log import EventLog\n"
        "trio.run(main); EventLog(bytes(32)).event(ClockSkew(90_000_000, True), None, 0)\n"
    )
    done = run_python("-c", program)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


# ------------------------------------------------------------------ single events


@pytest.mark.parametrize(
    ("event", "level"),
    [
        (ClockSkew(90_500_000, True), "WARNING"),
        (ClockSkew(1_000_000, False), "INFO"),
        (Divergence("claimed", BOB, 1_700, None, None, None, b"a" * 32, b"b" * 32), "INFO"),
        (Divergence("healed", BOB, 1_700, "ONE", "buy", 42, b"a" * 32, b"b" * 32), "WARNING"),
        (Divergence("unresolved", BOB, 1_700, None, None, None, b"a" * 32, b"b" * 32), "WARNING"),
    ],
    ids=str,
)
def test_serious_events_are_logged_as_warnings(
    event: gb.PeerEvent, level: str, lines: pytest.LogCaptureFixture
) -> None:
    EventLog(ALICE).event(event, None, 0.0)
    (record,) = records_of(lines, "peer")
    assert (record.levelname, record.getMessage()) == (level, str(event))
    json.loads(JsonLines().format(record))  # every field can be written


@virtual_time
async def test_fork_is_logged_with_its_author(lines: pytest.LogCaptureFixture) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, seed=1)
    cluster.run_for(2)
    cluster.equivocate(2)
    cluster.run_for(10)
    (proof,) = cluster.peers[0].proofs()
    EventLog(ALICE).event(ForkProven(proof), None, 0.0)
    (record,) = records_of(lines, "peer")
    assert record.levelname == "WARNING"
    assert short(proof.author) in record.getMessage()
    assert record.__dict__["author"] == short(proof.author)
    assert record.__dict__["seq"] == proof.seq
    EventLog(proof.author).event(ForkProven(proof), None, 0.0)
    (record,) = records_of(lines, "peer", own=proof.author)
    assert "YOUR KEY IS FORKED" in record.getMessage()


def test_key_with_many_forked_logs_causes_one_warning(lines: pytest.LogCaptureFixture) -> None:
    log = EventLog(ALICE)
    for author in map(TestAuthor(2).further, range(3)):
        versions = [signed_header(author.branch(0).write(hlc=at(step))) for step in (1, 2)]
        log.event(ForkProven(prove_fork(author.network_id, *versions)), None, 0.0)
    assert [record.levelname for record in records_of(lines, "peer")] == ["WARNING", "INFO", "INFO"]


def test_addresses_are_logged_even_if_not_valid_utf8(lines: pytest.LogCaptureFixture) -> None:
    log = EventLog(ALICE)
    log.event(PeerUp(BOB), b"\xff\xfe", 0.0)
    log.event(DialRefused("bob:7000", "another network"), None, 0.0)
    assert messages(records_of(lines, "links")) == [
        f"{short(BOB)} is linked (\ufffd\ufffd)",
        "no link: another network (bob:7000)",
    ]
