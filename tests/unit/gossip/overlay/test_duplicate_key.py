"""Duplicate keys: which of two linked processes may sign with the key that both use."""

import pytest
from support.trio_peers import keypair

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.duplicate_key import RECONNECT_GRACE_US, DuplicateKeys
from gossipbook.gossip.overlay.link import Link

CONFIG, PEER = GossipConfig(), keypair(1).peer_id


def link(process: bytes, *, opened_us: int = 0) -> Link:
    return Link(1, PEER, None, False, opened_us, CONFIG, process)


def test_first_process_owns_key_on_all_of_its_links() -> None:
    use, first, second = DuplicateKeys(), link(b"1"), link(b"2")
    for new_link in (first, second, link(b"1")):
        use.on_link_up(new_link)
    assert use.has_key(first, 0) and use.has_key(link(b"1"), 0)
    assert not use.has_key(second, 0) and not use.on_pong(second)


@pytest.mark.parametrize(
    ("is_alive", "sent_goodbye", "after_us"),
    [(False, False, 0), (False, True, 0), (True, True, 0), (True, False, RECONNECT_GRACE_US)],
)
def test_second_process_owns_key_once_first_is_gone(
    is_alive: bool, sent_goodbye: bool, after_us: int
) -> None:
    use, first, second = DuplicateKeys(), link(b"1"), link(b"2")
    use.on_link_up(first)
    use.on_link_up(second)
    if is_alive:
        assert use.on_pong(first)
    use.on_link_lost(first, second, is_permanent=sent_goodbye)
    if after_us:
        assert not use.has_key(second, after_us - 1)
    assert use.has_key(second, after_us)


def test_live_process_retains_key_across_brief_disconnect() -> None:
    use, first, second = DuplicateKeys(), link(b"1"), link(b"2")
    use.on_link_up(first)
    use.on_link_up(second)
    use.on_pong(first)
    use.on_link_lost(first, second, is_permanent=False)
    assert not use.has_key(second, RECONNECT_GRACE_US - 1)
    again = link(b"1", opened_us=RECONNECT_GRACE_US - 1)
    use.on_link_up(again)
    assert use.has_key(again, 2 * RECONNECT_GRACE_US) and not use.has_key(
        second, 2 * RECONNECT_GRACE_US
    )


def test_links_without_process_id_count_as_one_process() -> None:
    use = DuplicateKeys()
    use.on_link_up(link(b""))
    assert use.has_key(link(b""), 0)
