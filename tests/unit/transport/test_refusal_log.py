"""The refusal log: each refused connection is logged with its reason, at a limited rate."""

import logging

import pytest

from gossipbook.transport.refusal_log import LINES_AT_ONCE, RefusalLog


def test_suppressed_refusals_are_counted_in_the_next_log_line(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = 1_000.0
    monkeypatch.setattr("gossipbook.transport.refusal_log.monotonic", lambda: now_s)
    caplog.set_level(logging.INFO, "gossipbook.transport")
    refusals = RefusalLog()
    for _ in range(LINES_AT_ONCE + 1_234):
        refusals.refused("203.0.113.5", "protocol violation")
    assert len(caplog.messages) == LINES_AT_ONCE
    assert caplog.messages[0] == "refused a connection from 203.0.113.5: protocol violation"
    now_s += 1
    refusals.refused("203.0.113.6", "another")
    assert caplog.messages[LINES_AT_ONCE:] == [
        "refused a connection from 203.0.113.6: another (1,234 more before it, not shown)"
    ]
    record = caplog.records[-1]
    assert (record.source, record.reason) == ("203.0.113.6", "another")  # type: ignore[attr-defined]


def test_all_refusals_are_logged_at_debug(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "gossipbook.transport")
    refusals = RefusalLog()
    for _ in range(3 * LINES_AT_ONCE):
        refusals.refused("203.0.113.5", "protocol violation")
    assert len(caplog.messages) == 3 * LINES_AT_ONCE
