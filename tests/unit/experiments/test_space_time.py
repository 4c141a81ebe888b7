"""``experiments.diagram``: its arguments, and the marks of its figure."""

from pathlib import Path
from typing import Any

import pytest
from support.messages import control, message, news, run

import gossipbook as gb
from gossipbook.experiments import diagram

pytest.importorskip("matplotlib")
pytestmark = pytest.mark.long

PUSH = news(run(0, 0))
SENT = [
    message(PUSH, 0, 1, 1, 2),
    message(PUSH, 1, 0, 2, 3),
    message(control("have", gb.sim.EntryRef(0, 0)), 1, 5, 2, 3),
    message(control("_$want$"), 5, 1, 4),
]


def legend_of(figure: Any) -> list[str]:
    (legend,) = figure.legends
    return [text.get_text() for text in legend.get_texts()]


def test_arrows_join_the_lines_of_their_peers_and_a_lost_one_ends_in_a_cross() -> None:
    (panel,) = diagram(SENT).axes
    assert [label.get_text() for label in panel.get_yticklabels()] == ["0", "1", "5"]
    ends = [[*start, *end] for start, end in (arrow._posA_posB for arrow in panel.patches)]
    assert ends == [[1, 0, 2, 1], [2, 1, 3, 0], [2, 1, 3, 2], [4, 2, 4.6, 1.4]]
    marks = [(line.get_marker(), *line.get_xydata()[0]) for line in panel.lines]
    assert marks == [("x", 4.6, 1.4), ("o", 1, 0), ("o", 2, 1)]


def test_kinds_differ_in_colour_and_a_duplicate_is_faint() -> None:
    figure = diagram(SENT)
    push, duplicate, have, want = (arrow.get_edgecolor() for arrow in figure.axes[0].patches)
    assert push[:3] == duplicate[:3] and len({push, have, want}) == 3
    assert duplicate[3] < 0.3 and push[3] == have[3] == 1
    kinds = ["push (2)", r'"_\$want\$" (1)', '"have" (1)']
    marks = ["duplicate (1)", "lost (1)", "got the entry (2 of 3)", "lacks it (1)"]
    assert legend_of(figure) == [*kinds, *marks]


def test_most_kinds_that_a_gossiper_can_have_look_different_and_fit_the_legend() -> None:
    sent = [message(control(f"kind {number}"), 0, 1, 1, 1) for number in range(24)]
    figure = diagram([*sent, message(PUSH)])
    looks = {(arrow.get_edgecolor(), arrow.get_linestyle()) for arrow in figure.axes[0].patches}
    assert len(looks) == 25
    assert figure.legends[0].get_window_extent().width <= figure.bbox.width


def test_diagram_is_saved_and_shows_in_a_notebook(tmp_path: Path) -> None:
    figure: Any = diagram(iter(SENT), tmp_path / "new" / "run.svg", entry=(0, 0))
    assert legend_of(figure)[:3] == ["push (2)", '"have" (1)', "duplicate (1)"]
    assert "<svg" in (tmp_path / "new" / "run.svg").read_text()
    assert figure._repr_png_().startswith(b"\x89PNG")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"messages": None}, "cannot draw a NoneType"),
        ({"messages": [*SENT, "text"]}, "cannot draw a str"),
        ({"entry": 0}, "give gb.sim.EntryRef"),
        ({"entry": (0, "1")}, "give gb.sim.EntryRef"),
        ({"upkeep": "no"}, "True or False"),
        ({"path": gb.sim.EntryRef(0, 0)}, "as entry="),
        ({"path": "run.gif"}, "ends in .png"),
    ],
)
def test_bad_argument_is_refused_with_a_remedy(arguments: dict[str, Any], expected: str) -> None:
    with pytest.raises(gb.UsageError, match=expected):
        diagram(**{"messages": SENT} | arguments)


def test_message_that_an_outage_holds_on_a_tcp_link_informs_nobody() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("tea", [gb.Market("TEA")]), peers=2, link=gb.Link(tcp=True))
    cluster.run_for(2)
    cluster.partition([0], [1])
    sent: list[gb.sim.SentMessage] = []
    cluster.on_message(sent.append)
    cluster.submit(0, gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    cluster.run_for(0.01)
    (push,) = [one for one in sent if one.entries]
    assert str(push).endswith("held by an outage") and not push.lost
    assert legend_of(diagram([push]))[1:3] == ["lost or held (1)", "got the entry (1 of 2)"]


@pytest.mark.long
def test_diagram_follows_what_a_running_peer_lacks_before_what_a_stopped_one_does():
    cluster, messages = gb.sim.Cluster(gb.Genesis("gaps", [gb.Market("TEA")]), peers=4), []
    cluster.run_for(2)
    cluster.on_message(messages.append)
    for author, fault in (0, lambda: cluster.crash(3)), (1, lambda: cluster.partition({2})):
        fault()
        cluster.submit(author, gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        cluster.run_for(0.3)
    (legend,) = diagram(messages).legends
    assert any("author=1, seq=0) (2 of 4)" in text.get_text() for text in legend.get_texts())
