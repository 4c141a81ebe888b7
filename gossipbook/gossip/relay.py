"""Checks the entries that come in, and passes them on to links that lack them.

What comes in is a claim: a signature is checked before anything believes the entry. In the next
round each log that grew goes, as one run, to a few random links that are not known to have it; the
others get its head, and fetch it if no link brings it. Deciding in the round and not on arrival
saves what links have told meanwhile. A push may be lost: anti-entropy puts that right.

A witness pushes its own entries to all witnesses. Within its ``mesh`` they are therefore not
forwarded, and only a few links get their head, as a hint in case the push was lost.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from gossipbook.errors import BadSignature, ProtocolViolation, RemoteError
from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.decoding import MAX_HEADS
from gossipbook.gossip.fetching import Fetching, News, Span, cut_run
from gossipbook.gossip.flow_control import is_congested
from gossipbook.gossip.forks import Forks
from gossipbook.gossip.interface import LinkId, Verified, Verify
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.mesh import NO_MESH
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.gossip.write_queue import Saver
from gossipbook.identity import PeerId, short
from gossipbook.log.entry import Entry, decode_run, encode_run
from gossipbook.log.frontier import Head
from gossipbook.randomness import SeededRandom, random_subset
from gossipbook.replica.replica import Replica

TELL, PUSH, PUSH_TO_ALL = range(3)
"""The ways to spread a log that grew: tell every link; push to a few; push to every link."""

HINTED_LINKS = 2
"""The witnesses, next in key order, that get the head of an entry which was pushed to all."""

SMALL_RUN_BYTES = 1_024
"""Larger runs are only announced to a congested link, which then fetches them at its own pace."""


class _Checking(NamedTuple):
    """Entries whose signatures are being checked, and the link that they came over."""

    link: LinkId
    reply: bool
    size_bytes: int
    entries: tuple[Entry, ...]
    spans: tuple[Span, ...]


class Relay:
    """The entries being checked, and the logs that grew since the last round."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        random: SeededRandom,
        saver: Saver,
        settling: Settling,
        peering: Peering,
        fetching: Fetching,
        forks: Forks,
        on_entry: Callable[[Entry], None],
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._random = random
        self._saver = saver
        self._settling = settling
        self._peering = peering
        self._fetching = fetching
        self._forks = forks
        self._on_entry = on_entry
        self._checking: dict[int, _Checking] = {}
        self._checking_ids: dict[bytes, None] = {}
        self._fresh: dict[PeerId, int] = {}  # how to spread each log that grew
        self._reached: dict[PeerId, int] = {}  # of these, the mesh that has it
        self._announced: dict[PeerId, int] = {}  # lengths, as of the last round
        self._last_round_us = -config.frame_gap_us
        self._own_round_us = 0  # our own entries gather until then
        self.verifying_bytes = PerLink(lambda _: 0)
        """The size of what the link sent and whose signatures are not checked yet."""
        self._is_complete = PerLink(lambda _: False)
        """Whether the link pushes its own entries to everyone."""
        outbox.add_timer("push", self.push)

    # ---------------------------------------------------------------- entries in

    def on_news(self, link: Link, news: News) -> int:
        """Take in the entries. Returns the size of those that were new to us."""
        self._is_complete[link] = news.complete
        fresh: list[Entry] = []
        spans: list[Span] = []
        size_bytes = 0
        for run in news.runs:
            entries = decode_run(run, self._replica.genesis.network_id)
            novel = self._novel(link, entries)
            span = (entries[0].author, entries[0].seq, entries[-1].seq + 1)
            if news.reply:
                self._fetching.measure(link, span, len(run))
            if not novel:
                self._outbox.statistics.duplicate_bytes += len(run)
                self._fetching.got(link, (span,))
            else:
                size_bytes += len(run)
                spans.append(span)
            fresh += novel
        for head in news.heads:
            if news.reply:  # it does not hold what it was asked for
                self._fetching.refused(link, head.author)
            self.on_head(link, head, reply=news.reply)
            if news.reply:
                self._fetching.ask_again(link, head.author)
        if fresh:
            self._check(link, fresh, tuple(spans), reply=news.reply, size_bytes=size_bytes)
        return size_bytes

    def _novel(self, link: Link, entries: Sequence[Entry]) -> list[Entry]:
        """The entries of a run that could teach us something; learns what the link holds."""
        author, first, last = entries[0].author, entries[0].seq, entries[-1]
        if not self._replica.may_write(author):
            if self._replica.members_may_change:
                return []  # it may know that the author was admitted
            raise ProtocolViolation(f"it sent entries of {short(author)}, who is not a member")
        if link.known_length(author) <= last.seq:
            self._fetching.learn(link, author, last.seq + 1)
        log = self._replica.logs.get(author)
        if log is not None and last.seq < log.length and log.id_at(last.seq) == last.id:
            self._outbox.statistics.duplicate_entries += len(entries)
            return []  # then we have those before it, too
        novel = [entry for entry in entries if entry.id not in self._checking_ids]
        if log is not None:
            if first < log.length:
                novel = [entry for entry in novel if log.id_at(entry.seq) != entry.id]
            forked_at = log.forked_at
            if forked_at is not None:
                # Beyond a fork nothing counts, but an entry right there may prove an earlier one.
                at_end = forked_at == log.length
                wanted = self._replica.wanted.get(author, 0)
                novel = [
                    entry
                    for entry in novel
                    if entry.seq < max(forked_at, wanted)
                    or (at_end and entry.seq == forked_at and entry.prev != log.head_id)
                ]
        self._outbox.statistics.duplicate_entries += len(entries) - len(novel)
        return novel

    def _check(
        self,
        link: Link,
        entries: list[Entry],
        spans: tuple[Span, ...],
        *,
        reply: bool,
        size_bytes: int,
    ) -> None:
        """Have the signatures checked, in parts: no link waits long for any of them."""
        if self.verifying_bytes[link] > self._config.verifying_bytes_limit:
            self._outbox.statistics.throttled_requests += 1
            self._fetching.postpone(link, spans)
            return
        self.verifying_bytes[link] += size_bytes
        for entry in entries:
            self._checking_ids[entry.id] = None
        mean_bytes = size_bytes // len(entries)
        count = max(1, self._config.verify_bytes // max(1, mean_bytes))
        for at in range(0, len(entries), count):
            batch = tuple(entries[at : at + count])
            is_last = at + count >= len(entries)
            part_bytes = size_bytes - at * mean_bytes if is_last else count * mean_bytes
            token = self._outbox.next_token()
            self._checking[token] = _Checking(
                link.id, reply, part_bytes, batch, spans if is_last else ()
            )
            self._outbox.put(Verify(token, batch))

    def on_verified(self, verified: Verified) -> tuple[Link | None, bool]:
        """Take what is signed well. Returns the link it came over, and whether entries of our own
        were among it."""
        checked = self._checking.pop(verified.token)
        for entry in checked.entries:
            self._checking_ids.pop(entry.id, None)
        link = self._peering.links.get(checked.link)
        if link is not None:
            self.verifying_bytes[link] -= checked.size_bytes
        good = [entry for entry in verified.entries if entry is not None]
        self._outbox.statistics.novel_entries += len(good)
        self._outbox.statistics.novel_bytes += checked.size_bytes
        error: RemoteError | None = None
        has_own = False
        if good:
            added = self._replica.add(good, local_ms=self._outbox.local_ms)
            error = added.invalid
            self._saver.add(added.entries, added.proofs)
            authors = dict.fromkeys([entry.author for entry in good])
            for author in authors:
                self._took(author, link, tell_only=checked.reply)
            if added.entries and self._replica.has_witnesses and not checked.reply:
                self._on_entry(added.entries[0])
            self._forks.announce(added.proofs)
            has_own = self._own_id in authors and any(
                entry.author == self._own_id for entry in added.entries
            )
            if link is not None and self._replica.has_witnesses:
                # Who brings an answer has the question, and its author has it for sure.
                answers = added.entries + self._replica.first_waiting(link.peer_id)
                for author, length in self._replica.missing_names(answers).items():
                    self._fetching.learn(link, author, max(length, link.known_length(author)))
                    self._fetching.want(author, self._patience_us(link, author), length)
            self._settling.schedule()
            self._settling.schedule_release()
        if link is not None:
            self._fetching.got(link, checked.spans)
        if len(good) < len(verified.entries):
            error = BadSignature("it sent an entry that its author did not sign")
            for entry, kept in zip(checked.entries, verified.entries, strict=True):
                if kept is None:  # the real one may have come meanwhile and been passed over
                    self._fetching.want(entry.author, 0)
        if error is not None and link is not None:
            self._peering.punish(link, str(error))
        return link, has_own

    def _took(self, author: PeerId, link: Link | None, *, tell_only: bool) -> None:
        log = self._replica.logs.get(author)
        if log is None:
            return
        if log.entries:
            if link is not None and link.peer_id == author and not tell_only:
                how = TELL if self._reaches_everyone(link) else PUSH
                self.spread(author, how, reached=link.mesh)
            else:
                self.spread(author, TELL if tell_only else PUSH)
        if log.waiting_count:
            self._fetching.want(author, 0)
        else:
            self._fetching.reached(author)

    # ---------------------------------------------------------------- what links hold

    def on_head(
        self, link: Link, head: Head, *, from_frontier: bool = False, reply: bool = False
    ) -> None:
        """The link tells how much of one log it holds."""
        author, length = head.author, head.length
        if not self._replica.may_write(author):
            if self._replica.members_may_change:
                return
            raise ProtocolViolation(f"it holds entries of {short(author)}, who is not a member")
        self._fetching.learn(link, author, length)
        ours = self._replica.head(author)
        if ours == head or self._replica.is_closed(author):
            return
        if ours.forked_at is not None and (
            head.forked_at is None or head.forked_at > ours.forked_at
        ):
            if self._peering.may_ask(link):
                self._forks.prove_to(link, author, again=from_frontier)
        elif (
            head.forked_at is not None
            and (ours.forked_at is None or ours.forked_at > head.forked_at)
            and self._peering.may_ask(link)
        ):
            self._outbox.send(link.id, News((), (ours,)))  # it then shows its proof
        if length > ours.length:
            if ours.forked_at is None or ours.length < ours.forked_at:
                patience_us = (
                    self._config.fetch_timeout_us if reply else self._patience_us(link, author)
                )
                self._fetching.want(author, 0 if from_frontier else patience_us, length)
        elif length and self._replica.logs[author].id_at(length - 1) not in (None, head.head_id):
            self._forks.search(link, author, length - 1)

    def _patience_us(self, link: Link, author: PeerId) -> int:
        """The time to wait for a push after being told: another link may send it a round later,
        over a link about as slow as this one. An author in our mesh has sent it already."""
        direct = self._peering.by_peer.get(author)
        if direct is not None and self._peering.is_in_mesh(direct):
            return max(self._config.pull_us, direct.round_trip_us)
        on_its_way_us = self._config.frame_gap_us + 2 * link.clock.round_trip_us
        return max(self._config.pull_us, on_its_way_us)

    # ---------------------------------------------------------------- entries out

    def spread(self, author: PeerId, how: int, *, reached: int = NO_MESH) -> None:
        """A log grew: it goes out with the next round. ``reached``: the digest of the mesh to which
        its author has pushed it.

        Our own entries, and anything after a pause, leave almost at once; under load the rounds in
        which others' entries are passed on come at regular gaps. Our own gather only if the
        processor is busy.
        """
        self._reached[author] = reached if self._reached.get(author) in (None, reached) else NO_MESH
        if how <= self._fresh.get(author, -1):
            return  # the next round is set
        self._fresh[author] = how
        is_own = author == self._own_id
        not_before_us = self._own_round_us if is_own else self._last_round_us + self._gap_us()
        self._outbox.at("push", max(self._outbox.now_us, not_before_us))

    def push_before_leaving(self) -> None:
        """Push at once the entries of submits that came a moment ago."""
        self._own_round_us = 0
        self.push()

    def push(self) -> None:
        """Tell the links what grew, and hand it to some of them."""
        # Strangers are linked only for what they may know of members: see ``Peering.may_link``.
        may_read = self._replica.may_write
        links = [link for link in self._peering.links.values() if may_read(link.peer_id)]
        complete = self._peering.is_linked_to_everyone
        for link, news in self._round(links, complete=complete):
            self._outbox.send(link.id, news, droppable=True)
        if self._own_id in self._fresh:
            self._outbox.at("push", self._own_round_us)
        if self._fresh.keys() - {self._own_id}:
            self._outbox.at("push", self._last_round_us + self._gap_us())

    def _gap_us(self) -> int:
        """The least time between two rounds of others' entries. What is only told has been sent to
        everyone by its author, or was fetched: it may wait longer."""
        if all(how == TELL for author, how in self._fresh.items() if author != self._own_id):
            return self._config.tell_gap_us
        return self._config.frame_gap_us

    def _round(self, links: Sequence[Link], *, complete: bool) -> Iterator[tuple[Link, News]]:
        """The news for each link that lacks something of what grew."""
        runs: dict[LinkId, list[bytes]] = {}
        heads: dict[LinkId, list[Head]] = {}
        for author, how in self._take_fresh().items():
            head = self._replica.frontier.get(author)
            lacking = [link for link in links if link.known.get(author, 0) < head.length]
            covered = self._covered(lacking, self._reached.pop(author))
            others = [link for link in lacking if link.id not in covered]
            pushed = self._push_run(head, self._choose(others, author, how), runs)
            hinted = self._hinted(covered.values())
            for link in lacking:
                if link.id in covered and link.id not in hinted:
                    self._fetching.note_held(link, author, head.length)
                elif link.id not in pushed:
                    heads.setdefault(link.id, []).append(head)
        for link in links:
            its_runs, its_heads = runs.get(link.id, []), heads.get(link.id, [])
            if its_runs or its_heads:
                yield link, News(tuple(its_runs), tuple(its_heads[:MAX_HEADS]), complete=complete)
            for at in range(MAX_HEADS, len(its_heads), MAX_HEADS):
                more = tuple(its_heads[at : at + MAX_HEADS])
                yield link, News((), more, complete=complete)

    def _take_fresh(self) -> dict[PeerId, int]:
        """The logs that grew and are due; between two regular rounds that is our own alone, and if
        there are witnesses those that it may answer."""
        own, now_us, config = self._own_id, self._outbox.now_us, self._config
        is_regular = now_us >= self._last_round_us + self._gap_us()
        is_own = own in self._fresh and now_us >= self._own_round_us
        if is_own:
            gather_us = min(config.gather_factor * self._outbox.late_us, config.gather_limit_us)
            self._own_round_us = now_us + max(gather_us, config.coalesce_us)
        if is_regular:
            self._last_round_us = now_us
        has_questions = is_own and self._replica.has_witnesses
        due = [
            author
            for author, how in self._fresh.items()
            if (is_own if author == own else is_regular or (has_questions and how > TELL))
        ]
        return {author: self._fresh.pop(author) for author in due}

    def _covered(self, links: list[Link], mesh: int) -> dict[LinkId, Link]:
        """Return the links that a push to this mesh has reached, unless it was lost."""
        return {link.id: link for link in links if link.mesh == mesh != NO_MESH}

    def _hinted(self, covered: Iterable[Link]) -> set[LinkId]:
        """Return the covered links that get the head all the same: so every witness has a few
        predecessors that hint it."""
        ring = sorted(covered, key=lambda link: (link.peer_id < self._own_id, link.peer_id))
        return {link.id for link in ring[:HINTED_LINKS]}

    def _reaches_everyone(self, link: Link) -> bool:
        """Return whether the link pushes its own entries to all peers. A witness's mesh digest
        shows dead links sooner than its claim does."""
        return self._is_complete[link] and (link.mesh == NO_MESH or self._peering.is_in_mesh(link))

    def _choose(self, lacking: list[Link], author: PeerId, how: int) -> list[Link]:
        """Return the links to push to. A witness's own entries go to every witness, since one that
        lacks them cannot accept the seal."""
        if how != PUSH:
            return lacking if how == PUSH_TO_ALL else []
        witnesses = self._replica.sealed.membership.witnesses
        is_broadcast = author == self._own_id and author in witnesses
        always = [link for link in lacking if is_broadcast and link.peer_id in witnesses]
        others = [link for link in lacking if not (is_broadcast and link.peer_id in witnesses)]
        return always + random_subset(others, self._config.fanout, self._random)

    def _push_run(
        self, head: Head, chosen: Iterable[Link], runs: dict[LinkId, list[bytes]]
    ) -> set[LinkId]:
        """Add the log's newest run to the frames of the chosen links; to which it was."""
        author, length = head.author, head.length
        log, config, now_us = self._replica.logs[author], self._config, self._outbox.now_us
        announced, self._announced[author] = self._announced.get(author, 0), length
        pushed: set[LinkId] = set()
        encoded: dict[int, bytes] = {}  # by first seq: most links lack the same
        for link in chosen:
            known = link.known.get(author, 0)
            if length - known > config.push_entries or known < log.first:
                continue  # it is told instead, and fetches
            run = encoded.get(known)
            if run is None:
                entries = log.between(known, length)
                if len(cut_run(entries, config.chunk_bytes)) < len(entries):
                    continue
                run = encoded[known] = encode_run(entries)
            if len(run) > config.reply_bytes and known < announced:
                continue  # a backlog, which it is fetching
            if len(run) > SMALL_RUN_BYTES and is_congested(link, now_us, ping_us=config.ping_us):
                continue
            frame = runs.setdefault(link.id, [])
            if frame and len(run) + sum(map(len, frame)) > config.chunk_bytes:
                continue
            frame.append(run)
            self._fetching.note_held(link, author, length)
            pushed.add(link.id)
        return pushed
