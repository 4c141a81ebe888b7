"""A call that has waited for about ten seconds says why, once: each call against each obstacle."""

import io
import logging
import re
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
import trio
from support.protocol_driver import key
from support.shop import ANN, BOB, ORDER
from support.town import EPOCH_S, open_town
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.commands.waiting import wait_at_most
from gossipbook.peer.waiting import Cause

pytestmark = pytest.mark.long


async def wrong_address(town):
    return await town.start_ann("bop")


async def own_address(town):
    return await town.start_ann("ann")


async def copied_key(town):
    original = await town.start(ANN, "original", "bob")
    await original.submit(ORDER)
    return await town.start_ann()


async def twin_address(town):
    await town.start(ANN, "original", "bob")
    return await town.start_ann("original")


async def slow_clock(town):
    await town.start(3, "cat", "bob")
    return await town.start_ann(skew_s=-7_200)


async def slow_clock_of_two(town):
    return await town.start_ann(skew_s=-7_200)


async def no_obstacle(town, **options):
    ann = await town.start_ann(**options)
    await trio.sleep(3)
    return ann


async def lost_link(town):
    ann = await no_obstacle(town)
    town.network.partition([ann])
    await trio.sleep(20)
    return ann


async def full_disk(town):
    store = gb.MemoryStore()
    ann = await no_obstacle(town, store=store)
    store.failing = True
    return ann


async def hanging_disk(town):
    store = gb.MemoryStore()
    ann = await no_obstacle(town, store=store)
    store.write_s = 50
    return ann


CALLS = {
    "caught up": lambda peer: peer.wait_until_caught_up(),
    "submit": lambda peer: peer.submit(ORDER, retry=True),
    "place": lambda peer: peer.place(ORDER, retry=True),
    "bill": lambda peer: peer.bill("TEA"),
    "closed": lambda peer: peer.wait_until_closed("TEA"),
    "listed": lambda peer: peer.wait_until_listed("JAM"),
    "prompt's wait": lambda peer: wait_at_most(peer, 3_600, lambda: peer.caught_up),
}
PLAIN_CALLS = "caught up", "submit", "prompt's wait"

OBSTACLES = [
    (wrong_address, CALLS, "'bop'.*Check the addresses"),
    (own_address, CALLS, "ann is this peer itself.*Name a running peer"),
    (twin_address, PLAIN_CALLS, "original is .* another process with a copy of its key"),
    (copied_key, CALLS, "another process uses this key; stop one"),
    (slow_clock, ["caught up", "submit", "place"], "clock is .* behind.*NTP"),
    (slow_clock_of_two, ["caught up"], "clock is (slow|7200.0 s behind).*NTP"),
    (
        lost_link,
        ["caught up", "place", "closed", "prompt's wait"],
        "waits for a link: .*bob.*Check the addresses",
    ),
    (full_disk, ["submit", "place"], "free disk space"),
    (hanging_disk, ["submit", "place"], "has not returned; check the disk"),
]
UNRELATED_TO_BOOKS = [row[0] for row in OBSTACLES if row[0] not in (slow_clock, slow_clock_of_two)]
TABLE = [
    pytest.param(obstacle, call, witnesses, text, id=f"{obstacle.__name__}-{call}-{len(witnesses)}")
    for obstacle, calls, text in OBSTACLES
    for call in calls
    for witnesses in ([], [BOB])
    if witnesses or call in PLAIN_CALLS
]


