"""What must hold between any two inputs of a protocol object, whatever was said to it.

Two kinds of rules: limits on what strangers can make a peer keep (promise 7), and agreements
between tables that describe the same thing twice, whose breaking would show much later. The checks
look into private fields, on purpose: a leak is not visible from outside.
"""

from __future__ import annotations

from collections import Counter

from gossipbook.gossip.divergence import MOST_REMEMBERED
from gossipbook.gossip.forks import MAX_SEARCHES
from gossipbook.gossip.interface import LinkId
from gossipbook.gossip.requests import Requests
from gossipbook.log.author_log import MAX_WAITING, MAX_WAITING_BYTES, AuthorLog
from gossipbook.log.frontier import Head
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.sync.backfill import BLOCKS_AT_ONCE
from gossipbook.sync.block_exchange import MAX_READS_PER_LINK
from gossipbook.sync.local_blocks import MAX_UNWRITTEN
from gossipbook.sync.state_sync import ANSWER_TIMEOUT_US


def most_firings(delta_us: int) -> int:
    """How often a peer's timer may fire in so much time; beyond, it is busy doing nothing."""
    return 60 + 1_200 * delta_us // 1_000_000


def most_blocks(delta_us: int) -> int:
    """Return how many blocks a link may get in this time: 400 at once, and 400 a second."""
    return 400 + MAX_READS_PER_LINK + 400 * delta_us // 1_000_000


def check_state(protocol: GossipProtocol, *, bootstrap: int) -> None:
    """Every rule of this page."""
    check_links(protocol)
    check_addresses(protocol, bootstrap)
    check_verifying(protocol)
    check_fetches(protocol)
    check_logs(protocol)
    check_timers(protocol)
    check_own(protocol)
    check_ledger(protocol)
    at_most("audited cuts", len(protocol.divergences._audited), MOST_REMEMBERED)
    at_most("peers not heard for now", len(protocol.divergences._not_before_us), MOST_REMEMBERED)


def check_links(protocol: GossipProtocol) -> None:
    """One link a peer, and what is kept about it within limits."""
    config, links = protocol.config, protocol._peering.links
    at_most("links", len(links), config.link_limit + config.link_target)
    assert set(protocol._peering.by_peer) == {link.peer_id for link in links.values()}
    assert all(links[link.id] is link for link in protocol._peering.by_peer.values())
    authors = len(protocol.replica.logs)
    strangers = config.unknown_authors_limit
    for link in links.values():
        at_most(
            "strangers claimed over a link",
            protocol._fetching.reliability[link].unknown_authors,
            strangers,
        )
        at_most("authors known of a link", len(link.known), strangers + authors)
        at_most("proofs shown over a link", len(protocol._forks._proven[link]), authors)
    if protocol._forks._searches:
        searches = Counter(link for link, _ in protocol._forks._searches)
        assert set(searches) <= set(links), "a search for a fork over a link that is gone"
        at_most("searches for forks over a link", max(searches.values()), MAX_SEARCHES)


def check_addresses(protocol: GossipProtocol, bootstrap: int) -> None:
    """The address book agrees with itself and is bounded; so are bans and what is remembered."""
    book, limit = protocol.address_book, protocol.config.address_book_limit
    at_most("addresses", len(book), limit + bootstrap + len(protocol._peering.links))
    at_most("bans", len(book._banned_until_us), limit)
    at_most("remembered peers", len(protocol._peering._remembered), limit)
    for peer_id, address in book._by_id.items():
        assert book._peers[address].peer_id == peer_id, "an address of somebody else"
    nameless = sum(known.peer_id is None for known in book._peers.values())
    assert book._nameless_count == nameless
    assert protocol.own_id not in book._by_id, "it knows itself as a peer"


def check_verifying(protocol: GossipProtocol) -> None:
    """Signatures under way are limited by link, and accounted to the byte."""
    config = protocol.config
    limit = config.verifying_bytes_limit + config.max_frame_bytes
    pending: dict[LinkId, int] = {}
    ids = set()
    for one in protocol._relay._checking.values():
        pending[one.link] = pending.get(one.link, 0) + one.size_bytes
        ids.update([entry.id for entry in one.entries])
    for link in protocol._peering.links.values():
        assert protocol.verifying_bytes(link.id) == pending.get(link.id, 0), "bytes are miscounted"
        at_most("bytes of a link being verified", protocol.verifying_bytes(link.id), limit)
    assert protocol._relay._checking_ids.keys() <= ids, "an entry is taken for one being verified"


