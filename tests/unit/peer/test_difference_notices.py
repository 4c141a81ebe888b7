"""Whatever keeps linked peers' books apart for about ten seconds warns once, with its cause."""

import io
import logging
import re

import pytest
import trio
from support.protocol_driver import key
from support.repetition import distinct, release_except
from support.several_logs import opening, overlapping_ann
from support.shop import ANN, BOB, ORDER
from support.town import EPOCH_S, open_town
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.sync.checkpoint_recheck import divergence_at
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.events import CONTRADICTED, CORRUPT_COPY, STRAY_MEMBER
from gossipbook.identity import short
from gossipbook.peer import causes
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.randomness import SeededRandom
from gossipbook.services import health
from gossipbook.sim.corruption import corrupt

pytestmark = pytest.mark.long

CAT = 3
BOB_ID = short(key(BOB).peer_id)


async def only_line(town, *, within_s=15):
    """Return the one line that a difference causes from now on, after checking its time."""
    await trio.sleep(9)
    assert not town.lines
    await trio.sleep(within_s - 9)
    (line,) = town.lines
    await trio.sleep(40)
    assert town.lines == [line]
    return line


async def linked_ann(town, **options):
    ann = await town.start_ann(**options)
    await trio.sleep(3)
    return ann


def visit(town, number, skew_s):
    """Open a peer whose key is as if loaded, so that it writes a further log."""
    return gb.open_peer(
        town.genesis,
        gb.Keypair.from_seed(key(number).seed),
        transport=town.network.transport(f"visitor {number}"),
        clock=lambda: EPOCH_S + skew_s + trio.current_time(),
        alone=True,
    )


# ---------------------------------------------------------------- clocks


@pytest.mark.parametrize(
    ("skew_s", "text"), [(-300, "300.0 s behind"), (300, "300.0 s ahead"), (-20, "20.0 s behind")]
)
@virtual_time
async def test_either_peer_of_a_pair_names_the_clock(skew_s, text):
    async with open_town() as town:
        await town.start_ann(skew_s=skew_s)
        assert re.search(f"clock is {text}.*NTP", await only_line(town))


@pytest.mark.parametrize(("skew_s", "text"), [(-50, "50.0 s behind"), (50, "50.0 s ahead")])
@virtual_time
async def test_either_of_two_lone_witnesses_names_the_clock(skew_s, text):
    async with open_town([ANN, BOB]) as town:
        ann = await town.start_ann(skew_s=skew_s)
        assert re.search(f"clock is {text}.*NTP", await only_line(town))
        assert "50.0 s" in health.warnings(ann)["clock"]
        assert "50.0 s" in health.warnings(town.bob)["clock"]


@virtual_time
async def test_orders_that_an_outvoted_clock_has_dated_are_named():
    async with open_town() as town:
        await linked_ann(town)
        async with visit(town, CAT, 300) as cat:
            await cat.submit(ORDER)
            cat.join("ann")
            line = await only_line(town)
    assert re.search(rf"orders of {short(cat.peer_id)} are dated 28\d\.\d s ahead.*NTP", line)


@virtual_time
async def test_link_whose_slow_clock_holds_back_our_orders_is_named():
    async with open_town() as town:
        await linked_ann(town)
        cat = await town.start(CAT, "cat", "ann", skew_s=-300)
        line = await only_line(town)
    assert f"the clock of {short(cat.peer_id)} is 300.0 s behind" in line


@virtual_time
async def test_clock_that_an_event_has_logged_is_not_logged_again():
    log = io.StringIO()
    async with open_town(handlers=[logging.StreamHandler(log)]) as town:
        await town.start_ann(skew_s=-300)
        await trio.sleep(30)
        assert not town.lines and log.getvalue().count("300.0 s behind") == 1


# ---------------------------------------------------------------- other causes


