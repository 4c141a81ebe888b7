"""The demo page: its recording matches the cluster, and all data in it is escaped."""

import errno
import json
import re
import tempfile
import webbrowser
from base64 import b64encode
from bisect import bisect_left, bisect_right
from hashlib import sha256
from html.parser import HTMLParser

import pytest
from click.testing import CliRunner
from support.browser import chromium, serious_violations
from support.programs import ROOT

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands.demo import page_pause_ms
from gossipbook.cli.demo.page import make_page, read_template
from gossipbook.cli.demo.page_file import open_in_browser
from gossipbook.cli.demo.recorder import Recorder, Sample, Track
from gossipbook.cli.demo.scenario import Scenario, count_rollbacks

SMALL = ["simulate", "--peers", "4", "--orders", "60", "--markets", "1"]
MARKUP = "</script><!--<b>&"


def run(*options):
    return CliRunner().invoke(gossipbook, list(options))


class Page(HTMLParser):
    """Parses a page into its elements and their direct text."""

    def __init__(self, text):
        super().__init__()
        self.texts, self.policy, self._open = [], "", None
        self.feed(text)
        self.close()

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        if attributes.get("http-equiv") == "Content-Security-Policy":
            self.policy = attributes["content"]
        self._open = tag
        self.texts.append([tag, attributes.get("id"), ""])

    def handle_data(self, data):
        if self.texts and self._open:
            self.texts[-1][2] += data

    def handle_endtag(self, tag):
        self._open = None

    def text_of(self, tag, name=None):
        (text,) = [text for found, key, text in self.texts if found == tag and key == name]
        return text

    @property
    def recording(self):
        return json.loads(self.text_of("script", "recording"))


# ---------------------------------------------------------------- the recording


@pytest.fixture(scope="module")
def played():
    """A finished scenario, its recorder, its result, and the cluster's actual state per frame."""
    genesis = gb.Genesis("scenarios", [gb.Market("TEA"), gb.Market(MARKUP)])
    cluster = gb.sim.Cluster(
        genesis, peers=5, seed=4, watched=True, witnesses=4, track_arrivals=True
    )
    recorder, truth = Recorder(cluster, 100, (50, 150)), []

    def record_truth(cluster):
        if len(truth) < len(recorder.times_ms):
            alive = [peer for peer in cluster.peers if peer.alive]
            # A read applies pending entries, which the frame does not show yet.
            pending = {peer.index for peer in alive if peer.replica.has_pending_work}
            counts = {peer.index: peer.statistics() for peer in alive}
            forked = {peer.index for peer in alive if not peer.correct}
            truth.append((counts, cluster.partitioned, forked, pending))

    cluster.on_step(record_truth)
    scenario = Scenario(
        cluster, orders=100, seed=4, pause_ms=(50, 150), show=lambda at_s, sentence: None
    )
    outcome = scenario.run("peers start")
    recorder.finish()
    return scenario, recorder, outcome, truth


@pytest.mark.long
def test_each_frame_matches_the_clusters_counts_and_faults(played):
    _, recorder, _, truth = played
    assert len(truth) > 50
    seen = set()
    assert sum(bool(pending) for *_, pending in truth) < len(truth) / 5
    for frame, (counts, cut_off, forked, pending) in enumerate(truth):
        for index, (states, track) in enumerate(zip(recorder.states, recorder.counts, strict=True)):
            state = states.at(frame)
            seen.add(state)
            assert (state == "down") == (state is not None and index not in counts)
            assert (state == "cut off") == (index in cut_off)
            assert (state == "forked") == (index in forked)
            if state in ("up", "behind", "has proof"):
                assert (state == "has proof") == bool(counts[index].fork_proofs)
            if index in counts.keys() - pending:
                assert track.at(frame) == (counts[index].trades, counts[index].final_trades)
    assert seen == {None, "up", "behind", "cut off", "down", "forked", "has proof"}