async def notice_of(town, call, *arguments):
    """Return the one line that a call causes, after checking its time."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(call, *arguments)
        await trio.sleep(9)
        assert not town.lines
        await trio.sleep(6)
        (line,) = town.lines
        await trio.sleep(25)
        assert town.lines == [line]
        nursery.cancel_scope.cancel()
    return line


@pytest.mark.parametrize(("obstacle", "call", "witnesses", "text"), TABLE)
@virtual_time
async def test_waiting_call_names_its_obstacle_once(obstacle, call, witnesses, text):
    async with open_town(witnesses) as town:
        line = await notice_of(town, CALLS[call], await obstacle(town))
    assert re.search(text, line)
    assert witnesses or "witness" not in line


@pytest.mark.parametrize("witnesses", [[], [BOB]])
@pytest.mark.parametrize("obstacle", [no_obstacle, *UNRELATED_TO_BOOKS])
@virtual_time
async def test_peer_at_which_nothing_waits_is_silent(obstacle, witnesses):
    async with open_town(witnesses) as town:
        await obstacle(town)
        await trio.sleep(25)
        assert not town.lines


@virtual_time
async def test_busy_peer_and_one_that_awaits_a_close_are_silent():
    async with open_town([BOB]) as town:
        ann = await town.start_ann(store=gb.MemoryStore(write_s=0.4))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ann.wait_until_closed, "TEA")
            for _ in range(40):
                await ann.submit(ORDER)
            nursery.cancel_scope.cancel()
        assert not town.lines


@virtual_time
async def test_wait_for_the_next_listing_is_silent():
    async with open_town([BOB]) as town:
        ann = await no_obstacle(town)
        with trio.move_on_after(40):
            await ann.wait_until_listed("JAM")
        assert not town.lines


async def repeat(call, *arguments):
    while True:
        await call(*arguments)


@pytest.mark.parametrize("task_count", [1, 5])
@virtual_time
async def test_short_waits_do_not_add_up_even_if_they_overlap_beside_a_long_one(task_count):
    async def wait_briefly():
        with ann._driver.waits.explaining(lambda: Cause("topic", "a notice")):
            await trio.sleep(7)

    async with open_town([BOB]) as town:
        ann = await no_obstacle(town)
        nursery = await town.enter_async_context(trio.open_nursery())
        nursery.start_soon(ann.wait_until_closed, "TEA")
        for _ in range(task_count):
            nursery.start_soon(repeat, wait_briefly)
            await trio.sleep(1.3)
        await trio.sleep(60)
        assert not town.lines
        nursery.cancel_scope.cancel()


@virtual_time
async def test_peers_that_converge_after_each_order_are_silent():
    async with open_town(link=gb.Link(latency=0.2)) as town:
        ann = await no_obstacle(town)
        with trio.move_on_after(40):
            while True:
                await ann.submit(ORDER)
                await gb.wait_until_equal([ann, town.bob])
        assert not town.lines


@pytest.mark.parametrize("awaits_close", [False, True])
@virtual_time
async def test_peer_that_catches_up_after_each_pause_is_silent(awaits_close):
    async with open_town([BOB], link=gb.Link(latency=0.1)) as town:
        ann = await no_obstacle(town)
        nursery = await town.enter_async_context(trio.open_nursery())
        ann.running.expect_pauses(True)
        if awaits_close:
            nursery.start_soon(ann.wait_until_closed, "TEA")
        for _ in range(20):
            trio.lowlevel.current_clock().jump(3)  # a blocking call
            assert not ann.caught_up
            await ann.wait_until_caught_up()
        assert not town.lines
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("obstacle", "call"),
    [(wrong_address, "caught up"), (lost_link, "place"), (full_disk, "submit")],
)
@virtual_time
async def test_call_that_times_out_and_is_repeated_names_its_obstacle_once(obstacle, call):
    async def attempt(peer):
        with trio.move_on_after(2.3):
            await CALLS[call](peer)

    async with open_town([BOB]) as town:
        line = await notice_of(town, repeat, attempt, await obstacle(town))
    assert re.search("Check the addresses|free disk space", line)


@virtual_time
async def test_calls_that_are_served_do_not_hide_one_that_waits():
    async def wait_and_trade():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ann.wait_until_caught_up)
            while True:
                await ann.submit(ORDER)
                await trio.sleep(0.5)

    async with open_town() as town:
        ann = await lost_link(town)
        assert "waits for a link" in await notice_of(town, wait_and_trade)


@pytest.mark.parametrize("is_configured", [False, True])
@virtual_time
async def test_notice_escapes_the_control_characters_of_an_address(is_configured):
    log = io.StringIO()
    async with open_town(handlers=[logging.StreamHandler(log)] if is_configured else []) as town:
        odd = "b\x9b2J\u202e\nob"
        ann, transport = await town.start(ANN, "ann", alone=True), town.network.transport(odd)
        options = {"bootstrap": ["ann"], "clock": lambda: EPOCH_S + trio.current_time()}
        async with gb.open_peer(town.genesis, key(3), transport=transport, **options):
            await trio.sleep(2)
        await trio.sleep(1)
        with trio.move_on_after(15):
            await ann.wait_until_caught_up()
        lines = town.lines + log.getvalue().splitlines()
    assert lines and all(line.isprintable() and r"b\x9b2J\u202e\nob" in line for line in lines)


@virtual_time
async def test_own_fork_without_witnesses_advises_none():
    async with open_town() as town:
        original = await town.start(ANN, "original", "bob")
        await original.submit([ORDER, ORDER])
        ann = await town.start(ANN, "ann", alone=True)
        await ann.submit(ORDER)
        ann.join("bob")
        await trio.sleep(10)
        (line,) = town.lines
    assert "YOUR KEY IS FORKED" in line and "approve" not in line and "sole witness" not in line


@virtual_time
async def test_approval_says_whom_it_awaits():
    async with open_town([ANN, BOB]) as town:
        ann, change = await no_obstacle(town), gb.ListMarket(gb.Market("JAM"))
        line = await notice_of(town, lambda: ann.approve(change, wait=True))
    assert "to list JAM is waiting" in line


@virtual_time
async def test_wait_for_peers_that_are_not_linked_says_so():
    async with open_town() as town:
        peers = [await town.start(ANN, "ann", alone=True), town.bob]
        assert "all linked" in await notice_of(town, gb.wait_until_equal, peers)


@virtual_time
async def test_notice_is_logged_instead_if_logging_is_configured():
    log = io.StringIO()
    async with open_town(handlers=[logging.StreamHandler(log)]) as town:
        ann = await own_address(town)
        with trio.move_on_after(30):
            await ann.wait_until_caught_up()
        assert not town.lines and log.getvalue().count("waits for a link") == 1


@virtual_time
async def test_wait_for_a_stored_address_is_logged():
    log, store = io.StringIO(), gb.MemoryStore()
    async with open_town(handlers=[logging.StreamHandler(log)]) as town:
        await town.start(ANN, "earlier", "bob", store=store)
        await trio.sleep(2)
        town.network.partition(["ann"])
        ann = await town.start(ANN, "ann", store=store.copy())
        with trio.move_on_after(30):
            await ann.wait_until_caught_up()
        assert log.getvalue().count("waits for a link") == 1


@virtual_time
async def test_stall_without_a_link_advises_lan_once_also_if_a_call_waits_later():
    log = io.StringIO()
    async with open_town([BOB], handlers=[logging.StreamHandler(log)]) as town:
        ann = await no_obstacle(town)
        ann.join("192.168.1.2:7000")
        town.network.partition([ann])
        await ann.submit(ORDER)
        await trio.sleep(30)
        with trio.move_on_after(30):
            await ann.wait_until_caught_up()
        assert log.getvalue().count("--lan") == 1


@virtual_time
async def test_long_download_reports_its_progress_every_ten_seconds():
    async with open_town(link=gb.Link(latency=0.01, bandwidth=4_000)) as town:
        for _ in range(1_799):
            await town.bob.submit(ORDER)
        ann, began = await town.start_ann(), trio.current_time()
        await ann.wait_until_caught_up()
        pattern = r"gossipbook: catching up: ([\d,]+) of about 1,800 entries have arrived"
        counts = [int(re.fullmatch(pattern, line)[1].replace(",", "")) for line in town.lines]
        assert 2 < len(counts) <= (trio.current_time() - began) / 10
        assert all(earlier < later for earlier, later in pairwise(counts))


# ---------------------------------------------------------------- an absent host

PAST = datetime.fromtimestamp(EPOCH_S + 5, UTC)


async def member_without_host(town):
    """Ann and Cat are linked, and Bob, the host, is away."""
    await town.start(3, "cat", "bob")
    ann = await no_obstacle(town)
    town.network.partition([town.bob])
    await trio.sleep(20)
    return ann


@pytest.mark.parametrize("call", ["place", "bill"])
@pytest.mark.parametrize("obstacle", [member_without_host, lost_link])
@pytest.mark.parametrize("is_patient", [False, True])
@virtual_time
async def test_call_says_that_its_order_counts_when_the_host_returns(call, obstacle, is_patient):
    async with open_town([BOB], patient=is_patient) as town:
        ann = await obstacle(town)
        if call == "bill":
            await ann.submit(ORDER)
        with trio.move_on_after(30):
            await CALLS[call](ann)
    host = ann.name_of(town.bob.peer_id)
    (line,) = [line for line in town.lines if "is closing" not in line]
    assert f"the host {host} is away" in line
    assert f"counts when {host} returns" in line and "use `submit`" in line
    assert not (is_patient and "no trade becomes final" in line)


@pytest.mark.parametrize("has_ordinary_market", [False, True])
@virtual_time
async def test_absent_host_is_no_stall_if_all_open_markets_are_patient(has_ordinary_market):
    async with open_town([BOB], patient=True) as town:
        if has_ordinary_market:
            await town.bob.approve(gb.ListMarket(gb.Market("JAM")), wait=True)
        ann = await member_without_host(town)
        await ann.submit(ORDER)
        await trio.sleep(30)
        assert (ann.stall is not None) == ann.finality.stalled == has_ordinary_market
        assert bool(town.lines) == has_ordinary_market


@pytest.mark.parametrize("obstacle", [no_obstacle, member_without_host, lost_link])
@virtual_time
async def test_wait_for_a_patient_market_says_that_it_awaits_the_halt(obstacle):
    async with open_town([BOB], patient=True, closes=PAST) as town:
        ann = await obstacle(town)
        await trio.sleep(2)
        line = await notice_of(town, CALLS["closed"], ann)
    assert "TEA is patient, so wait_until_closed awaits its halt" in line


@virtual_time
async def test_wait_for_a_patient_market_is_silent_before_its_close():
    async with open_town([BOB], patient=True, closes=PAST + timedelta(days=1)) as town:
        ann = await no_obstacle(town)
        with trio.move_on_after(30):
            await ann.wait_until_closed("TEA")
        assert not town.lines


async def restarted_lone_host(town):
    store = gb.MemoryStore()
    options = {"clock": lambda: EPOCH_S + trio.current_time(), "store": store, "bootstrap": ["bob"]}
    transport = town.network.transport("earlier")
    async with gb.open_peer(town.genesis, key(ANN), transport=transport, **options) as ann:
        await ann.place(ORDER, retry=True)
    town.network.partition([town.bob])
    await trio.sleep(10)
    return await town.start(ANN, "ann", store=store, alone=True)


@virtual_time
async def test_restarted_host_says_that_a_close_awaits_a_member_or_a_halt():
    async with open_town([ANN], closes=PAST) as town:
        ann = await restarted_lone_host(town)
        entry_count = ann.entry_count
        line = await notice_of(town, CALLS["closed"], ann)
        assert re.search("orders from this host's absence.*`halt TEA`.*backdate", line)
        assert ann.entry_count == entry_count, "it signs nothing in vain"
        await ann.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))
        with trio.fail_after(1):
            await ann.wait_until_closed("TEA")


@virtual_time
async def test_lone_host_says_that_its_order_awaits_a_member():
    async with open_town([ANN], patient=True) as town:
        line = await notice_of(town, CALLS["place"], await restarted_lone_host(town))
    assert re.search("this host is alone.*count when a member links; use `submit`", line)
