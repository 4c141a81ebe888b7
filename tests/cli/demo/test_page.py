"""The story as one HTML file: it shows what happened in the cluster, and nothing in it is markup
that should be text."""

import errno
import json
import re
import tempfile
import webbrowser
from base64 import b64encode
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
from gossipbook.cli.demo.scenario import Story, trades_taken_back

SMALL = ["simulate", "--peers", "4", "--orders", "60", "--markets", "1"]
MARKUP = "</script><!--<b>&"


def run(*options):
    return CliRunner().invoke(gossipbook, list(options))


class Page(HTMLParser):
    """The elements of a page that have text of their own, as a browser reads them."""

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
        (text,) = [text for one, key, text in self.texts if one == tag and key == name]
        return text

    @property
    def story(self):
        return json.loads(self.text_of("script", "story"))


# ---------------------------------------------------------------- the recording


@pytest.fixture(scope="module")
def played():
    """A story with its recorder, and what the cluster itself said at each of its frames."""
    genesis = gb.Genesis("stories", [gb.Market("TEA"), gb.Market(MARKUP)])
    cluster = gb.sim.Cluster(
        genesis, peers=5, seed=4, watched=True, witnesses=4, track_arrivals=True
    )
    recorder, truth = Recorder(cluster, 100, (50, 150)), []

    def look(cluster):
        if len(truth) < len(recorder.times_ms):
            alive = [peer for peer in cluster.peers if peer.alive]
            counts = {peer.index: peer.statistics() for peer in alive}
            truth.append((counts, cluster.partitioned, {p.index for p in alive if not p.correct}))

    cluster.on_step(look)
    story = Story(cluster, orders=100, seed=4, pause_ms=(50, 150), show=lambda at_s, sentence: None)
    ending = story.play("peers start")
    recorder.finish()
    return story, recorder, ending, truth


@pytest.mark.long
def test_each_frame_has_the_counts_and_the_faults_of_the_cluster(played):
    _, recorder, _, truth = played
    assert len(truth) > 50
    seen = set()
    for frame, (counts, cut_off, cheats) in enumerate(truth):
        for index, (states, track) in enumerate(zip(recorder.states, recorder.counts, strict=True)):
            state = states.at(frame)
            seen.add(state)
            assert (state == "down") == (state is not None and index not in counts)
            assert (state == "cut off") == (index in cut_off)
            assert (state == "cheat") == (index in cheats)
            if state in ("up", "behind", "warned"):
                assert (state == "warned") == bool(counts[index].fork_proofs)
            if index in counts:
                assert track.at(frame) == (counts[index].trades, counts[index].final_trades)
    assert seen == {None, "up", "behind", "cut off", "down", "cheat", "warned"}


def test_trades_that_were_taken_back_are_counted_as_the_terminal_counts_them(played):
    _, recorder, ending, _ = played
    track = recorder.taken_back()
    assert track.values[0] == (0, 0)
    assert track.values[-1] == trades_taken_back(recorder.cluster)
    assert track.values[-1] == (ending["trades_taken_back"], 0)
    assert ending["trades_taken_back"] > 0


def test_peers_have_one_letter_when_they_have_one_book(played):
    story, recorder, _, _ = played
    cut, healed = story.turns[0], story.turns[1]
    while_cut = recorder.frame_at(healed.at_s) - 1
    letters = [track.at(while_cut) for track in recorder.letters]
    assert letters == ["A", "A", "A", "A", "B", None]
    assert cut.struck == (4,)
    assert {track.values[-1] for track in recorder.letters} == {"A"}
    assert len({peer.root for peer in recorder.cluster.correct_peers}) == 1


def test_the_last_frame_shows_the_best_prices_and_final_trades_of_each_peer(played):
    _, recorder, ending, _ = played
    views, sides = list(recorder.view_table), list(recorder.side_table)
    tapes = list(recorder.tape_table)
    for peer, tracks in zip(recorder.cluster.peers, recorder.views, strict=True):
        bids, asks, tape = views[tracks[0].values[-1]]
        book = peer.book("TEA")
        assert sides[bids][0] == book.best_bid.price
        assert sides[asks][0] == book.best_ask.price
        assert {code % 3 for code in tapes[tape]} == {1}  # final
    assert recorder.counts[0].values[-1] == (ending["trades"], ending["trades"])


