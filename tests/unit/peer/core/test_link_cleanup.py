"""Leak check: no component of the protocol retains state for a closed link."""

import gc
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType

import pytest
from support.scenario import cluster_of, limit

import gossipbook as gb
from gossipbook.gossip.overlay.link import Link
from gossipbook.peer.core.machine import GossipProtocol

FIRST_LINK = 7_000_000_000_000
"""The first link id, far from every other integer in the protocol, so that ids are recognizable."""


def reachable(root: object) -> Iterator[object]:
    """Yield every object reachable from ``root``, except types, modules and code."""
    seen, stack = {id(root)}, [root]
    while stack:
        found = stack.pop()
        yield found
        held = (
            found.__closure__ or () if isinstance(found, FunctionType) else gc.get_referents(found)
        )
        for item in held:
            if id(item) not in seen and not isinstance(item, type | ModuleType | CodeType):
                seen.add(id(item))
                stack.append(item)


def referenced_link_ids(protocol: GossipProtocol) -> set[int]:
    """Return the ids of all links that the protocol still references, by object or by id."""
    link_ids = set()
    for found in reachable(protocol):
        if isinstance(found, Link):
            link_ids.add(found.id)
        elif type(found) is int and FIRST_LINK <= found < 2 * FIRST_LINK:
            link_ids.add(found)
    return link_ids


@pytest.mark.long
def test_no_component_retains_state_of_closed_links() -> None:
    cluster = cluster_of(5, seed=3, witnesses=4, link=gb.Link(loss=0.1))
    survivor = cluster.peers[0]
    survivor.next_link = FIRST_LINK
    cluster.run_for(1)
    for turn in range(30):
        cluster.crash(1 + turn % 4)
        cluster.submit_nowait(1 + (turn + 1) % 4, limit("buy", 100 + turn))
        cluster.run_for(0.2)
        cluster.restart(1 + turn % 4)
        cluster.run_for(1)
    assert survivor.next_link > FIRST_LINK + 30
    cluster.set_link(gb.Link())  # so that the last dial succeeds
    cluster.run_for(5)
    linked = {link.id for link in survivor.running.links}
    assert len(linked) == 4
    assert referenced_link_ids(survivor.running) == linked