@virtual_time
async def test_order_that_follows_an_undelivered_one_is_named():
    async with open_town([ANN]) as town:
        await linked_ann(town)
        await trio.sleep(20)
        unknown = key(9).peer_id
        town.bob.replica.delivery.tips = lambda *_, **__: ((unknown, 5),)
        await town.bob.submit(ORDER)
        line = await only_line(town)
    assert re.search(f"orders of {BOB_ID} are held back.*orders of {short(unknown)}", line)


def withhold_entries(peer):
    outbox = peer.running._outbox
    send = outbox.send

    def send_no_entries(link, message, *arguments, **options):
        if not (isinstance(message, News) and message.runs):
            send(link, message, *arguments, **options)

    outbox.send = send_no_entries


@pytest.mark.parametrize("is_further_log", [False, True])
@virtual_time
async def test_link_that_withholds_its_orders_beside_a_good_one_is_named(is_further_log):
    async with open_town() as town:
        ann = await linked_ann(town)
        if is_further_log:
            cat = await town.enter_async_context(visit(town, CAT, 0))
        else:
            cat = await town.start(CAT, "cat", alone=True)
        withhold_entries(cat)
        await cat.submit(ORDER)
        cat.join("ann")
        line = await only_line(town, within_s=25)
        assert ann.caught_up
    assert f"{short(cat.peer_id)} has announced orders, but does not deliver them" in line


@virtual_time
async def test_only_link_that_does_not_deliver_is_named():
    async with open_town() as town:
        withhold_entries(town.bob)
        await town.start_ann()
        assert "have not delivered what they hold" in await only_line(town)


async def corrupt_bob(town, *, repairs):
    if not repairs:
        town.bob.running.divergences._start_check = lambda _: False
    assert corrupt(town.bob.replica.market("TEA").engine, "book", SeededRandom(1))
    await town.bob.submit(ORDER)


@pytest.mark.parametrize("witnesses", [[], [BOB]])
@virtual_time
async def test_divergence_that_no_repair_ends_is_named_before_its_event(witnesses):
    async with open_town(witnesses) as town:
        ann = await linked_ann(town)
        await corrupt_bob(town, repairs=False)
        line = await only_line(town, within_s=18)
        assert ann.statistics().divergences["unresolved"] == 1
    assert re.search(f"{BOB_ID} holds the same entries but different books.*restart that", line)


@pytest.mark.parametrize("detail", [CONTRADICTED, CORRUPT_COPY])
@virtual_time
async def test_checkpoint_in_doubt_is_named(detail):
    async with open_town([BOB]) as town:
        ann = await linked_ann(town)
        ann._driver._emit(divergence_at(32, "unresolved", detail))
        assert await only_line(town) == f"gossipbook: checkpoint 32 is in doubt: {detail}"


@virtual_time
async def test_peer_on_another_chain_of_seals_says_so(monkeypatch):
    async with open_town([BOB]) as town:
        await linked_ann(town)
        monkeypatch.setattr(final_inspection, "second_history", lambda _: STRAY_MEMBER)
        assert await only_line(town) == f"gossipbook: {STRAY_MEMBER}"


# ---------------------------------------------------------------- strangers


@virtual_time
async def test_stream_of_strangers_with_wrong_clocks_causes_one_line_in_each_period(monkeypatch):
    monkeypatch.setattr(causes, "DIFFERENCE_QUIET_S", 200)
    async with open_town() as town:
        ann = await linked_ann(town)
        counts = []
        for number in range(10, 22):  # 20 s each
            async with visit(town, number, 10**6 * number) as stranger:
                await stranger.submit(ORDER)
                stranger.join("ann")
                await trio.sleep(15)
            await trio.sleep(5)
            counts.append(sum("dated" in line for line in town.lines))
        assert counts[0] == counts[8] == 1 and counts[-1] == 2
        assert health.warnings(ann) == {}  # although their orders are still held back


# ---------------------------------------------------------------- healthy runs