def test_an_order_travels_from_its_author_to_every_peer(played):
    _, recorder, _, _ = played
    at_ms, author, *hops = recorder.ways()[0]
    steps = [hops[place : place + 3] for place in range(0, len(hops), 3)]
    assert {receiver for _, receiver, _ in steps} == set(range(6)) - {author}
    assert steps[0][0] == author
    assert all(late_ms > 0 for _, _, late_ms in steps)
    assert at_ms == round(recorder.cluster.arrivals(recorder.cluster.receipts[0])[0].at_s * 1000)


def test_a_book_that_differs_for_a_blip_does_not_flicker():
    track = Track()
    for frame, letter in enumerate("AAABAACCCCCA"):
        track.note(frame, letter)
    track.smooth(lambda frame: 100 * frame, 200)
    assert track.fields() == [[0, 6, 11], ["A", "C", "A"]]


def test_a_sample_of_many_is_small_and_even():
    sample = Sample(10)
    for item in range(1_000):
        if sample.wants_next():
            sample.items.append(item)
    gaps = {after - before for before, after in zip(sample.items, sample.items[1:], strict=False)}
    assert 5 <= len(sample.items) <= 10
    assert len(gaps) == 1


@pytest.mark.parametrize(("orders", "lasts_s"), [(20, 32), (400, 32), (2_000, 32), (20_000, 300)])
def test_the_story_of_a_page_lasts_half_a_minute_unless_there_are_very_many_orders(orders, lasts_s):
    assert orders * sum(page_pause_ms(orders)) / 2_000 == pytest.approx(lasts_s, rel=0.05)


# ---------------------------------------------------------------- the page


def test_names_and_markets_are_text_and_never_markup(played):
    story, recorder, ending, _ = played
    names = [f"{MARKUP}{index}" for index in range(6)]
    text = make_page(story, recorder, ending, names=names, command=MARKUP)
    page = Page(text)
    assert [peer["name"] for peer in page.story["peers"]] == names
    assert page.story["markets"][1]["symbol"] == MARKUP
    assert page.story["command"] == MARKUP
    assert MARKUP not in text
    assert text.count("</script>") == 2
    assert "<!--" not in text
    assert any(names[4] in chapter["says"] for chapter in page.story["chapters"])


def test_the_page_may_run_its_own_script_and_connect_to_nothing(played):
    story, recorder, ending, _ = played
    text = make_page(story, recorder, ending, names="abcdef", command="")
    page = Page(text)
    rules = dict(rule.strip().split(" ", 1) for rule in page.policy.split(";"))
    for directive, tag in (("script-src", "script"), ("style-src", "style")):
        digest = b64encode(sha256(page.text_of(tag).encode()).digest()).decode()
        assert rules[directive] == f"'sha256-{digest}'"
    assert rules["default-src"] == "'none'"
    assert not re.findall(r"(?:src|href)=\W?(?!data:)\w", text)


def test_the_page_of_the_docs_is_one_of_today():
    """If not: `python docs/images/story.py`."""
    shown = Page((ROOT / "docs/story.html").read_text("utf-8"))
    template = Page(read_template())
    for tag in ("script", "style"):
        assert shown.text_of(tag) == template.text_of(tag)


def test_the_sentences_tell_the_story_with_the_numbers_of_this_run(played):
    story, recorder, ending, _ = played
    names = ["Ann", "Ben", "Cleo", "Dan", "Eve", "Fay"]
    page = Page(make_page(story, recorder, ending, names=names, command=""))
    chapters = page.story["chapters"]
    assert [chapter["says"] for chapter in chapters] == [
        "5 traders, one order book, no server.",
        "Eve is cut off from the others.",
        "The connection is back.",
        "Fay joins with an empty book.",
        "Ben loses power.",
        "Ben is back.",
        "Cleo cheats.",
        "All 5 honest traders hold the same book.",
    ]
    assert "Only the larger side can make trades final" in chapters[1]["more"]
    assert f"{ending['trades']} trades stand" in chapters[-1]["more"]
    assert [chapter["peer"] for chapter in chapters] == [4, 4, 4, 5, 1, 1, 2, 4]


def test_a_story_that_ends_badly_says_so(played):
    story, recorder, ending, _ = played
    failed = ending | {"failure": "peer 3 holds no fork proof"}
    page = Page(make_page(story, recorder, failed, names="abcdef", command=""))
    assert page.story["chapters"][-1]["more"] == "peer 3 holds no fork proof"


# ---------------------------------------------------------------- the command


