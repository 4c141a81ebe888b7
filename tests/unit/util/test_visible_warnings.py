"""Warnings on stderr: their control characters, and how a program silences them."""

import io
import logging
from contextlib import redirect_stderr

from support.unconfigured import use_log_handlers

from gossipbook.peer.event_log import EventLog


def warn(text, *, is_configured=False):
    output = io.StringIO()
    handlers = [logging.StreamHandler(output)] if is_configured else []
    use_log_handlers(*handlers)
    with redirect_stderr(output):
        EventLog(bytes(32)).notice(text, level=logging.WARNING)
    return output.getvalue()


def test_control_characters_are_escaped_on_stderr_and_in_the_log():
    assert warn("bob\x1b[2J\u202e 5%s") == "gossipbook: bob\\x1b[2J\\u202e 5%s\n"
    assert warn("two\nlines") == "gossipbook: two\\nlines\n"
    assert warn("bob\x1b[2J\u202e 5%s", is_configured=True) == "bob\\x1b[2J\\u202e 5%s\n"


def test_level_of_the_library_logger_silences_warnings(caplog):
    with caplog.at_level(logging.ERROR, "gossipbook"):
        assert warn("a notice") == ""
