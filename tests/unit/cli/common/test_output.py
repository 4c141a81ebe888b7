"""Prompt output: colours, escaping of control characters, and display names."""

import pytest
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.common.output import Line, Names, print_lines, printable, table


def test_output_is_coloured_only_at_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = [Line("plain"), Line("BUSTED", "loud")]
    print_lines(lines)
    assert capsys.readouterr().out == "plain\nBUSTED\n"
    monkeypatch.setattr("sys.stdout.isatty", lambda: True, raising=False)
    print_lines(lines)
    plain, loud = capsys.readouterr().out.splitlines()
    assert plain == "plain" and loud.startswith("\x1b[") and "BUSTED" in loud
    monkeypatch.setenv("NO_COLOR", "1")
    print_lines(lines)
    assert capsys.readouterr().out == "plain\nBUSTED\n"


@pytest.mark.parametrize("text", ["\x1b[2J", "a\rb", "a\nb", "\u202etxt", "\x9b31m"])
def test_control_characters_are_written_as_escapes(
    text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert printable(text).isprintable() and "\\" in printable(text)
    print_lines([Line(text, "bad")])
    assert capsys.readouterr().out == printable(text) + "\n"


def test_non_latin_text_is_not_escaped() -> None:
    assert printable("Zürich 東京") == "Zürich 東京"


@virtual_time
async def test_orders_and_peers_get_short_display_names() -> None:
    me, alice, unnamed = (keypair(number).peer_id for number in (1, 2, 3))
    members = {"me": me, "alice": alice}
    genesis = gb.Genesis("names", [gb.Market("ONE")], members=members, witnesses=members.values())
    async with gb.open_peer(genesis, keypair(1)) as peer:
        order = gb.LimitOrder("ONE", "buy", price=1, quantity=1)
        single, (_, second) = await peer.submit(order), await peer.submit([order] * 2)
        names = Names(peer)
        hers, theirs = gb.OrderId("ONE", alice, 7, 0), gb.OrderId("ONE", unnamed, 8, 2)
        orders = [single.order_id, second.order_id, hers, theirs]
        expected = ["#1", "#2.2", "alice/8", "ed4928c6/9.3"]
        assert [names.order(order_id) for order_id in orders] == expected
        labels = [names.order(order_id) for order_id in names.own_orders()]
        assert labels == ["#1", "#2", "#2.2"]
        assert [names.own_order(label) for label in labels] == names.own_orders()
        assert not any(map(names.own_order, ["#3", "#2.3", "#0", "1", "#1.1.1", "#" + "9" * 18]))
        assert [names.peer(peer_id) for peer_id in (alice, unnamed)] == ["alice", "ed4928c6"]


def test_table_aligns_wide_characters_and_marks():
    lines = table(("member", "n"), [("李明李明", 1), ("ศักดิ์", 2), ("José", 3)])
    assert [line.text for line in lines] == [
        "member    n",
        "李明李明  1",
        "ศักดิ์       2",
        "José      3",
    ]
