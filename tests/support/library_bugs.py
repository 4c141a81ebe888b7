"""Bugs of the library that several test modules plant."""

from support.edits import Edit

REUSABLE_PENS = Edit("SimulatedPens.take", "self._names.discard(name)", "")
"""A simulated machine keeps a pen that a process has taken."""

ANYBODY_THROTTLES = Edit(
    "Throttle.is_asked",
    ...,
    "return any(link.has(StatusFlag.SLOW_DOWN) for link in self._peering.links.values())",
)
UNVERIFIED_BLOCKS = Edit("BlockExchange.on_block", "block_id(block.data) != block.id", "False")
UNCONVERTED_ORDERS = Edit("rescale.converted", ..., "return state")
UNCOUNTED_MISSED_FILLS = Edit("MissedOrders._add_fill", ..., "pass")
KEPT_WITHDRAWN_LISTINGS = Edit("MarketTable._withdraw", ..., "pass")
OUTDATED_APPROVALS_COUNT = Edit("MarketTable.why_void", "self.level < 2", "True")
UNLINKED_PEER_TRUSTS_JUMP = Edit("ClockSync._doubt_jump", "clock.jump_us > 0 or ", "")
PRUNES_UNWRITTEN_BLOCKS = Edit("Pruning.prune", " or replica.unwritten.until(begin.number)", "")

ENDLESS_CLAIMS = [
    Edit("ClaimTimer.wait", ..., "return 0"),
    Edit("LengthClaims.withdraw", ..., "pass"),  # or a liar's peer admits that it lacks the entries
]

CONVERGENCE_BUGS = {
    "ties_by_arrival": Edit(
        "MergeOrder._merge", "sort(key=merge_key)", "sort(key=lambda entry: merge_key(entry)[0])"
    ),
    "undo_forgets_a_fill": Edit("journal.undo_change", "lots = change - 1", "lots = 0"),
    "undo_forgets_volume": Edit(
        "MatchingEngine.rewind", "order.level.volume += undo_change", "undo_change"
    ),
    "root_omits_lots": Edit(
        "digest._pack_order",
        ...,
        "lambda *fields, pack=_pack_order: pack(*fields[:3], 0, *fields[4:])",
    ),
    "roots_never_differ": Edit("Divergences.compare", "ours.book_root == cut.book_root", "True"),
    "repair_skips_a_case": Edit(
        "AntiEntropy.on_compare",
        "not self._pacing.allow_answer(",
        "len(frontier) == theirs.author_count or not self._pacing.allow_answer(",
    ),
    "no_repair": Edit(
        "AntiEntropy.on_compare", "self._pacing.allow_answer(link, theirs.seal_number)", "False"
    ),
}
"""Bugs through which peers' books can differ."""
