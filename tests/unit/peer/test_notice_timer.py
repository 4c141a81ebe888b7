"""The timer of notices, with a script of causes: one step of the script is one second."""

from types import SimpleNamespace

import trio
from support.virtual_time import virtual_time

from gossipbook.peer.notices import Notices
from gossipbook.peer.waiting import Cause


def cause(topic, **options):
    return Cause(topic, topic, **{"patience_s": 3, **options})


async def reports(*, waits=(), standing=()):
    """Return the second and the text of each notice, given the cause in each second."""
    lines, began_s = [], trio.current_time()

    def second():
        return round(trio.current_time() - began_s)

    log = SimpleNamespace(notice=lambda text, level: lines.append((second(), text)))
    causes = SimpleNamespace(
        of_waits=lambda: waits[second()] if waits else None,
        standing=lambda: [standing[second()]] if standing and standing[second()] else [],
    )
    notices = Notices(SimpleNamespace(closing=False, is_real=True, log=log), causes)
    for _ in waits or standing:
        notices.review()
        await trio.sleep(1)
    return lines


@virtual_time
async def test_causes_of_a_wait_that_take_turns_are_each_reported_once():
    assert await reports(waits=[cause("a"), cause("b")] * 8) == [(6, "a"), (7, "b")]


@virtual_time
async def test_second_without_any_cause_begins_the_time_anew():
    script = [*[cause("a")] * 3, None, *[cause("a")] * 4]
    assert await reports(waits=script) == await reports(standing=script) == [(7, "a")]


@virtual_time
async def test_new_subject_begins_the_time_anew_but_is_not_reported_again():
    script = [cause("a", subject=subject) for subject in [1] * 3 + [2] * 4 + [3] * 5]
    assert await reports(standing=script) == [(6, "a")]


@virtual_time
async def test_cause_that_returns_is_reported_only_after_its_quiet_time():
    lasting = cause("a", quiet_s=10)
    assert await reports(standing=[*[lasting] * 4, None, *[lasting] * 10]) == [(3, "a"), (13, "a")]


@virtual_time
async def test_standing_cause_that_a_wait_has_reported_is_not_repeated_after_the_wait():
    waits = [*[cause("a")] * 4, *[None] * 6]
    assert await reports(waits=waits, standing=[cause("a")] * 10) == [(3, "a")]
