"""State sync and bulk fetching over low-bandwidth and high-latency links, in virtual time."""

import logging

import pytest
import trio
import trio.testing
from support.geneses import with_witness_terms
from support.repetition import distinct, repeated
from support.scenario import events_of, limit

import gossipbook as gb
from gossipbook.finality.messages import Chunk, GetChunk, decode_message, encode_message
from gossipbook.gossip.fetching import News
from gossipbook.services.health import problems
from gossipbook.sim import Cluster

RATE = 32_000
SLOW = gb.Link(latency=(0.15, 0.15), bandwidth=RATE)
FAR_AND_SLOW = gb.Link(latency=(1.1, 1.1), bandwidth=RATE)
FAST = gb.Link(latency=(0.005, 0.005))
OFFERS = [limit("sell", 1_000 + step) for step in range(256)]
CHURN = [limit("sell", 5), limit("buy", 5)] * 16


def seal(cluster, orders):
    """Let the first peer submit orders, and wait for their seal."""
    cluster.submit(0, orders)
    cluster.run_for(0.12)


def with_book(orders, *, peers=1, witnesses=1, every=512):
    """Return a cluster in which this many orders rest, and whose early history is pruned."""
    genesis = with_witness_terms(gb.Genesis("lab", [gb.Market("ONE")]), checkpoint_every=every)
    cluster = Cluster(genesis, peers=peers, witnesses=witnesses, link=FAST)
    cluster.run_for(1)
    for _ in range(orders // len(OFFERS)):
        seal(cluster, OFFERS)
    cluster.run_for(2)
    assert cluster.peers[0].replica.checkpoints[0].number > 0
    return cluster


def join(cluster, line):
    """Add a peer whose links all use the link model ``line``."""
    index = len(cluster.peers)
    cluster.set_link(lambda sender, receiver: line if index in (sender, receiver) else FAST)
    return cluster.peers[cluster.join()]


def catch_up(cluster, peer, within_s, meanwhile=lambda: None):
    """Return the seconds until the peer has caught up; ``meanwhile`` runs ten times a second."""
    began_s = cluster.now
    while not peer.caught_up:
        assert cluster.now - began_s < within_s, f"it is still behind: {peer.sync_progress}"
        meanwhile()
        cluster.run_for(0.1)
    return cluster.now - began_s


def checkpoint_bytes(cluster):
    return sum(map(len, cluster.peers[0].replica.checkpoints[-1].parts))


def received(peer, *kinds):
    sizes = peer.statistics().gossip.received_bytes
    return sum(sizes.get(kind, 0) for kind in kinds or sizes)


def withhold(cluster, index, is_withheld):
    peer = cluster.peers[index]
    peer.correct = False
    peer.outgoing = lambda data: not is_withheld(decode_message(data, max_size=len(data)))


def longest_delay(cluster, sender, kinds):
    """Return a function that reports the longest delivery delay of these messages from now on."""
    delays = [0.0]

    def note(sent):
        if sent.sender == sender and sent.kind in kinds:
            delays.extend(at_s - sent.sent_s for at_s in sent.arrives_s)

    cluster.on_message(note)
    return lambda: max(delays)


# ---------------------------------------------------------------- the download


@pytest.mark.long
@pytest.mark.parametrize(("line", "queue_s"), distinct([(SLOW, 1.6), (FAR_AND_SLOW, 3)], in_ci=1))
def test_state_sync_at_256_kbit_has_little_overhead(line, queue_s):
    cluster = with_book(16_384, every=8_192)
    size_bytes, pong_delay = checkpoint_bytes(cluster), longest_delay(cluster, 0, {"Pong"})
    newcomer = join(cluster, line)
    took_s = catch_up(cluster, newcomer, 120)
    byte_ratio, time_ratio = received(newcomer) / size_bytes, took_s / (size_bytes / RATE)
    print(f"{size_bytes:,} bytes: {byte_ratio=:.3f} {time_ratio=:.3f} {pong_delay()=:.2f}")
    assert newcomer.root == cluster.peers[0].root
    assert byte_ratio < 1.1 and time_ratio < 1.5
    assert pong_delay() < line.latency[0] + queue_s, "a chunk alone takes one second"
    assert not events_of(cluster, newcomer.index, gb.PeerDown)


@pytest.mark.long
def test_latency_spike_causes_no_disconnect_or_duplicate_download():
    cluster = with_book(4_096)
    newcomer = join(cluster, SLOW)
    cluster.run_for(4)
    queued = gb.Link(latency=(4.15, 4.15), bandwidth=RATE)
    cluster.set_link(lambda sender, _: queued if sender == 0 else SLOW)
    catch_up(cluster, newcomer, 90)
    assert received(newcomer, "Chunk") < 1.01 * checkpoint_bytes(cluster)
    assert not events_of(cluster, newcomer.index, gb.PeerDown)


@pytest.mark.long
def test_downloaded_checkpoint_chunks_are_kept_after_a_disconnect():
    cluster = with_book(2_048)
    newcomer = join(cluster, SLOW)
    cluster.run_for(5)
    cluster.partition({newcomer.index})
    before = newcomer.sync_progress
    cluster.run_for(30)
    assert 0 < before.received_bytes < before.total_bytes == checkpoint_bytes(cluster)
    assert newcomer.sync_progress == before and not newcomer.peers()
    cluster.heal()
    catch_up(cluster, newcomer, 30)
    assert received(newcomer, "Chunk") < 1.01 * before.total_bytes
    assert newcomer.sync_progress is None


def test_lost_and_reordered_checkpoint_chunks_are_requested_again():
    cluster = with_book(2_048)
    newcomer = join(cluster, gb.Link(latency=(0.02, 0.05), loss=0.2, reordering=0.2))
    catch_up(cluster, newcomer, 30)
    assert newcomer.root == cluster.peers[0].root


@pytest.mark.long
def test_slow_servers_do_not_limit_download_speed():
    """Two of three servers delay each chunk by 3.5 s, just below the timeout. At their pace, the
    download would take 25 s.
    """
    cluster = with_book(2_048, peers=3)
    delayed = []

    def trickle(index):
        def delay(message):
            if not isinstance(message, Chunk):
                return False
            delayed.append(message)
            link = next(link for link, other in cluster.links_of(index) if other == 3)
            data = encode_message(message)
            cluster.call_at(3.5, lambda: cluster.send_raw(index, link, data))
            return True

        withhold(cluster, index, delay)

    trickle(1)
    trickle(2)
    assert catch_up(cluster, join(cluster, gb.Link(latency=(0.02, 0.02))), 45) < 8
    assert delayed


@pytest.mark.long
@pytest.mark.parametrize("peers", repeated([1, 3], in_ci=1))
def test_state_sync_completes_while_other_peers_trade_and_create_checkpoints(peers):
    cluster = with_book(1_024, peers=peers, witnesses=1, every=128)
    server, goals, ticks = cluster.peers[0], set(), iter(range(10_000))
    first = server.running.finality.checkpoints.number
    newcomer = join(cluster, gb.Link(latency=(0.15, 0.15), bandwidth=8_000))
    numbers = set()

    def trade():
        if next(ticks) % 4 == 0:
            cluster.submit_nowait(0, CHURN * 4)
        numbers.add(server.running.finality.checkpoints.number)
        if progress := newcomer.sync_progress:
            goals.add(progress.checkpoint)

    catch_up(cluster, newcomer, 150, trade)
    assert len(numbers) > 3 and goals == {first}, "one download, across several checkpoints"
    assert newcomer.entry_count >= server.entry_count - 12, "only the last 5 s may be missing"
    cluster.run_until_converged(30)
    cluster.run_for(10)
    assert server.replica.checkpoints[0].number > first, "the pin is released"
    assert not events_of(cluster, newcomer.index, gb.FellBehind | gb.PeerDown)
    assert newcomer.root == server.root


@pytest.mark.long
def test_checkpoint_download_delays_pruning_by_at_most_32_checkpoints():
    genesis = with_witness_terms(gb.Genesis("lab", [gb.Market("ONE")]), checkpoint_every=16)
    cluster = Cluster(genesis, peers=2, witnesses=1, link=FAST)
    cluster.run_for(1)
    server, kept = cluster.peers[0], []
    seal(cluster, CHURN[:16])
    cluster.run_for(0.5)
    pinned, ((link, _),) = server.running.finality.checkpoints.number, cluster.links_of(1)
    cluster.peers[1].outgoing = lambda data: data[1] in (8, 9, 19)  # Ping, Pong, GetChunk
    for _ in range(36):
        cluster.send_raw(1, link, encode_message(GetChunk(pinned, 0)))
        seal(cluster, CHURN[:16])
        kept.append(len(server.replica.checkpoints))
    assert 33 <= max(kept) <= 34 and kept[-1] <= 3


# ---------------------------------------------------------------- entries and seals


def with_history(batches, batch, *, witnesses=1):
    """Return a cluster that has pruned nothing, with a seal for each batch."""
    genesis = with_witness_terms(gb.Genesis("lab", [gb.Market("ONE")]), checkpoint_every=1_000_000)
    cluster = Cluster(genesis, peers=witnesses, witnesses=witnesses, link=FAST)
    cluster.run_for(1)
    for _ in range(batches):
        seal(cluster, batch)
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("line", distinct([SLOW, FAR_AND_SLOW], in_ci=1))
def test_entries_arrive_at_line_speed_without_duplicates(line):
    cluster = with_history(60, CHURN * 8)
    pong_delay = longest_delay(cluster, 0, {"Pong"})
    newcomer = join(cluster, line)
    took_s = catch_up(cluster, newcomer, 120)
    statistics = newcomer.statistics().gossip
    assert newcomer.finality.seal == cluster.peers[0].finality.seal
    assert statistics.duplicate_entries == 0
    assert took_s < 1.2 * received(newcomer) / RATE + 16 * line.latency[0]
    assert pong_delay() < line.latency[0] + 3


@pytest.mark.long
def test_seal_requests_are_pipelined():
    """One request per round trip would take 15 round trips, or 33 s, for these 240 seals."""
    cluster = with_history(240, [limit()])
    sent = []
    cluster.on_message(lambda message: message.kind == "Seals" and sent.append(message))
    newcomer = join(cluster, gb.Link(latency=(1.1, 1.1)))
    took_s = catch_up(cluster, newcomer, 60)
    assert took_s < 24 and newcomer.finality.seal == 240
    seals = sum(len(decode_message(s.data, max_size=1 << 20).seals) for s in sent)
    assert seals < 1.15 * 240


@pytest.mark.long
def test_witness_with_a_slow_uplink_keeps_voting_while_serving_state_sync():
    cluster = with_book(4_096, peers=2, witnesses=2)
    cluster.set_link(lambda sender, _: SLOW if sender < 2 else FAST)
    newcomer, waits = cluster.peers[cluster.join()], []
    while not newcomer.caught_up:
        began_s = cluster.now
        cluster.peers[1].place(limit())
        waits.append(cluster.now - began_s)
        assert cluster.now < 90
    assert len(waits) > 3 and max(waits) < 2
    assert not any(events_of(cluster, index, gb.PeerDown) for index in range(3))


@pytest.mark.long
def test_burst_of_orders_does_not_starve_pings():
    """Pushing all 240 kB would occupy the link for 15 s."""
    cluster = with_history(1, [limit()], witnesses=2)
    cluster.set_link(gb.Link(latency=(0.15, 0.15), bandwidth=16_000))
    pong_delay = longest_delay(cluster, 0, {"Pong"})
    for _ in range(100):
        cluster.submit_nowait(0, CHURN * 8)
        cluster.run_for(0.08)
    cluster.run_until_converged(60)
    assert pong_delay() < 6
    assert not events_of(cluster, 1, gb.PeerDown)


@pytest.mark.long
def test_backfill_on_a_slow_high_latency_link_fetches_each_block_once():
    genesis = with_witness_terms(gb.Genesis("lab", [gb.Market("ONE")]), checkpoint_every=256)
    cluster = Cluster(genesis, peers=1, witnesses=1, link=FAST)
    cluster.run_for(1)
    for _ in range(12):
        seal(cluster, CHURN * 8)
    cluster.run_for(1)
    newcomer, blocks = join(cluster, FAR_AND_SLOW), cluster.peers[0].store.blocks
    cluster.run_for(60)
    assert newcomer.store.blocks == blocks
    assert newcomer.statistics().gossip.sent_count["GetBlock"] == len(blocks)


# ---------------------------------------------------------------- caught up


@pytest.mark.long
@pytest.mark.parametrize("kind", [Chunk, News])
def test_new_peer_is_not_caught_up_while_its_only_neighbour_withholds_data(kind):
    cluster = with_book(1_024, every=256)
    cluster.peers[0].place(limit())
    withhold(cluster, 0, lambda message: isinstance(message, kind))
    newcomer = join(cluster, FAST)
    cluster.run_for(30)
    assert not newcomer.caught_up and "books" in problems(newcomer)
    cluster.peers[0].outgoing = None
    catch_up(cluster, newcomer, 10)
    assert newcomer.root == cluster.peers[0].root


def test_empty_neighbour_does_not_make_a_syncing_peer_caught_up():
    cluster = with_book(1_024, every=256)
    withhold(cluster, 0, lambda message: isinstance(message, Chunk))
    newcomers = [cluster.peers[cluster.join()] for _ in range(2)]
    cluster.run_for(20)
    assert all(len(peer.peers()) == 2 and not peer.caught_up for peer in newcomers)


@pytest.mark.long
def test_peer_with_a_long_round_trip_time_stays_caught_up_and_can_sign():
    cluster = with_history(1, [limit()], witnesses=2)
    newcomer = join(cluster, FAR_AND_SLOW)
    cluster.run_for(3.5)  # the handshake
    cluster.submit(newcomer.index, limit())
    catch_up(cluster, newcomer, 20)
    for step in range(200):
        cluster.submit_nowait(step % 2, limit())
        cluster.run_for(0.1)
    assert not events_of(cluster, newcomer.index, gb.FellBehind)
    assert newcomer.statistics().gossip.fetch_timeouts == 0


@pytest.mark.long
def test_state_sync_progress_appears_in_the_health_report_and_the_log(caplog):
    trio.run(check_progress, caplog, clock=trio.testing.MockClock(autojump_threshold=0))


async def check_progress(caplog):
    keys = [gb.Keypair.from_seed(bytes([seed]) * 32) for seed in (1, 2)]
    genesis = gb.Genesis(
        "lab", [gb.Market("ONE")], witnesses=[keys[0].peer_id], checkpoint_every=512
    )
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.15, 0.15), bandwidth=10_000))
    caplog.set_level(logging.INFO, "gossipbook.peer")
    async with gb.open_peer(genesis, keys[0], transport=network.transport("a")) as server:
        for _ in range(8):
            await server.place(OFFERS)
        await trio.sleep(1)
        transport = network.transport("b")
        async with gb.open_peer(genesis, keys[1], transport=transport, bootstrap=["a"]) as peer:
            await trio.sleep(12)
            progress = peer.sync_progress
            assert 0 < progress.received_bytes < progress.total_bytes
            assert problems(peer)["books"] == f"not caught up: {progress}"
            (logged,) = [line for line in caplog.messages if line.startswith("fetching")]
            assert logged.startswith("fetching checkpoint 8: ") and " of 203 kB (" in logged
    assert str(gb.SyncProgress(7, 500_000, 2_000_000)) == (
        "fetching checkpoint 7: 500 of 2,000 kB (25%)"
    )


# ---------------------------------------------------------------- relinking


@pytest.mark.parametrize("apart_s", [30, 37, 44])
def test_witnesses_relink_within_a_dial_timeout_and_a_handshake(apart_s):
    cluster = Cluster(
        gb.Genesis("lab", [gb.Market("ONE")]), peers=2, witnesses=2, link=FAR_AND_SLOW
    )
    cluster.run_for(20)
    cluster.partition({0})
    cluster.run_for(apart_s)
    assert not cluster.peers[0].peers()
    cluster.heal()
    cluster.run_for(3.7 + 3.3)
    assert all(peer.peers() for peer in cluster.peers)
