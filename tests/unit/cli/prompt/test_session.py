"""Dispatch at the prompt: accepted spellings, arbitrary input, and help."""

import json

import click
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, GENESIS, desk

import gossipbook as gb
from gossipbook.cli.common.output import Answer
from gossipbook.cli.prompt.commands import prompt
from gossipbook.cli.prompt.session import Session

pytestmark = virtual_time


@pytest.mark.long
@given(
    st.lists(
        st.one_of(
            st.sampled_from([*prompt.commands, "1", "#2", "50.5", "market", "in", "all", "price"]),
            st.text(max_size=80),
        ),
        max_size=6,
    )
)
@settings(deadline=None)
async def test_arbitrary_line_is_answered_or_refused_briefly(words: list[str]) -> None:
    async with gb.open_peer(GENESIS, ALICE) as peer:
        try:
            answer = await Session(peer).answer(" ".join(words))
            assert json.dumps(answer.fields) and all(line.text is not None for line in answer.lines)
        except gb.GossipbookError as error:
            assert len(str(error)) < 600
        except click.exceptions.Exit:
            assert words, "an empty line must not exit"


async def test_line_accepts_any_case_spacing_and_option_order() -> None:
    async with desk(ALICE) as alice:
        for line in (
            "  BUY 1   50 ",
            "buy 1 50 gtc",
            "buy 1 50 POST in btc-usd",
            "buy 1 50 in BTC-USD post",
        ):
            assert (await alice.output(line))[0].endswith("buy 1.0 at 50.0 in BTC-USD: resting")
        assert (await alice.do("cancel #1 2 #1")).fields["orders"][1]["number"] == "2"
        assert await alice.output("buy 1 50 id 7") == await alice.output("buy 1 50 id 7")
        assert alice.peer.entry_count == 6, "a repeated id must place one order"
        for line in ("", "   ", "# a remark", "#remark"):
            assert await alice.do(line) == Answer([], {})
        for line in ("quit", "EXIT", "bye"):
            with pytest.raises(click.exceptions.Exit):
                await alice.do(line)


async def test_help_covers_every_command_within_80_columns() -> None:
    async with desk(ALICE) as alice:
        overview = await alice.do("help")
        assert list(overview.fields["commands"]) == list(prompt.commands)
        for name in prompt.commands:
            answer = await alice.do(f"help {name}")
            assert answer.fields["commands"][name]["summary"]
            assert answer.fields["commands"][name]["usage"].startswith(name)
            assert max(len(line.text) for line in (*answer.lines, *overview.lines)) <= 80
        assert (await alice.output("? replace"))[0] == "Usage: replace ID"
        assert "  quantity AMOUNT  The new remainder." in await alice.output("help replace")
