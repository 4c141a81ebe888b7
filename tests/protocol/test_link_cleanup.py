"""Nothing stays of a link that has ended, in any part of the protocol."""

import gc
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType

import pytest
from support.scenario import cluster_of, limit

import gossipbook as gb
from gossipbook.gossip.link import Link
from gossipbook.protocol.machine import GossipProtocol

FIRST_LINK = 7_000_000_000_000
"""No other number in a protocol is near."""


def reachable(root: object) -> Iterator[object]:
    """Everything that ``root`` keeps alive, except for code."""
    seen, rest = {id(root)}, [root]
    while rest:
        found = rest.pop()
        yield found
        held = (
            found.__closure__ or () if isinstance(found, FunctionType) else gc.get_referents(found)
        )
        for item in held:
            if id(item) not in seen and not isinstance(item, type | ModuleType | CodeType):
                seen.add(id(item))
                rest.append(item)


def links_kept(protocol: GossipProtocol) -> set[int]:
    """The ids of all links of which something is left."""
    kept = set()
    for found in reachable(protocol):
        if isinstance(found, Link):
            kept.add(found.id)
        elif type(found) is int and FIRST_LINK <= found < 2 * FIRST_LINK:
            kept.add(found)
    return kept


@pytest.mark.long
def test_no_part_keeps_anything_of_links_that_have_ended() -> None:
    cluster = cluster_of(5, seed=3, witnesses=4, link=gb.Link(loss=0.1))
    stays = cluster.peers[0]
    stays.next_link = FIRST_LINK
    cluster.run_for(1)
    for turn in range(30):
        cluster.crash(1 + turn % 4)
        cluster.submit_nowait(1 + (turn + 1) % 4, limit("buy", 100 + turn))
        cluster.run_for(0.2)
        cluster.restart(1 + turn % 4)
        cluster.run_for(1)
    assert stays.next_link > FIRST_LINK + 30
    linked = {link.id for link in stays.running.links}
    assert len(linked) == 4
    assert links_kept(stays.running) == linked
