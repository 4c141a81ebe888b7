"""Messages that can reach the prompt advise only what can be typed there."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, GENESIS, desk

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt.commands import prompt
from gossipbook.cli.prompt.members import describe_stall, summarize_stall
from gossipbook.gossip.framework.witness_events import TimeGap, with_time_gaps

PACKAGE = Path(gb.__file__).parent
SOURCES = (
    "peer/core/view.py peer/core/final_view.py peer/core/machine.py cli/prompt cli/common/terms.py "
    "gossip replica ledger finality/plans.py finality/overlay finality/replica finality/signing "
    "finality/sync finality/consensus"
)
SHELL_WORDS = {"gossipbook", "sudo", *gossipbook.list_commands(None)}  # `ask`, for example
ONLY_AT_STARTUP = {("checkpoint", "latest_seal.py")}
PYTHON_ADVICE = r"\w\(\)|\b[A-Z]\w+\(|force|reduce_by|`membership`"


def quoted_words(path: Path) -> Iterator[str]:
    """Yield the first word of each backquoted text in a module's strings, except docstrings."""
    nodes = list(ast.walk(ast.parse(path.read_text("utf-8"))))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if isinstance(node, ast.Constant) and type(node.value) is str and node not in docstrings:
            yield from re.findall(r"(?<![^\s(])`([a-z][\w-]*)", node.value)


@pytest.mark.long
def test_backquoted_advice_begins_with_a_command_or_option_of_the_prompt() -> None:
    words = {
        spelling.removeprefix("--")
        for command in prompt.commands.values()
        for parameter in command.params
        for spelling in parameter.opts
        if spelling.startswith("--")
    }
    known = {*prompt.commands, *words, *SHELL_WORDS}
    found = {
        (word, path.name)
        for source in map(PACKAGE.joinpath, SOURCES.split())
        for path in ([source] if source.is_file() else source.rglob("*.py"))
        for word in quoted_words(path)
    }
    assert ("members", "plans.py") in found
    assert [(word, file) for word, file in found - ONLY_AT_STARTUP if word not in known] == []


@virtual_time
@pytest.mark.parametrize(
    ("has_witnesses", "lines"),
    [
        (True, ["admit bob"]),
        (True, ["buy 1 1", "replace 1"]),
        (True, ["buy 5 1", "replace 1 quantity 2 reduce 1"]),
        (True, ["list btc-usd tick 0.25", "list btc-usd tick 0.1"]),
        (True, [f"list S{number}" for number in range(65)]),
        (False, [f"remove {BOB.peer_id.hex()}"]),
        (False, ["ledger"]),
    ],
)
async def test_error_gives_no_advice_that_only_python_can_follow(
    has_witnesses: bool, lines: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gossipbook.peer.final.conditions.SEALED_WITHIN_S", 0)
    async with desk(ALICE, GENESIS if has_witnesses else GENESIS.changed(witnesses=[])) as alice:
        for line in lines[:-1]:
            await alice.do(line)
        with pytest.raises(gb.GossipbookError) as caught:
            await alice.do(lines[-1])
    assert not re.search(PYTHON_ADVICE, str(caught.value))


@virtual_time
async def test_members_has_the_remedy_that_a_stall_notification_omits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    witnesses = gb.WitnessStatus(ALICE.peer_id), gb.WitnessStatus(BOB.peer_id, "lost votes")
    stall = gb.FinalityStalled(4, 3, witnesses * 2, "faults")
    assert summarize_stall(stall) == (
        "no trade becomes final: too few witnesses are able to vote. Waiting cannot help: see "
        "`members`"
    )
    async with desk(ALICE) as alice:
        monkeypatch.setattr(gb.Peer, "stall", stall)
        assert "restart it once with --alone" in describe_stall(alice.peer)[-1].text
        monkeypatch.undo()


@virtual_time
async def test_members_states_the_time_gap_of_a_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    stall = with_time_gaps(gb.FinalityStalled(2, 2), (TimeGap(BOB.peer_id, -2_300),))
    async with desk(ALICE) as alice:
        monkeypatch.setattr(gb.Peer, "stall", stall)
        _, gap, remedy = describe_stall(alice.peer)
        monkeypatch.undo()
    assert gap.text == "a proposal of bob arrived with a date 2.3 s behind this peer's time"
    assert "its disk, its load and its clock" in remedy.text