@pytest.mark.long
def test_recorded_rollbacks_match_the_scenarios_count(played):
    _, recorder, outcome, _ = played
    track = recorder.rollbacks()
    assert track.values[0] == (0, 0)
    assert track.values[-1] == count_rollbacks(recorder.cluster)
    assert track.values[-1] == (outcome["trades_taken_back"], 0)
    assert outcome["trades_taken_back"] > 0


@pytest.mark.long
def test_equal_books_are_labelled_with_the_same_letter(played):
    scenario, recorder, _, _ = played
    cut, healed = scenario.fault_events[0], scenario.fault_events[1]
    while_cut = recorder.frame_at(healed.at_s) - 1
    letters = [track.at(while_cut) for track in recorder.letters]
    assert letters == ["A", "A", "A", "A", "B", None]
    assert cut.affected == (4,)
    assert {track.values[-1] for track in recorder.letters} == {"A"}
    assert len({peer.root for peer in recorder.cluster.correct_peers}) == 1


@pytest.mark.long
def test_last_frame_shows_each_peers_best_prices_and_final_trades(played):
    _, recorder, outcome, _ = played
    views, sides = list(recorder.view_table), list(recorder.side_table)
    tapes = list(recorder.tape_table)
    for peer, tracks in zip(recorder.cluster.peers, recorder.views, strict=True):
        bids, asks, tape = views[tracks[0].values[-1]]
        book = peer.book("TEA")
        assert sides[bids][0] == book.best_bid.price
        assert sides[asks][0] == book.best_ask.price
        assert {code % 3 for code in tapes[tape]} == {1}  # final
    assert recorder.counts[0].values[-1] == (outcome["trades"], outcome["trades"])


@pytest.mark.long
def test_recorded_gossip_path_reaches_every_peer_from_the_author(played):
    _, recorder, _, _ = played
    at_ms, author, *hops = recorder.paths()[0]
    steps = [hops[place : place + 3] for place in range(0, len(hops), 3)]
    assert {receiver for _, receiver, _ in steps} == set(range(6)) - {author}
    assert steps[0][0] == author
    assert all(late_ms > 0 for _, _, late_ms in steps)
    assert at_ms == round(recorder.cluster.arrivals(recorder.cluster.receipts[0])[0].at_s * 1000)


def test_smoothing_removes_short_lived_values():
    track = Track()
    for frame, letter in enumerate("AAABAACCCCCA"):
        track.record_value(frame, letter)
    track.smooth(lambda frame: 100 * frame, 200)
    assert track.fields() == [[0, 6, 11], ["A", "C", "A"]]


def test_sample_is_bounded_and_evenly_spaced():
    sample = Sample(10)
    for item in range(1_000):
        if sample.wants_next():
            sample.items.append(item)
    gaps = {after - before for before, after in zip(sample.items, sample.items[1:], strict=False)}
    assert 5 <= len(sample.items) <= 10
    assert len(gaps) == 1


@pytest.mark.parametrize(("orders", "lasts_s"), [(20, 32), (400, 32), (2_000, 32), (20_000, 300)])
def test_recording_lasts_32_seconds_unless_there_are_too_many_orders(orders, lasts_s):
    assert orders * sum(page_pause_ms(orders)) / 2_000 == pytest.approx(lasts_s, rel=0.05)


# ---------------------------------------------------------------- the page


@pytest.mark.long
def test_names_and_symbols_are_escaped(played):
    scenario, recorder, outcome, _ = played
    names = [f"{MARKUP}{index}" for index in range(6)]
    text = make_page(scenario, recorder, outcome, names=names, command=MARKUP)
    page = Page(text)
    assert [peer["name"] for peer in page.recording["peers"]] == names
    assert page.recording["markets"][1]["symbol"] == MARKUP
    assert page.recording["command"] == MARKUP
    assert MARKUP not in text
    assert text.count("</script>") == 2
    assert "<!--" not in text
    assert any(names[4] in chapter["title"] for chapter in page.recording["chapters"])


