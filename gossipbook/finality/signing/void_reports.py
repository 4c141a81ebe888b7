"""Tells each author which of its commands are void (``finality/replica/history/lost_entries.py``).

A peer stores its own lost entries at once, and emits ``CommandsVoided``. An author may have lost
such entries with its store, so the peers that have held them send them back. That is best effort:
it needs a direct link, and those peers keep them only in memory. It also fails once the other
copy's later history is pruned. An order can then vanish without a report, and its saved receipt can
pass for final.

Both copies have used the same numbers, so a void order's id can name another order. ``Peer.order``
then shows that one, and a cancel reaches it. A receipt tells the two apart.
"""

from collections import deque
from collections.abc import Callable, Sequence

from gossipbook.book.commands import CommandId
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.replica.history.lost_entries import Lost
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.events import CommandsVoided
from gossipbook.gossip.overlay.link import Link
from gossipbook.log.entry import encode_run

SUBSCRIBERS_US = 500_000
"""How long after the start the reports of an earlier run wait, so that a program can subscribe."""

MAX_LATEST = 16


class VoidReports(FinalityComponent):
    """Stores and reports the own lost entries, and returns those of others."""

    def __init__(self, context: Context, gossip: Gossip, *, store: Callable[[], None]) -> None:
        """``store`` queues a write of the local metadata, which has the own lost entries."""
        super().__init__(context)
        self._write_queue = gossip.write_queue
        self._peering = gossip.peering
        self._store = store
        self._not_before_us = 0
        self._is_program_gone = False
        self.latest: deque[CommandsVoided] = deque(maxlen=MAX_LATEST)
        """The latest reports of this process, for readers that come later."""
        self.command_count = 0
        """The number of commands in all its reports."""
        self._outbox.add_timer("void reports", self.after_step)

    def start(self) -> None:
        if self._replica.lost.has_news:
            self._not_before_us = self._outbox.now_us + SUBSCRIBERS_US
            self._outbox.at("void reports", self._not_before_us)

    def on_program_end(self) -> None:
        """Keep further reports for the next start too, since the subscribers have probably gone."""
        self._is_program_gone = True

    def after_step(self) -> None:
        lost, carried = self._replica.lost, self._replica.carried
        if lost.has_news and self._outbox.now_us >= self._not_before_us:
            entries = lost.take_unreported(keeps=self._is_program_gone)
            self._report([entry for entry in entries if entry.is_void], is_certain=True)
            self._report([entry for entry in entries if not entry.is_void], is_certain=False)
            self._store()
            self._write_queue.save()
        keys, carried.grown = carried.grown, {}
        for key in keys:
            if (link := self._peering.by_peer.get(key)) is not None:
                self.return_entries(link)

    def _report(self, entries: Sequence[Lost], *, is_certain: bool) -> None:
        if not entries:
            return
        key = self._own_id
        commands = [(entry.number, command) for entry in entries for command in entry.commands]
        event = CommandsVoided(
            command_ids=tuple(
                CommandId(command.market, key, number, command.place)
                for number, command in commands
            ),
            order_ids=tuple(
                CommandId(command.market, key, command.order_number, command.order_place)
                for _, command in commands
            ),
            client_ids=tuple(command.client_id or None for _, command in commands),
            is_certain=is_certain,
            is_key_closed=self._replica.is_closed(key),
        )
        self.latest.append(event)
        self.command_count += len(commands)
        self._outbox.emit(event)

    def return_entries(self, link: Link) -> None:
        """Send a linked peer its void entries, once it has the seals that show them to be void.
        Those of a witness's present log could prove a fork, and so close its key.
        """
        replica = self._replica
        runs: list[bytes] = []  # together, so that their author makes one report
        for entry in replica.carried.take(link.peer_id, seal_number=link.seal_number):
            if replica.has_ended(entry.author) or replica.survives_fork(entry.key):
                runs.append(encode_run([entry]))
            if sum(map(len, runs)) >= self._config.reply_bytes:
                self._outbox.send(link.id, News(tuple(runs)))
                runs = []
        if runs:
            self._outbox.send(link.id, News(tuple(runs)))
