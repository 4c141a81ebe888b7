"""Bugs to plant in the loaded library, to show that a test can fail."""

import inspect
from pathlib import Path
from types import FunctionType
from typing import NamedTuple

from mutants.mutations import codes_in

from gossipbook.book import digest, journal
from gossipbook.book.matching import MatchingEngine
from gossipbook.gossip.anti_entropy import AntiEntropy
from gossipbook.gossip.divergence import Divergences
from gossipbook.log.merge import MergeOrder


class Edit(NamedTuple):
    """A bug that replaces some text in a function."""

    function: FunctionType
    old: str
    new: str

    def __call__(self, monkeypatch) -> None:
        source, path = inspect.getsource(self.function), inspect.getfile(self.function)
        name = self.function.__qualname__
        assert source.count(self.old) == 1, f"{name} has changed: move the bug from {self.old!r}"
        text = Path(path).read_text("utf-8").replace(source, source.replace(self.old, self.new))
        codes = {code.co_qualname: code for code in codes_in(compile(text, path, "exec"))}
        monkeypatch.setattr(self.function, "__code__", codes[name])


def _omit_lots_from_roots(monkeypatch) -> None:
    pack = digest._pack_order
    monkeypatch.setattr(digest, "_pack_order", lambda *fields: pack(*fields[:3], 0, *fields[4:]))


def _skip_repair(condition: str) -> Edit:
    line = "if not self._pacing.allow_answer("
    return Edit(AntiEntropy.on_compare, line, line.replace("if", f"if {condition} or"))


CONVERGENCE_BUGS = {
    "ties_by_arrival": Edit(
        MergeOrder._merge, "sort(key=merge_key)", "sort(key=lambda entry: merge_key(entry)[0])"
    ),
    "undo_forgets_a_fill": Edit(journal.undo_change, "lots = change - 1", "lots = 0"),
    "undo_forgets_volume": Edit(
        MatchingEngine.rewind, "order.level.volume += undo_change", "undo_change"
    ),
    "root_omits_lots": _omit_lots_from_roots,
    "roots_never_differ": Edit(Divergences.compare, "ours.book_root == cut.book_root", "True"),
    "repair_skips_a_case": _skip_repair("len(frontier) == theirs.author_count"),
    "no_repair": _skip_repair("True"),
}
"""Each takes pytest's ``monkeypatch``, and plants a bug through which peers' books can differ."""