@pytest.mark.long
def test_content_security_policy_allows_only_inline_script_and_style(played):
    scenario, recorder, outcome, _ = played
    text = make_page(scenario, recorder, outcome, names="abcdef", command="")
    page = Page(text)
    rules = dict(rule.strip().split(" ", 1) for rule in page.policy.split(";"))
    for directive, tag in (("script-src", "script"), ("style-src", "style")):
        digest = b64encode(sha256(page.text_of(tag).encode()).digest()).decode()
        assert rules[directive] == f"'sha256-{digest}'"
    assert rules["default-src"] == "'none'"
    assert not re.findall(r"(?:src|href)=\W?(?!data:)\w", text)


def test_docs_page_has_the_current_script_and_style():
    """If this test fails, regenerate docs/story.html with `python docs/images/story.py`."""
    shown = Page((ROOT / "docs/story.html").read_text("utf-8"))
    template = Page(read_template())
    for tag in ("script", "style"):
        assert shown.text_of(tag) == template.text_of(tag)


def test_docs_page_shows_equal_peers():
    recording = Page((ROOT / "docs/story.html").read_text("utf-8")).recording
    assert recording["command"] == "gossipbook demo --page story.html --no-witnesses"
    assert recording["chapters"][-1]["label"] == "converged"


@pytest.mark.long
def test_captions_describe_the_faults_with_numbers_from_the_run(played):
    scenario, recorder, outcome, _ = played
    names = ["Ann", "Ben", "Cleo", "Dan", "Eve", "Fay"]
    page = Page(make_page(scenario, recorder, outcome, names=names, command=""))
    chapters = page.recording["chapters"]
    assert [chapter["title"] for chapter in chapters] == [
        "5 traders, one order book, no server.",
        "Eve is cut off from the others.",
        "The partition heals.",
        "Fay joins with an empty book.",
        "Ben loses power.",
        "Ben is back.",
        "Cleo equivocates.",
        "All 5 honest traders hold the same book.",
    ]
    assert "Only the larger side can finalize trades" in chapters[1]["text"]
    assert f"{outcome['trades']} trades stand" in chapters[-1]["text"]
    assert [chapter["peer"] for chapter in chapters] == [4, 4, 4, 5, 1, 1, 2, 4]


@pytest.mark.long
def test_last_caption_reports_a_failure(played):
    scenario, recorder, outcome, _ = played
    failed = outcome | {"failure": "peer 3 holds no fork proof"}
    page = Page(make_page(scenario, recorder, failed, names="abcdef", command=""))
    assert page.recording["chapters"][-1]["text"] == "peer 3 holds no fork proof"


# ---------------------------------------------------------------- the command


@pytest.mark.long
@pytest.mark.release
def test_page_is_deterministic_and_recording_does_not_change_the_run(tmp_path):
    first, second = tmp_path / "one.html", tmp_path / "two.html"
    runs = [run(*SMALL, "--json", "--page", str(file)) for file in (first, second)]
    assert [result.exit_code for result in runs] == [0, 0], runs[0].stderr
    assert first.read_bytes() == second.read_bytes()
    assert len(first.read_bytes()) < 200_000
    assert runs[0].stdout == run(*SMALL, "--json").stdout
    assert f"wrote {first}" in runs[0].stderr
    command = "gossipbook simulate --page story.html --peers 4 --markets 1 --orders 60"
    assert Page(first.read_text("utf-8")).recording["command"] == command
    assert sorted(tmp_path.iterdir()) == [first, second]


