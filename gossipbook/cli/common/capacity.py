"""The options `--max-links` and `--no-relay`, and the file descriptors that they require."""

import logging
from dataclasses import replace

import gossipbook as gb
from gossipbook.transport.admission import MAX_UNAUTHENTICATED
from gossipbook.util.descriptors import raise_file_limit

OTHER_DESCRIPTORS = 192
"""The number of file descriptors reserved for the store, services and their clients, outgoing
connection attempts, and extra links to witnesses.
"""

log = logging.getLogger("gossipbook.peer")


def config_for(max_links: int, *, relays: bool) -> gb.GossipConfig:
    """Return the default configuration with every link count capped at ``max_links``."""
    default = gb.GossipConfig()
    return replace(
        default,
        crowd_limit=max_links,
        link_limit=min(default.link_limit, max_links),
        link_target=min(default.link_target, max_links),
        links_dialled=min(default.links_dialled, max_links),
        relay_tunnels=default.relay_tunnels if relays else 0,
    )


def reserve_descriptors(config: gb.GossipConfig) -> None:
    """Raise the soft limit on open files to what a listening peer may need, or log a warning."""
    needed = config.crowd_limit + 2 * config.relay_tunnels + MAX_UNAUTHENTICATED + OTHER_DESCRIPTORS
    soft = raise_file_limit(needed)
    if soft < needed:
        log.warning(
            f"this process may open {soft:,} files, but {config.crowd_limit:,} links and "
            f"{config.relay_tunnels:,} tunnels need up to {needed:,}; raise the limit (`ulimit "
            "-n`, or LimitNOFILE under systemd), or lower --max-links"
        )