@pytest.mark.long
def test_the_same_seed_gives_the_same_bytes_and_the_same_story_as_without_a_page(tmp_path):
    first, second = tmp_path / "one.html", tmp_path / "two.html"
    told = [run(*SMALL, "--json", "--page", str(file)) for file in (first, second)]
    assert [result.exit_code for result in told] == [0, 0], told[0].stderr
    assert first.read_bytes() == second.read_bytes()
    assert len(first.read_bytes()) < 200_000
    assert told[0].stdout == run(*SMALL, "--json").stdout
    assert f"wrote {first}" in told[0].stderr
    command = "gossipbook simulate --page story.html --peers 4 --markets 1 --orders 60"
    assert Page(first.read_text("utf-8")).story["command"] == command
    assert sorted(tmp_path.iterdir()) == [first, second]


@pytest.mark.long
@pytest.mark.parametrize("found", [True, False])
def test_demo_writes_a_page_without_playing_first_and_opens_it(tmp_path, monkeypatch, found):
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
    names = [peer["name"] for peer in Page(page.read_text("utf-8")).story["peers"]]
    assert names == ["Alice", "Bob", "Carol", "Dave"]


def test_a_browser_for_terminals_counts_only_if_the_user_chose_it(monkeypatch):
    opened = []
    monkeypatch.setattr(webbrowser, "get", lambda: webbrowser.GenericBrowser("w3m"))
    monkeypatch.setattr(webbrowser, "open", lambda url: opened.append(url) or True)
    monkeypatch.delenv("BROWSER", raising=False)
    assert not open_in_browser("file:///story.html")
    assert not opened
    monkeypatch.setenv("BROWSER", "w3m")
    assert open_in_browser("file:///story.html")


def test_a_page_that_cannot_be_written_is_an_error_before_the_story_begins(tmp_path, monkeypatch):
    monkeypatch.setattr(gb.sim, "Cluster", None)  # no story can begin
    notes = tmp_path / "notes.html"
    notes.write_text("my notes")
    for command in ("demo", "simulate"):
        for file, words in (
            (tmp_path, "is a folder; name a file in it"),
            (tmp_path / "new/story.html", f"there is no folder {tmp_path / 'new'}"),
            (notes, "is no page that this command made"),
            (notes / "story.html", "there is no folder"),
        ):
            result = run(command, "--page", str(file))
            assert result.exit_code == 2
            assert words in " ".join(result.stderr.split())
    assert notes.read_text() == "my notes"


def test_a_folder_without_permission_is_an_error_before_the_story_begins(tmp_path, monkeypatch):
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
def test_options_that_make_no_sense_together_are_errors(tmp_path, options, words):
    page = [str(tmp_path / "story.html")] * (options[-1] == "--page")
    result = run(*options, *page)
    assert result.exit_code == 2
    assert words in " ".join(result.stderr.split())
    assert not list(tmp_path.iterdir())


# ---------------------------------------------------------------- in a browser


@pytest.mark.long
def test_the_page_plays_in_a_browser(played, tmp_path):
    """Through all chapters, on a wide screen and on a phone, without an error or a request. In the
    light and in the dark, axe-core finds nothing serious while a trader is cut off or down."""
    story, recorder, ending, _ = played
    file = tmp_path / "story.html"
    names = [f"{MARKUP}{index}" for index in range(6)]
    file.write_text(make_page(story, recorder, ending, names=names, command=""), "utf-8")
    with chromium() as browser:
        for width, scheme in ((1360, "light"), (390, "dark")):
            trouble = []
            page = browser.new_page(viewport={"width": width, "height": 800}, color_scheme=scheme)
            page.on("pageerror", trouble.append)
            page.on("console", lambda message, trouble=trouble: trouble.append(message.text))
            page.on("request", lambda request, trouble=trouble: trouble.append(request.url))
            page.goto(file.as_uri())
            trouble.remove(file.as_uri())
            assert page.locator("#play").inner_text() == "Pause"
            page.keyboard.press("Space")
            assert page.locator("#play").inner_text() == "Play"
            for chapter in Page(file.read_text("utf-8")).story["chapters"]:
                assert page.locator("#said h2").inner_text() == chapter["says"]
                if chapter["says"].endswith(("cut off from the others.", "loses power.")):
                    page.wait_for_function("() => !awake && !document.getAnimations().length")
                    assert serious_violations(page) == []
                page.keyboard.press("ArrowRight")
            assert page.locator("#play").inner_text() == "Again"
            assert page.evaluate("document.documentElement.scrollWidth") <= width
            assert trouble == []