@pytest.mark.long
@pytest.mark.parametrize("found", [True, False])
def test_demo_writes_and_opens_a_page_without_sleeping(tmp_path, monkeypatch, found):
    opened = []
    monkeypatch.setattr(webbrowser, "get", lambda: webbrowser.BackgroundBrowser("firefox"))
    monkeypatch.setattr(webbrowser, "open", lambda url: opened.append(url) or found)
    monkeypatch.setattr("gossipbook.cli.commands.demo.sleep", None)  # nothing waits
    page = tmp_path / "story.html"
    result = run("demo", "--peers", "3", "--orders", "30", "--page", str(page), "--open")
    assert result.exit_code == 0, result.stderr
    assert opened == [page.as_uri()]
    assert ("no browser was found" in result.stdout) is not found
    assert str(page) in result.stdout
    names = [peer["name"] for peer in Page(page.read_text("utf-8")).recording["peers"]]
    assert names == ["Alice", "Bob", "Carol", "Dave"]


def test_terminal_browser_is_used_only_if_the_user_chose_it(monkeypatch):
    opened = []
    monkeypatch.setattr(webbrowser, "get", lambda: webbrowser.GenericBrowser("w3m"))
    monkeypatch.setattr(webbrowser, "open", lambda url: opened.append(url) or True)
    monkeypatch.delenv("BROWSER", raising=False)
    assert not open_in_browser("file:///story.html")
    assert not opened
    monkeypatch.setenv("BROWSER", "w3m")
    assert open_in_browser("file:///story.html")


def test_unusable_page_path_is_rejected_before_the_run(tmp_path, monkeypatch):
    monkeypatch.setattr(gb.sim, "Cluster", None)  # fails if the run starts
    notes = tmp_path / "notes.html"
    notes.write_text("my notes")
    for command in ("demo", "simulate"):
        for file, words in (
            (tmp_path, "is a folder; name a file in it"),
            (tmp_path / "new/story.html", f"there is no folder {tmp_path / 'new'}"),
            (notes, "is not a page written by this command"),
            (notes / "story.html", "there is no folder"),
        ):
            result = run(command, "--page", str(file))
            assert result.exit_code == 2
            assert words in " ".join(result.stderr.split())
    assert notes.read_text() == "my notes"


def test_read_only_folder_is_rejected_before_the_run(tmp_path, monkeypatch):
    def refuse(dir):
        raise PermissionError(errno.EACCES, "Permission denied", str(dir))

    monkeypatch.setattr(tempfile, "TemporaryFile", refuse)  # root may write everywhere
    result = run("demo", "--page", str(tmp_path / "story.html"))
    assert result.exit_code == 2
    assert "cannot be written: Permission denied" in " ".join(result.stderr.split())


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("demo", "--open"), "add --page story.html"),
        (("demo", "--processes", "3", "--page"), "records simulated peers, not processes"),
        (("simulate", "--peers", "1000", "--page"), "room for 40 peers, not for 1000"),
    ],
)
def test_conflicting_page_options_are_rejected(tmp_path, options, words):
    page = [str(tmp_path / "story.html")] * (options[-1] == "--page")
    result = run(*options, *page)
    assert result.exit_code == 2
    assert words in " ".join(result.stderr.split())
    assert not list(tmp_path.iterdir())


# ---------------------------------------------------------------- without witnesses


@pytest.fixture(scope="module")
def equal_peers(tmp_path_factory):
    """The page of a run without witnesses, its recording, and the run's JSON output."""
    file = tmp_path_factory.mktemp("page") / "story.html"
    result = run(*SMALL, "--no-witnesses", "--json", "--page", str(file))
    assert result.exit_code == 0, result.stderr
    return file, Page(file.read_text("utf-8")).recording, result.stdout


def values_in(recording, label, tracks):
    """Return each track's value shortly before a chapter ends; None before its peer has joined."""
    labels = [chapter["label"] for chapter in recording["chapters"]]
    end_ms = recording["chapters"][labels.index(label) + 1]["at"]
    frame = bisect_left(recording["times"], end_ms) - 2
    return [[None, *values][bisect_right(frames, frame)] for frames, values in tracks]