def check_fetches(protocol: GossipProtocol) -> None:
    """Orders for entries: few an author and a link, each with somebody to come from, none
    forgotten."""
    config, fetcher = protocol.config, protocol._fetching._requests
    loads = dict.fromkeys(fetcher._link_load, 0)
    for ranges in fetcher.on_order.values():
        at_most("fetches of an author", len(ranges), config.fetches_per_author)
        for one in ranges:
            assert one.first < one.end
            assert one.link in protocol._peering.links, "entries on order from a link that is gone"
            loads[one.link] += one.end - one.first
    assert loads.keys() <= protocol._peering.links.keys(), "the load of a link that is gone"
    assert loads == fetcher._link_load, "entries on order are miscounted"
    for load in loads.values():
        most = config.chunk_entries * config.fetches_per_link
        at_most("entries on order from a link", load, most)
    check_wake(protocol, fetcher)


def check_wake(protocol: GossipProtocol, fetcher: Requests) -> None:
    """What is missing will be asked for, and what was asked for will be given up; after a
    pause, if a checkpoint may come instead."""
    paused_until_us = protocol._fetching._paused_until_us
    at_most("a pause in fetching", paused_until_us - protocol.now_us, ANSWER_TIMEOUT_US)
    if not (fetcher._due_us or fetcher.on_order) or protocol._peering.has_left:
        return
    due = [*fetcher._due_us.values()]
    due += [fetcher._deadline_us(one) for ranges in fetcher.on_order.values() for one in ranges]
    assert fetcher.wake_us is not None and fetcher.wake_us <= min(due), "a fetch is forgotten"
    latest = max(min(due), protocol.now_us, paused_until_us)
    assert protocol._outbox._due_us["fetch"] <= latest, "nobody wakes the fetcher"


def check_logs(protocol: GossipProtocol) -> None:
    """Logs are chains, cut at a proven fork or behind what is sealed, and the frontier says what
    they say."""
    replica = protocol.replica
    entries = 0
    for author, log in replica.logs.items():
        assert log.author == author
        entries += log.length
        head = Head(author, log.length, log.head_id, log.forked_at)
        assert replica.frontier.get(author) == head, f"{head} is not what the frontier says"
        if log.forked_at is not None:
            end = max(log.forked_at, log.sealed_length)
            assert log.length <= end, "what follows a fork counts"
        check_log(log)
    assert replica.entry_count == entries, f"{entries} entries, counted {replica.entry_count}"
    assert replica.rebuilt_count == 0, f"an engine failed: {replica._faults}"


def check_log(log: AuthorLog) -> None:
    """The newest entry follows the one before it; what waits is counted, and cannot count yet."""
    before = log.entries[-2:-1]
    for entry in log.entries[-1:]:
        assert entry.seq == log.length - 1 and (not before or entry.prev == before[0].id)
    if not log._waiting:
        assert log._waiting_bytes == 0
        return
    at_most("waiting entries", log.waiting_count, MAX_WAITING)
    at_most("bytes of waiting entries", log._waiting_bytes, MAX_WAITING_BYTES)
    assert log._waiting_bytes == sum(entry.size_bytes for entry in log._waiting.values())
    assert all(seq > log.length for seq in log._waiting), "what waits could count"


def check_timers(protocol: GossipProtocol) -> None:
    """Whatever is due will be done: the earliest deadline was announced."""
    if protocol._outbox._due_us:
        announced_us = protocol._outbox._announced_us
        assert announced_us is not None and announced_us <= min(protocol._outbox._due_us.values())
    if protocol.replica.needs_settling and not protocol._peering.has_left:
        assert "settle" in protocol._outbox._due_us, "the books wait, and nobody settles them"
    if protocol.replica.next_release_ms is not None and not protocol._peering.has_left:
        assert "release" in protocol._outbox._due_us, "entries are held back for ever"


def check_own(protocol: GossipProtocol) -> None:
    """One own entry in flight, and a token that tells of it; no submit waits for nothing."""
    own = protocol.own
    assert (own.in_flight is not None) == (protocol._saver.own_token is not None)
    if own.queued_count and own.in_flight is None and not protocol._peering.has_left:
        is_early = (
            own.permission.is_confirmed
            and own.permission.clock_error(protocol._outbox.now) is not None
        )
        waits_for = "ping" if is_early else "confirm"  # with each ping we look at the time again
        assert waits_for in protocol._outbox._due_us, "submits wait, and nobody will answer them"


def check_ledger(protocol: GossipProtocol) -> None:
    """Reads, fetches and unwritten blocks are bounded, and no fetch is forgotten."""
    backfill = protocol.backfill
    exchange = backfill._exchange
    for link in protocol._peering.links.values():
        at_most("block reads for a link", exchange._states[link].reads, MAX_READS_PER_LINK)
    at_most("blocks that backfill loads", backfill._pass.loading, BLOCKS_AT_ONCE)
    at_most("fetched blocks in memory", len(protocol.blocks._fetched), 2 * MAX_UNWRITTEN)
    if exchange._fetches and not protocol._peering.has_left:
        assert "fetch blocks" in protocol._outbox._due_us, "a block is waited for without end"


def at_most(what: str, value: int, limit: int) -> None:
    assert value <= limit, f"{what}: {value}, where at most {limit} are allowed"
