"""Rounds at the prompt: following to the next one, and folding old ones."""

from collections.abc import Iterator
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt import rounds
from gossipbook.cli.prompt.session import Session

OWN = keypair(1).peer_id
FUNDS = gb.Funds(5, 50)
HOURS = {
    "+": {},
    "<": {"opens": datetime(2999, 1, 1, tzinfo=UTC)},
    ".": {"closes": datetime(2020, 1, 1, tzinfo=UTC)},
    "!": {"closes": gb.HALTED},
}


def genesis_of(text: str) -> gb.Genesis:
    """Read symbols with their states: open (+), pre-open (<), closed (.) or halted (!)."""
    markets = [gb.Market(word[:-1], funds=FUNDS, **HOURS[word[-1]]) for word in text.split()]
    return gb.Genesis("class", markets, [OWN], witnesses=[OWN])


@pytest.fixture
def peer() -> Iterator[SimpleNamespace]:
    """A stand-in whose markets a test can set to any sequence of states."""
    with patch.object(rounds.inspection, "local_time", lambda _: datetime(2030, 1, 1, tzinfo=UTC)):
        yield SimpleNamespace()


@pytest.mark.parametrize(
    ("story", "selected"),
    [
        ("M1+ | M1. | M1. M2+ | M1. M2! M3+", "M1 M1 M2 M3"),
        ("M1+ | M1+ M2+ | M1. M2+ M3+ | M1. M2. M3+", "M1 M1 M2 M3"),
        ("M1+ | M1. M2. M3< M4+", "M1 M4"),
        ("M1+ M2< | M1. M2<", "M1 M2"),
        ("MUG+ | MUG. MUG-2+", "MUG MUG-2"),
        ("M1+ P1+ | M1. P1. P2+ | M1. P1. P2+ M2+", "M1 M1 M2"),
        ("TEA+ | TEA! RUM+", "TEA TEA"),
        ("BOND30+ BOND35+ | BOND30! BOND35+", "BOND30 BOND30"),
        ("M1! M2+ | M1+ M2.", "M2 M2"),
        ("M0! M1. M2. TEA.", "M2"),
        ("LOBBY! | LOBBY! M1+ | LOBBY! M1. TEA+", "LOBBY M1 M1"),
        ("TEA. JAM. | TEA+ JAM+ | TEA! JAM+", "TEA TEA TEA"),
    ],
)
def test_terminal_follows_only_to_a_later_round_of_its_series(
    peer: SimpleNamespace, story: str, selected: str
) -> None:
    peer.genesis, *later = map(genesis_of, story.split("|"))
    selection = rounds.Selection(peer)
    selection.begin()
    symbols = [selection.symbol]
    for genesis in later:
        peer.genesis = genesis
        assert selection.follow() == (selection.symbol != symbols[-1])
        symbols.append(selection.symbol)
    assert symbols == selected.split()


@virtual_time
async def test_user_stays_in_a_closed_market_of_their_choice_and_a_script_in_any() -> None:
    async with gb.open_peer(genesis_of("M1+"), keypair(1)) as peer:
        script, asking, choosing = sessions = [Session(peer) for _ in range(3)]
        asking.selection.begin()
        choosing.selection.begin()
        await peer.approve(gb.ListMarket(gb.Market("M1", closes=gb.HALTED)), wait=True)
        await asking.answer("market")
        await choosing.answer("market m1")
        await peer.approve(gb.ListMarket(gb.Market("M2")), wait=True)
        assert asking.selection.follow() and not choosing.selection.follow()
        await script.answer("buy 1 1")
        assert [session.market for session in sessions] == ["M1", "M2", "M1"]


@virtual_time
@pytest.mark.parametrize(
    ("command", "field", "see"),
    [
        ("markets", "markets", "terms"),
        ("funds", "available", "funds in"),
        ("position", "positions", "position in"),
    ],
)
async def test_table_folds_old_rounds_and_json_has_all(command: str, field: str, see: str) -> None:
    genesis = genesis_of("M0! TEA! M1! M2! M3! M4! M5! M6! M7+")
    async with gb.open_peer(genesis, keypair(1)) as peer:
        session = Session(peer)
        (_, *rows, last), fields = await session.answer(command)
        shown = [row.text.lstrip("* ").split()[0] for row in rows]
        assert shown == ["M0", "TEA", "M4", "M5", "M6", "M7"]
        assert last.text == f"3 closed markets are not shown (M1 to M3); see `{see} SYMBOL`"
        assert [row["market"] for row in fields[field]] == session.symbols
        assert (await session.answer(f"{see} M2")).lines[-1].tone == "plain"


@virtual_time
async def test_news_of_rounds_that_were_missed_long_ago_is_only_in_json() -> None:
    now, printed = genesis_of("M0! M1! M2! M3! M4! M5! M6+"), []
    async with gb.open_peer(now, keypair(1)) as peer:
        news = Session(peer, notify=printed.append).news
        news._genesis = genesis_of("M0+")
        news._publish(news.of_peer(gb.NetworkContinued(now)))
        lines, fields = news.take()
    assert [line.text.split()[0] for line in lines[1:]] == ["M0", "M3", "M4", "M5", "M6"]
    assert [notice.line for notice in printed] == lines
    assert len(fields["news"]) == 1 + 7