async def trade(peers, seconds, *, pause_s=0.2):
    with trio.move_on_after(seconds):
        while True:
            for peer in peers:
                await peer.submit(ORDER, retry=True)
            await trio.sleep(pause_s)


@pytest.mark.parametrize(
    ("witnesses", "skew_s", "size"),
    distinct(
        [
            ([], 1.9, 2),
            ([], -1.9, 2),
            ([], 40, 3),
            ([ANN], 40, 2),
            ([BOB], -40, 2),
            ([BOB, CAT], 9, 3),
        ],
        in_ci=1,
    ),
)
@virtual_time
async def test_steady_orders_with_clocks_that_are_corrected_are_silent(witnesses, skew_s, size):
    async with open_town(witnesses) as town:
        peers = [town.bob]
        if size == 3:
            peers.append(await town.start(CAT, "cat", "bob"))
        ann = await linked_ann(town, skew_s=skew_s)
        await trade([ann, *peers], 25)
        assert not town.lines and "clock" not in health.warnings(ann)


@pytest.mark.parametrize("witnesses", release_except([[], [ANN]], []))
@virtual_time
async def test_late_orders_after_a_long_partition_on_a_slow_line_are_silent(witnesses):
    async with open_town(witnesses, link=gb.Link(latency=0.1, bandwidth=4_000)) as town:
        ann = await linked_ann(town)
        await trio.sleep(20)
        town.network.partition([ann])
        await trade([town.bob], 300, pause_s=0.25)
        town.network.heal()
        await trade([ann, town.bob], 90, pause_s=1)
        await gb.wait_until_equal([ann, town.bob])
        assert not town.lines


@virtual_time
async def test_long_first_download_is_silent_if_no_call_waits():
    async with open_town(link=gb.Link(latency=0.01, bandwidth=4_000)) as town:
        for _ in range(1_799):
            await town.bob.submit(ORDER)
        ann = await town.start_ann()
        await trio.sleep(25)
        assert not ann.caught_up
        await trio.sleep(60)
        assert ann.caught_up and not town.lines


@pytest.mark.parametrize("witnesses", [[], [BOB]])
@virtual_time
async def test_sleeps_are_silent(witnesses):
    async with open_town(witnesses) as town:
        ann = await linked_ann(town)
        ann.running.expect_pauses(True)
        for slept_s in (5, 60, 1_800):
            await town.bob.submit(ORDER)
            trio.lowlevel.current_clock().jump(slept_s)
            ann._driver.slept_us += slept_s * 10**6
            await trade([town.bob], 20, pause_s=1)
        assert ann.caught_up and not town.lines


@pytest.mark.parametrize("witnesses", [[], [BOB]])
@virtual_time
async def test_divergence_that_is_repaired_is_silent(witnesses):
    async with open_town(witnesses) as town:
        await linked_ann(town)
        await corrupt_bob(town, repairs=True)
        await trio.sleep(40)
        assert town.bob.statistics().divergences["healed"] == 1 and not town.lines


@virtual_time
async def test_first_overlap_is_shown_without_configured_logging():
    async with open_town() as town:
        await linked_ann(town)
        async with visit(town, BOB, 0) as laptop:
            await laptop.submit(ORDER)
            await trio.sleep(1)
            await town.bob.submit(ORDER)
            laptop.join("ann")
            await trio.sleep(30)
    assert sum(f"two logs of {BOB_ID} overlap" in line for line in town.lines) == 1


@virtual_time
async def test_peer_that_leaves_at_once_still_reports_an_overlap(caplog):
    network = gb.MemoryNetwork(link=gb.Link(latency=0.001))
    async with overlapping_ann(network) as (ann, cat):
        ann.join("cat")
        await trio.sleep(20)
        caplog.clear()
        async with opening(network, 4, "visitor", "cat") as visitor:
            await gb.wait_until_equal([cat, visitor])
    assert "overlap" in caplog.text
