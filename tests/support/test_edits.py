"""Every planted bug still applies to the library, and an edit does what it says."""

import ast
from pathlib import Path

import pytest
from support.edits import Edit, plant

from gossipbook.gossip.overlay import pings
from gossipbook.log.seal import quorum_of
from gossipbook.transport.address import HostPort

TESTS = Path(__file__).parents[1]


def calls_of_edit():
    """Yield each call of ``Edit`` in the tests with its place, and import none of them."""
    for path in sorted({*TESTS.rglob("*.py")} - {Path(__file__)}):
        text = path.read_text("utf-8")
        if "support.edits" in text:
            for node in ast.walk(ast.parse(text)):
                match node:
                    case ast.Call(func=ast.Name(id="Edit") | ast.Attribute(attr="Edit")):
                        yield f"{path.relative_to(TESTS)}:{node.lineno}", node


def test_every_planted_bug_applies():
    calls, problems = [*calls_of_edit()], []
    for place, call in calls:
        try:
            with pytest.MonkeyPatch.context() as monkeypatch:
                plant(Edit(*map(ast.literal_eval, call.args)), monkeypatch)
        except Exception as error:
            problems.append(f"{place}: {error!r}")
    assert calls and not problems, "\n".join(problems)


def test_edits_of_one_function_add_up_and_are_undone():
    bug = [
        Edit("seal.quorum_of", "count // 2 + 1", "100"),
        Edit("seal.quorum_of", "return 100", "count += 3\nreturn 100"),
    ]
    with pytest.MonkeyPatch.context() as monkeypatch:
        plant(bug, monkeypatch)
        assert (quorum_of(4, majority=True), quorum_of(4)) == (100, 5)
    assert (quorum_of(4, majority=True), quorum_of(4)) == (3, 3)


def test_ellipsis_replaces_a_body_or_a_value(monkeypatch):
    pongs = pings.OFFER_PONGS
    plant(Edit("HostPort.__str__", ..., "return self.host"), monkeypatch)
    plant(Edit("pings.OFFER_PONGS", ..., "OFFER_PONGS + 1"), monkeypatch)
    assert (str(HostPort("localhost", 1)), pings.OFFER_PONGS) == ("localhost", pongs + 1)


@pytest.mark.parametrize(
    ("edit", "problem"),
    [
        (Edit("seal.quorum", ..., "pass"), "0 definitions of seal.quorum"),
        (Edit("Peer.now", ..., "pass"), "2 definitions of Peer.now"),
        (Edit("seal.quorum_of", "count // 5", "1"), "'count // 5' 0 times"),
        (Edit("seal.quorum_of", "//", "*"), "'//' 2 times"),
        (Edit("seal.quorum_of", "count // 2", "half(count)"), "does not define half"),
        (Edit("seal.quorum_of", "count // 2", "("), "never closed"),
        (Edit("pings.OFFER_PONGS", "1", "2"), "is a constant"),
    ],
)
def test_edit_that_does_not_fit_is_refused(edit, problem, monkeypatch):
    with pytest.raises((AssertionError, SyntaxError), match=problem):
        plant(edit, monkeypatch)