@pytest.mark.long
def test_page_without_witnesses_tells_of_roots_and_not_of_finality(equal_peers):
    _, recording, output = equal_peers
    assert [chapter["label"] for chapter in recording["chapters"]] == [
        "trading", "partition", "two roots", "healed", "late join", "crash", "restart", "fork",
        "corruption", "converged",
    ]  # fmt: skip
    assert "final" not in json.dumps(recording["chapters"])
    assert json.loads(output)["root"][:8] in recording["chapters"][-1]["text"]
    assert recording["command"].startswith("gossipbook simulate --page story.html --no-witnesses -")


@pytest.mark.long
@pytest.mark.parametrize(
    ("label", "letters"),
    [("two roots", ["A", "A", "A", "B", None]), ("corruption", ["A", "B", "A", "A", "A"])],
)
def test_peer_with_another_root_has_another_letter(equal_peers, label, letters):
    _, recording, _ = equal_peers
    assert values_in(recording, label, [peer["letters"] for peer in recording["peers"]]) == letters
    roots = values_in(recording, label, recording["roots"])
    assert len(set(roots)) == len(set(zip(roots, letters, strict=True))) == len(set(letters))


@pytest.mark.long
def test_recording_roots_does_not_change_the_run(equal_peers):
    *_, output = equal_peers
    assert run(*SMALL, "--no-witnesses", "--json").stdout == output


# ---------------------------------------------------------------- in a browser


@pytest.mark.long
def test_browser_shows_roots_and_no_finality_without_witnesses(equal_peers):
    file, recording, _ = equal_peers
    roots = values_in(recording, "two roots", recording["roots"])
    with chromium() as browser:
        for width, scheme in ((1360, "light"), (390, "dark")):
            problems = []
            page = browser.new_page(viewport={"width": width, "height": 800}, color_scheme=scheme)
            page.on("pageerror", problems.append)
            page.goto(file.as_uri())
            page.keyboard.press("Space")
            for chapter in recording["chapters"]:
                assert "final" not in page.locator("body").inner_text()
                if chapter["label"] == "two roots":
                    page.wait_for_function("() => !awake && !document.getAnimations().length")
                    assert page.locator(".peer code").all_text_contents()[:4] == roots[:4]
                    assert page.locator(".root code").all_inner_texts() == [roots[0], roots[3]]
                    assert serious_violations(page) == []
                page.keyboard.press("ArrowRight")
            assert page.evaluate("document.documentElement.scrollWidth") <= width
            assert problems == []


@pytest.mark.long
def test_page_plays_in_a_browser(played, tmp_path):
    """All chapters play without errors or network requests, on a desktop and a phone screen.

    The desktop uses the light theme, and the phone the dark one. axe-core finds no serious
    accessibility violation while a trader is partitioned or down.
    """
    scenario, recorder, outcome, _ = played
    file = tmp_path / "story.html"
    names = [f"{MARKUP}{index}" for index in range(6)]
    file.write_text(make_page(scenario, recorder, outcome, names=names, command=""), "utf-8")
    with chromium() as browser:
        for width, scheme in ((1360, "light"), (390, "dark")):
            problems = []
            page = browser.new_page(viewport={"width": width, "height": 800}, color_scheme=scheme)
            page.on("pageerror", problems.append)
            page.on("console", lambda message, problems=problems: problems.append(message.text))
            page.on("request", lambda request, problems=problems: problems.append(request.url))
            page.goto(file.as_uri())
            problems.remove(file.as_uri())
            assert page.locator("#play").inner_text() == "Pause"
            page.keyboard.press("Space")
            assert page.locator("#play").inner_text() == "Play"
            for chapter in Page(file.read_text("utf-8")).recording["chapters"]:
                assert page.locator("#caption h2").inner_text() == chapter["title"]
                if chapter["title"].endswith(("cut off from the others.", "loses power.")):
                    page.wait_for_function("() => !awake && !document.getAnimations().length")
                    assert serious_violations(page) == []
                page.keyboard.press("ArrowRight")
            assert page.locator("#play").inner_text() == "Replay"
            assert page.evaluate("document.documentElement.scrollWidth") <= width
            assert problems == []
