"""Limits on the number of unauthenticated connections, and on the connection rate of each source
address.
"""

from functools import partial

import pytest

from gossipbook.transport.admission import (
    CONNECTION_BURST,
    CONNECTIONS_PER_S,
    MAX_SOURCES,
    MAX_UNAUTHENTICATED,
    MAX_UNAUTHENTICATED_PER_SOURCE,
    TOTAL_CONNECTION_BURST,
    TOTAL_CONNECTIONS_PER_S,
    VIOLATION_PENALTY,
    Admission,
    Unauthenticated,
)


class Crowd:
    """An `Admission`, and the names of the connections that it has closed, in order."""

    def __init__(self) -> None:
        self.admission = Admission()
        self.closed: list[str] = []

    def add(self, source: str, name: str = "") -> Unauthenticated:
        return self.admission.add(source, partial(self.closed.append, name or source))

    def fill(self, source: str, count: int) -> None:
        for number in range(count):
            self.add(source, f"{source}{number}")


# ==================================================================== concurrent connections


def test_per_source_limit_evicts_oldest_connection_of_that_source() -> None:
    crowd = Crowd()
    crowd.add("b", "an older one of another source")
    crowd.fill("a", MAX_UNAUTHENTICATED_PER_SOURCE)
    assert crowd.closed == []
    crowd.fill("a", 2)
    assert crowd.closed == ["a0", "a1"]
    assert len(crowd.admission) == 1 + MAX_UNAUTHENTICATED_PER_SOURCE


def test_total_limit_evicts_oldest_connection_of_the_busiest_source() -> None:
    crowd = Crowd()
    crowd.add("honest", "honest")
    sources = MAX_UNAUTHENTICATED // MAX_UNAUTHENTICATED_PER_SOURCE
    for number in range(sources - 1):
        crowd.fill(f"crowd {number} ", MAX_UNAUTHENTICATED_PER_SOURCE)
    crowd.fill("few ", MAX_UNAUTHENTICATED_PER_SOURCE - 1)
    assert len(crowd.admission) == MAX_UNAUTHENTICATED
    assert crowd.closed == []
    crowd.add("newcomer")
    assert crowd.closed == ["crowd 0 0"]
    assert len(crowd.admission) == MAX_UNAUTHENTICATED


def test_many_sources_never_exceed_total_limit() -> None:
    crowd = Crowd()
    for number in range(3 * MAX_UNAUTHENTICATED):
        crowd.add(str(number))
        assert len(crowd.admission) <= MAX_UNAUTHENTICATED
    assert crowd.closed == [str(number) for number in range(2 * MAX_UNAUTHENTICATED)]


def test_remove_is_idempotent_and_exempts_connection_from_eviction() -> None:
    crowd = Crowd()
    first = crowd.add("a", "first")
    crowd.fill("a", MAX_UNAUTHENTICATED_PER_SOURCE - 1)
    for _ in range(2):
        crowd.admission.remove(first)
        assert len(crowd.admission) == MAX_UNAUTHENTICATED_PER_SOURCE - 1
    crowd.add("a", "last")
    assert crowd.closed == []
    crowd.add("a")
    assert crowd.closed == ["a0"]


# ==================================================================== connection rates


def _admitted(
    admission: Admission, source: str, now_s: float, tries: int = 10 * CONNECTION_BURST
) -> int:
    return sum(admission.may_connect(source, now_s) for _ in range(tries))


def test_source_may_connect_in_a_burst_and_then_at_the_sustained_rate() -> None:
    admission = Admission()
    assert _admitted(admission, "a", 1_000) == CONNECTION_BURST
    assert admission.may_connect("b", 1_000)
    assert _admitted(admission, "a", 1_003) == 3 * CONNECTIONS_PER_S
    assert _admitted(admission, "a", 1_000_000) == CONNECTION_BURST, "a pause earns no more"


def test_all_sources_share_one_total_connection_rate_limit() -> None:
    admission = Admission()
    sources = [str(number) for number in range(3 * TOTAL_CONNECTION_BURST)]
    assert sum(admission.may_connect(source, 1_000) for source in sources) == TOTAL_CONNECTION_BURST
    admitted_count = sum(admission.may_connect(source, 1_002) for source in sources)
    assert admitted_count == 2 * TOTAL_CONNECTIONS_PER_S


def test_flooding_source_does_not_drain_total_budget() -> None:
    admission = Admission()
    _admitted(admission, "a", 1_000, tries=100 * TOTAL_CONNECTION_BURST)
    sources = [str(number) for number in range(TOTAL_CONNECTION_BURST - CONNECTION_BURST)]
    assert all(admission.may_connect(source, 1_000) for source in sources)


def test_refused_connection_consumes_no_budget() -> None:
    """An honest peer that shares its source address with a flood still competes for the full
    connection rate.
    """
    admission = Admission()
    _admitted(admission, "a", 1_000)
    admitted_count = sum(admission.may_connect("a", 1_000 + step / 1_000) for step in range(10_000))
    assert admitted_count in range(10 * CONNECTIONS_PER_S - 1, 10 * CONNECTIONS_PER_S + 1)


def test_penalty_temporarily_reduces_connection_budget_of_source() -> None:
    admission = Admission()
    admission.penalize("a", 1_000)
    assert _admitted(admission, "a", 1_000) == CONNECTION_BURST - VIOLATION_PENALTY
    assert _admitted(admission, "b", 1_000) == CONNECTION_BURST
    for _ in range(1_000):
        admission.penalize("a", 1_000)
    assert not admission.may_connect("a", 1_000)
    assert admission.may_connect("a", 1_000 + (CONNECTION_BURST + 1) / CONNECTIONS_PER_S)


@pytest.mark.parametrize("act", [Admission.may_connect, Admission.penalize])
def test_number_of_tracked_sources_is_bounded(act: object) -> None:
    admission = Admission()
    for number in range(2 * MAX_SOURCES):
        admission.may_connect(str(number), 1_000)
        act(admission, str(number), 1_000)  # type: ignore[operator]
        assert len(admission._rates) <= MAX_SOURCES + 1
