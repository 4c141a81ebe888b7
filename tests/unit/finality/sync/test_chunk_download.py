"""Checkpoint chunk scheduling, tested against a model of a FIFO bottleneck."""

from heapq import heappop, heappush

import pytest

from gossipbook.finality.sync.chunk_download import ChunkDownload
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.link import Link
from gossipbook.replica.checkpoint import CHUNK_BYTES, Checkpoint


def checkpoint_of(numbers):
    part = b"".join(number.to_bytes(4) * (CHUNK_BYTES // 4) for number in numbers)
    return Checkpoint(1, (), (part,))


def download_of(checkpoint, before=None):
    return ChunkDownload(
        checkpoint.vouched, checkpoint.contents, 0, requests_per_s=200, before=before
    )


def link_of(number, round_trip_us=100_000):
    link = Link(number, bytes([number]) * 32, None, True, 0, GossipConfig())
    link.trips.sent(0, -round_trip_us - 1)
    link.trips.on_pong(0, -1)
    return link


def transfer(chunks, links, bytes_per_s, round_trip_us):
    """Simulate a download through one bottleneck that all links share.

    Return the download's duration, the longest queueing delay in the second half of the download,
    and the number of requests. Times are in seconds.
    """
    checkpoint = checkpoint_of(range(chunks))
    download, arriving = download_of(checkpoint), []
    links = [link_of(number, round_trip_us) for number in range(links)]
    now_us, free_us, queues_us = 0, 0, []
    while not download.is_complete:
        for link, index in download.plan(links, now_us):
            queues_us.append(max(0, free_us - now_us))
            free_us = max(free_us, now_us) + CHUNK_BYTES * 1_000_000 // bytes_per_s
            heappush(arriving, (free_us + round_trip_us, link.id, index))
        now_us = min(now_us + 100_000, arriving[0][0]) if arriving else now_us + 100_000
        while arriving and arriving[0][0] <= now_us:
            _, number, index = heappop(arriving)
            download.add(links[number], index, checkpoint.chunk(index), now_us)
    assert download.checkpoint().parts == checkpoint.parts
    return now_us / 1e6, max(queues_us[chunks // 2 :]) / 1e6, len(queues_us)


@pytest.mark.parametrize("links", [1, 8])
def test_download_saturates_slow_link_with_at_most_one_second_of_queueing(links):
    took_s, queue_s, requests = transfer(50, links, CHUNK_BYTES, 300_000)
    assert took_s < 52 and queue_s <= 1 and requests == 50


@pytest.mark.long
def test_download_saturates_link_with_high_bandwidth_delay_product():
    """At full bandwidth the download takes 10 s. With a fixed window of eight chunks per round trip
    it would take 45 s.
    """
    took_s, queue_s, requests = transfer(600, 1, 60 * CHUNK_BYTES, 600_000)
    assert took_s < 14 and queue_s <= 1 and requests == 600


def test_chunk_is_requested_again_from_same_link_only_if_proven_lost():
    download, link = download_of(checkpoint_of([0])), link_of(1)
    assert download.plan([link], 0) == [(link, 0)]
    assert download.plan([link], 60_000_000) == []
    link.trips.sent(1, 60_000_000)
    link.trips.on_pong(1, 60_100_000)
    assert download.plan([link], 60_100_000) == [(link, 0)]


def test_overdue_chunk_is_requested_from_another_link():
    download, links = download_of(checkpoint_of([0])), [link_of(1), link_of(2)]
    assert download.plan(links, 0) == [(links[0], 0)]
    links[0].heard_us = 3_000_000
    assert download.plan(links, 4_199_999) == []
    assert download.plan(links, 4_200_000) == [(links[1], 0)]


def test_silent_link_gets_the_time_of_a_large_frame():
    download, links = download_of(checkpoint_of([0])), [link_of(1), link_of(2)]
    assert download.plan(links, 0) == [(links[0], 0)]
    assert download.plan(links, 10_199_999) == []
    assert download.plan(links, 10_200_000) == [(links[1], 0)]


def test_chunk_of_a_stale_link_is_requested_from_another_at_once():
    download, links = download_of(checkpoint_of([0])), [link_of(1), link_of(2)]
    assert download.plan(links, 0) == [(links[0], 0)]
    links[0].is_stale = True
    assert download.plan(links[:1], 2_000_000) == []
    assert download.plan(links, 2_000_000) == [(links[1], 0)]


def test_identical_chunks_of_earlier_checkpoint_are_reused():
    old, link = checkpoint_of([1, 2, 3]), link_of(1)
    before = download_of(old)
    for index in (0, 1):
        before.add(link, index, old.chunk(index), 0)
    download = download_of(checkpoint_of([2, 4, 1]), before)
    assert download.progress.received_bytes == 2 * CHUNK_BYTES
    assert download.plan([link], 0) == [(link, 1)]
