"""One stream follows all markets of a network, at bounded cost."""

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection
from itertools import islice, product
from urllib.parse import urlencode

import pytest
import trio
from support.co_op import co_op, tea
from support.virtual_time import real_time
from support.web_client import api_of

import gossipbook as gb
from gossipbook.services.web import channels, feed

SYMBOLS = ["%" * 22 + "".join(marks) for marks in product("#&", repeat=10)]
"""The most markets that a network can have, with symbols whose percent-encoding is the longest."""


def read_snapshots(port):
    """Return the markets of the snapshots on a stream of all markets, until it ends or has all."""
    query = urlencode({"market": SYMBOLS}, doseq=True)
    with closing(HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request("GET", f"/api/stream?{query}")
        with connection.getresponse() as stream:
            messages = (json.loads(line[6:]) for line in stream if line.startswith(b"data: "))
            markets = (message["market"] for message in messages if message["type"] == "snapshot")
            return list(islice(markets, len(SYMBOLS)))


@pytest.mark.long
@pytest.mark.release
@real_time
async def test_stream_of_1024_markets_with_long_symbols_delivers_every_snapshot():
    genesis = gb.Genesis("many", [gb.Market(symbol) for symbol in SYMBOLS])
    async with gb.open_peer(genesis, gb.Keypair.generate()) as peer, api_of(peer) as api:
        markets = await trio.to_thread.run_sync(read_snapshots, api.port)
    assert sorted(markets) == SYMBOLS


def reader_of_many_markets(snapshot):
    """Return a reader whose markets each send ``snapshot`` at once, and a list of the joins."""

    def join(reader):
        joined.append(reader)
        reader.enqueue(snapshot, is_first_snapshot=True)

    joined, reader = [], channels.Reader([join] * 1_024)
    reader.begin("peer")
    return reader, joined


def test_snapshots_are_prepared_only_as_fast_as_the_client_reads():
    async def read():
        reader, joined = reader_of_many_markets("x" * 40_000)
        batches, read_count = reader.messages(), 0
        assert await anext(batches) == ["peer"]
        while read_count < 1_024:
            batch = await anext(batches)
            assert len(batch) <= 2, "a batch ends after 64 KiB"
            assert len(joined) - read_count <= 16
            read_count += len(batch)
        assert not reader.has_lagged.is_set()

    asyncio.run(read())


def test_reader_of_many_markets_lags_only_after_four_changes_of_each():
    reader, _ = reader_of_many_markets("snapshot")
    for _ in range(256 + 4 * 1_023):
        reader.enqueue("change")
    assert not reader.has_lagged.is_set()
    reader.enqueue("change")
    assert reader.has_lagged.is_set()


def test_polls_of_an_idle_market_do_not_read_its_book(monkeypatch):
    cluster = co_op()
    peer, reads = cluster.peers[0], []
    peer.place(tea("buy", "10.00", 1))
    followed, depth = feed.MarketFeed(peer, "TEA", "1m"), peer.depth
    monkeypatch.setattr(peer, "depth", lambda *query: reads.append(query) or depth(*query))
    for _ in range(3):
        peer.place(gb.LimitOrder("JAM", "buy", price=1, quantity=1))
        cluster.run_for(1)
        assert followed.changes() is None
    assert reads == []
