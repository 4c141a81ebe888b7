"""Which of two processes with one key has it, told by a list of what happens."""

from __future__ import annotations

import pytest
from support.trio_peers import keypair

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.duplicate_key import RETURN_US, KeyUse
from gossipbook.gossip.link import Link

CONFIG, PEER = GossipConfig(), keypair(1).peer_id


def link(process: bytes, *, opened_us: int = 0) -> Link:
    return Link(1, PEER, None, False, opened_us, CONFIG, process)


def test_the_first_process_has_the_key_over_all_its_links() -> None:
    use, first, second = KeyUse(), link(b"1"), link(b"2")
    for one in (first, second, link(b"1")):
        use.linked(one)
    assert use.has_key(first, 0) and use.has_key(link(b"1"), 0)
    assert not use.has_key(second, 0) and not use.answered(second)


@pytest.mark.parametrize(
    ("lives", "said_goodbye", "after_us"),
    [(False, False, 0), (False, True, 0), (True, True, 0), (True, False, RETURN_US)],
)
def test_the_second_has_it_once_the_first_is_gone(
    lives: bool, said_goodbye: bool, after_us: int
) -> None:
    use, first, second = KeyUse(), link(b"1"), link(b"2")
    use.linked(first)
    use.linked(second)
    if lives:
        assert use.answered(first)
    use.lost(first, second, for_good=said_goodbye)
    if after_us:
        assert not use.has_key(second, after_us - 1)
    assert use.has_key(second, after_us)


def test_a_process_that_lives_may_lose_its_link_for_a_moment() -> None:
    use, first, second = KeyUse(), link(b"1"), link(b"2")
    use.linked(first)
    use.linked(second)
    use.answered(first)
    use.lost(first, second, for_good=False)
    assert not use.has_key(second, RETURN_US - 1)
    again = link(b"1", opened_us=RETURN_US - 1)
    use.linked(again)
    assert use.has_key(again, 2 * RETURN_US) and not use.has_key(second, 2 * RETURN_US)


def test_processes_that_do_not_tell_are_one() -> None:
    use = KeyUse()
    use.linked(link(b""))
    assert use.has_key(link(b""), 0)
