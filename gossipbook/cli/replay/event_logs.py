"""Reads the conventions of exchanges' event logs: actions such as EVENT_CANCEL, and order ids in a
column such as OrderHash.
"""

import re

from gossipbook.cli.replay.table_columns import ORDER_ID, Table
from gossipbook.cli.replay.table_rows import Column, spelling
from gossipbook.cli.replay.table_words import (
    ACTION_NAMES,
    TYPE_NAMES,
    Traits,
    WordColumn,
    column_for,
    is_blank,
    qualified_action,
)

_HEADS = frozenset(map(spelling, (*ACTION_NAMES, *TYPE_NAMES)))


def as_event_log(table: Table) -> Table:
    """Return the table with such actions and ids in use; an equal table if it has none."""
    if table.status is not None:
        return table  # a status says what became of each request
    log = table._replace(words=[_completed(words) for words in table.words])
    for column in table.ignored:
        if column_for("action", log.words) is None and _is_action_head(column):
            log = _with_actions(log, column)
    if column_for("action", log.words) and (log.id is None or log.words != table.words):
        log = _with_order_ids(log)
    return log


def _is_action_head(column: Column) -> bool:
    return spelling(re.split(r"[(\[]", column.head)[0]) in _HEADS


def _completed(words: WordColumn) -> WordColumn:
    """Add the qualified actions to a column that is in use."""
    unknown = [text for text, traits in words.meanings.items() if traits is None]
    added = {text: traits for text in unknown if (traits := qualified_action(text))}
    if not added or not _is_action_head(words.column):
        return words
    return WordColumn(words.column, {**words.meanings, **added}, words.roles | {"action"})


def _with_actions(table: Table, column: Column) -> Table:
    """Use an ignored column if it places or cancels orders. Its other words are unknown."""
    meanings: dict[str, Traits | None] = {
        text: {} if is_blank(text) else qualified_action(text) or None
        for text in dict.fromkeys(map(column.text, table.rows))
    }
    if not any(traits and traits["action"] in ("new", "cancel") for traits in meanings.values()):
        return table
    return table._replace(
        words=[*table.words, WordColumn(column, meanings, {"action"})],
        ignored=[other for other in table.ignored if other != column],
    )


def _with_order_ids(table: Table) -> Table:
    """Use the column of ids by which the most cancels and amendments find their order."""
    candidates = [column for column in table.ignored if ORDER_ID.fullmatch(spelling(column.head))]
    if not candidates:
        return table
    ids = max([table.id, *candidates], key=lambda column: _found_count(table, column))
    unused = [column for column in (*table.ignored, table.id) if column and column != ids]
    return table._replace(id=ids, ignored=sorted(unused))


def _found_count(table: Table, ids: Column | None) -> int:
    if ids is None:
        return 0
    actions = next(words for words in table.words if "action" in words.roles)
    placed, found = set(), set()
    for row in table.rows:
        order_id = ids.text(row)
        action = (actions.meanings[actions.column.text(row)] or {}).get("action", "new")
        if action == "new" and not is_blank(order_id):
            placed.add(order_id)
        elif action != "fill" and order_id in placed:
            found.add(order_id)
    return len(found)
