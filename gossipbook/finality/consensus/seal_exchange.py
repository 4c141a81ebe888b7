"""Seal exchange: serves finalized seals to linked peers, and fetches those that this peer lacks.

``GetSeals(n)`` is answered with up to 16 seals after n. A peer that is far behind keeps several
such requests in flight on the link that last delivered seals. A seal can be verified only after its
predecessor is committed. Each link therefore has its own buffer, so that a forged seal cannot evict
a valid one.

A certified seal is committed once its entries have arrived. If it is on an abandoned chain, they
may never come. So during a stall, it is compared with the seal of each link that is ahead.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from gossipbook.errors import ProtocolViolation, RemoteError
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.consensus.chain_splits import ChainSplits
from gossipbook.finality.consensus.messages import SEALS_AT_ONCE, GetSeals, Seals, Votes
from gossipbook.finality.consensus.stalls import StallMonitor
from gossipbook.finality.consensus.voting import VotingState
from gossipbook.finality.sync.state_sync import StateSync
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.decoding import in_message
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.allowance import ITEM_BYTES, SMALL_FRAME_BYTES
from gossipbook.gossip.overlay.flow_control import (
    MAX_QUEUED_US,
    Mark,
    Window,
    is_busy,
    is_lost,
    round_trip_us,
    timeout_us,
)
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.log.seal import FINAL, SKIP, FinalSeal, Seal, pack_votes, unpack_votes
from gossipbook.replica.divergence.cuts import Cut

MAX_AHEAD = 256
"""How far beyond our latest seal number we request and buffer seals."""

MAX_BUFFERED_BYTES = 1_048_576

SOURCE_TIMEOUT_US = 250_000
"""If the link that supplies a backlog sends no batch for this long, plus two round trips, other
links are asked too. So a link that trickles seals cannot keep us below about 60 per second.
"""


class SealExchange(FinalityComponent):
    """Sends linked peers the finalized seals that they lack, and requests those that we lack.

    A received seal is verified and counted in ``voting``. ``commit_decided`` then commits it.
    """

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        *,
        state_sync: StateSync,
        splits: ChainSplits,
        voting: VotingState,
        stalls: StallMonitor,
        commit_decided: Callable[[], object],
    ) -> None:
        super().__init__(context)
        self._peering = gossip.peering
        self._pings = gossip.pings
        self._state_sync = state_sync
        self._splits = splits
        self._voting = voting
        self._stalls = stalls
        self._commit_decided = commit_decided
        self._backlog = _Backlog(context, peering=gossip.peering)
        self._last_encoded: FinalSeal | None = None
        self._encoding = b"", b""
        self._link_to_ask: Link | None = None  # a link that has a seal or vote that we lack
        self._highest_voted = 0  # the highest seal number in that link's votes
        self._compared_number = PerLink(lambda _: 0)  # the latest awaited seal that it has sent
        self._awaited_asked_us = PerLink(lambda _: 0)
        self._outbox.add_timer("ask seals", self._ask_seals)

    def on_number(self, link: Link, number: int) -> bool:
        """Record a linked peer's latest seal number. Return whether either side lacks seals that
        the other can send; if so, send or request them.
        """
        ours = self._replica.sealed.number
        may_be_in_flight = number < link.seal_number <= ours
        if may_be_in_flight and is_busy(link, self._outbox.now_us):
            return True  # a copy would queue behind the seals that we have sent
        link.seal_number = number
        if number < ours:
            is_far = number < ours - SEALS_AT_ONCE
            if (is_far or may_be_in_flight) and self._replica.checkpoints[0].number <= number:
                link.seal_number = ours - 1  # it requests the earlier seals itself
            self.send_seals(link)
            return True
        if number > ours >= self._state_sync.history_begins[link]:
            self._request_seals(link)
            self._request_awaited_seal(link)
            return True
        return False

    def on_cut(self, link: Link, cut: Cut) -> None:
        """Ask a link for its proof, if it reports another seal than the one that we retain."""
        if self._splits.retains_other(cut.number, cut.frontier_root) and link not in self._splits:
            self._outbox.send(link.id, GetSeals(cut.number - 1))

    # ---------------------------------------------------------------- serving

    def on_get_seals(self, link: Link, request: GetSeals) -> None:
        link.seal_number = request.number
        if request.number < self._replica.sealed.number:
            self.send_seals(link, is_requested=True)

    def help_lagging(self, link: Link, message: Votes, number: int) -> None:
        """Send a finalized seal to a witness that is still voting on it.

        Later seals are not sent, because the witness's votes may only have been delayed. A witness
        that is further behind requests more seals itself.
        """
        if _is_straggler(message) and self._pings.is_in_mesh(link):
            return
        # Otherwise it is about to commit the seal.
        if any(vote.kind != FINAL for vote in message.votes):
            link.seal_number = number - 1
            self.send_seals(link, most=1)

    def send_latest(self, link: Link) -> None:
        link.seal_number = self._replica.sealed.number - 1
        self.send_seals(link)

    def skip_latest(self, link: Link) -> None:
        """Presume that a linked peer gets our latest seal elsewhere, until it reports otherwise."""
        link.seal_number = self._replica.sealed.number

    def send_seals(
        self, link: Link, *, most: int = SEALS_AT_ONCE, is_requested: bool = False
    ) -> None:
        """Send a linked peer the next batch of seals that it lacks. The peer requests the rest
        itself. A batch that it has not requested gets no allowance, and so must be small.
        """
        limit_bytes = self._config.reply_bytes
        if not is_requested:
            limit_bytes = min(limit_bytes, SMALL_FRAME_BYTES)
        seals = self._replica.seals
        pruned = self._replica.sealed.number - len(seals)  # the last pruned seal
        if link.seal_number < pruned:
            return  # it needs state sync
        first = link.seal_number - pruned
        lacking = seals[first : first + most]
        batch: list[tuple[bytes, bytes]] = []
        size_bytes = 0
        for data, votes in map(self._encode, lacking):
            size_bytes += len(data) + len(votes)
            if batch and size_bytes > limit_bytes:
                break
            batch.append((data, votes))
        if batch and link.serving.take(size_bytes, self._outbox.now_us):
            link.seal_number += len(batch)
            self._outbox.send(link.id, Seals(tuple(batch)))

    def _encode(self, final: FinalSeal) -> tuple[bytes, bytes]:
        """Return a seal and its certificate as sent. One seal usually goes to several links."""
        if final is not self._last_encoded:
            seal, certificate = final
            self._encoding = seal.encode(), pack_votes(certificate)
            self._last_encoded = final
        return self._encoding

    # ---------------------------------------------------------------- requesting

    def ask_link_ahead(self) -> None:
        """Schedule a request to one of the linked peers that have more seals, if there is one."""
        latest = self._replica.sealed.number
        links = self._peering.links.values()
        ahead = [link for link in links if link.seal_number > latest and link not in self._splits]
        if ahead and self._link_to_ask is None:
            source = self._backlog.source
            self.ask_soon(source if source and source in ahead else self._random.choice(ahead))

    def ask_soon(self, link: Link, voted_number: int = 0) -> None:
        """Schedule a request for seals, because a linked peer is ahead of us. The request is
        delayed, since the seals may already be in flight.
        """
        self._highest_voted = max(voted_number, self._highest_voted if self._link_to_ask else 0)
        self._link_to_ask = link
        self._outbox.after("ask seals", self._config.seal_ask_us)

    def _ask_seals(self) -> None:
        """Request seals from the linked peer that was ahead of us, if we still lack them."""
        link, self._link_to_ask = self._link_to_ask, None
        if link is None or link.id not in self._peering.links:
            return
        number = self._voting.number
        is_behind = link.seal_number >= number or self._highest_voted > number
        if is_behind or self._voting.lacks_referenced_seal():
            self._request_seals(link)

    @property
    def _has_next_seal(self) -> bool:
        """Whether the next seal and its certificate have arrived; its entries may still be
        missing."""
        decided = self._voting.decided()
        return decided is not None and decided[0] in self._voting.seals

    def _request_seals(self, link: Link) -> None:
        if link in self._splits:
            return
        ours, has_next = self._replica.sealed.number, self._has_next_seal
        if link.seal_number <= ours:
            if not has_next:
                self._outbox.send(link.id, GetSeals(ours))
        elif ours >= self._state_sync.history_begins[link]:  # otherwise state sync takes its place
            for number in self._backlog.plan(link, has_next=has_next):
                self._outbox.send(link.id, GetSeals(number))

    def _request_awaited_seal(self, link: Link) -> None:
        """Request a link's version of the next seal, if ours has stalled for lack of entries."""
        if not (self._stalls.is_stalled and self._has_next_seal) or link in self._splits:
            return
        ours, now_us = self._replica.sealed.number, self._outbox.now_us
        if self._compared_number[link] <= ours and is_lost(link, self._awaited_asked_us[link]):
            self._awaited_asked_us[link] = now_us
            link.expect_frame(SEALS_AT_ONCE * ITEM_BYTES, now_us)
            self._outbox.send(link.id, GetSeals(ours))

    # ---------------------------------------------------------------- receiving

    def is_duplicate(self, link: Link, message: Seals) -> bool:
        """Return whether a message only repeats our latest seal, and tells us nothing new."""
        seals, (data, _) = self._replica.seals, message.seals[0]
        is_level = link.seal_number == self._replica.sealed.number and len(message.seals) == 1
        return is_level and bool(seals) and data == self._encode(seals[-1])[0]

    def on_seals(self, link: Link, message: Seals) -> int:
        """Commit or buffer received seals. Return the size in bytes of those committed."""
        network_id, before = self._replica.genesis.network_id, self._replica.sealed.number
        decoded = [Seal.decode(data, network_id) for data, _ in message.seals]
        seals = {
            seal.number: EarlySeal(*pair) for seal, pair in zip(decoded, message.seals, strict=True)
        }
        if self._splits.contradicts_retained(decoded[0], message.seals[0][1]):
            self._on_other_chain(link, decoded[0].number)
        self._compare_with_awaited(link, decoded[0], message.seals[0][1])
        self._backlog.add(link, seals)
        while self.count_early_seal():
            self._commit_decided()
        link.seal_number = max(link.seal_number, *seals)
        ours = self._replica.sealed.number
        if link.id in self._peering.links and (
            link.seal_number > ours + 1 or (len(seals) > 1 and max(seals) == ours)
        ):
            self._request_seals(link)
        return sum(seal.size_bytes for number, seal in seals.items() if before < number <= ours)

    def count_early_seal(self) -> bool:
        """Verify the next seal if it is buffered, and count the votes of its certificate. Return
        whether the seal was buffered.
        """
        if self._has_next_seal or (early := self._backlog.take_next()) is None:
            return False
        (link, (data, votes)), network_id = early, self._replica.genesis.network_id
        membership = self._replica.sealed.membership
        try:
            seal, certificate = Seal.decode(data, network_id), unpack_votes(votes)
            if not FinalSeal(seal, certificate).is_certified(
                membership.witnesses, membership.quorum, network_id
            ):
                raise ProtocolViolation(f"seal {seal.number} has no valid quorum certificate")
        except RemoteError as error:
            self._peering.disconnect_and_ban(link, in_message(Seals, error))
            return True
        if seal.parent != self._replica.sealed.id:
            self._on_other_chain(link, seal.number - 1)
            return True
        if link in self._splits:
            self._splits.remove(link)
        self._voting.seals[seal.id] = seal
        self._voting.count(certificate)
        return True

    def _compare_with_awaited(self, link: Link, seal: Seal, votes: bytes) -> None:
        """Record a split if this seal contradicts the one that is decided, but not committed, or if
        that one has been decided on another chain.
        """
        decided = self._voting.decided()
        if decided is None or seal.number != self._voting.number:
            return
        self._compared_number[link] = seal.number
        awaited_id, _ = decided
        has_other_parent = seal.parent != self._replica.sealed.id
        if (has_other_parent or seal.id != awaited_id) and self._splits.is_certified(seal, votes):
            self._on_other_chain(link, seal.number - 1 if has_other_parent else seal.number)

    def _on_other_chain(self, link: Link, number: int) -> None:
        """Record a split, and send the link our latest seal as its own proof."""
        if link not in self._splits:
            self._splits.add(link, number)
            claimed = link.seal_number
            self.send_latest(link)
            link.seal_number = claimed


class EarlySeal(NamedTuple):
    """A received seal and its certificate, still encoded and not yet verified."""

    data: bytes
    votes: bytes

    @property
    def size_bytes(self) -> int:
        return len(self.data) + len(self.votes)


@dataclass(eq=False, repr=False)
class _Requests:
    window: Window = field(default_factory=Window)
    # By the first seal of the expected reply.
    pending: dict[int, Mark] = field(default_factory=dict)
    answer_bytes: int = 1 << 30  # size of the latest reply; until the first, one request at a time


class _Backlog(FinalityComponent):
    """Pending requests for seals, and the buffers of seals that arrived out of order."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self.source: Link | None = None
        """The link that most recently sent a full batch of seals."""
        self._answered_us = 0
        self._buffers: dict[LinkId, dict[int, EarlySeal]] = {}
        self._requests = PerLink(lambda _: _Requests())
        peering.link_lost_callbacks.append(self._on_link_lost)

    def add(self, link: Link, seals: dict[int, EarlySeal]) -> None:
        """Buffer the seals of one message, by number."""
        ours = self._replica.sealed.number
        now_us = self._outbox.now_us
        requests = self._requests[link]
        size_bytes = sum(seal.size_bytes for seal in seals.values())
        buffer = self._buffers.setdefault(link.id, {})
        buffer.update({n: seal for n, seal in seals.items() if ours < n <= ours + MAX_AHEAD})
        if (mark := requests.pending.pop(min(seals), None)) is not None:
            requests.window.deliver(link, mark, size_bytes, now_us)
            requests.answer_bytes = size_bytes
            is_full = len(seals) == SEALS_AT_ONCE or 2 * size_bytes > self._config.reply_bytes
            # A batch after a gap cannot be verified yet, and so shows nothing.
            if is_full and all(number in buffer for number in range(ours + 2, max(seals) + 1)):
                self.source, self._answered_us = link, now_us
        buffered_bytes = sum(seal.size_bytes for seal in buffer.values())
        while buffered_bytes > MAX_BUFFERED_BYTES:
            buffered_bytes -= buffer.pop(max(buffer)).size_bytes

    def take_next(self) -> tuple[Link, EarlySeal] | None:
        """Remove the next seal from a buffer that has it, and return (sender's link, seal)."""
        ours = self._replica.sealed.number
        for link_id, buffer in list(self._buffers.items()):
            for number in [number for number in buffer if number <= ours]:
                del buffer[number]
            if seal := buffer.pop(ours + 1, None):
                return self._peering.links[link_id], seal
            if not buffer:
                del self._buffers[link_id]
        return None

    def plan(self, link: Link, *, has_next: bool) -> Iterator[int]:
        """Plan the ``GetSeals`` requests to a peer that is ahead, and yield each one's ``number``
        field.

        ``has_next`` means that the next seal has arrived and awaits its entries. A link other than
        ``self.source`` is asked only for the next seal. If that link is far ahead, it is asked only
        after ``self.source`` has stopped answering.
        """
        ours = self._replica.sealed.number
        now_us = self._outbox.now_us
        requests = self._requests[link]
        self._expire(link)
        last = min(link.seal_number, ours + MAX_AHEAD - SEALS_AT_ONCE)
        if link is not self.source:
            quiet_us = now_us - self._answered_us
            is_flowing = self.source is not None and quiet_us < timeout_us(link, SOURCE_TIMEOUT_US)
            is_far = link.seal_number > ours + SEALS_AT_ONCE
            last = ours if is_flowing and is_far else min(last, ours + 1)
        buffer = self._buffers.get(link.id, {})
        number = ours + 2 if has_next else ours + 1
        room_bytes = MAX_BUFFERED_BYTES // 2 - sum(seal.size_bytes for seal in buffer.values())
        while number <= last and (room_bytes > 0 or number == ours + 1):
            if number in buffer or any(0 <= number - n < SEALS_AT_ONCE for n in requests.pending):
                number += 1
            elif len(requests.pending) * requests.answer_bytes >= requests.window.size_bytes:
                return
            else:
                requests.pending[number] = requests.window.mark(now_us)
                count = min(link.seal_number - number + 1, SEALS_AT_ONCE)
                link.expect_frame(count * ITEM_BYTES, now_us)
                yield number - 1

    def _expire(self, link: Link) -> None:
        """Drop the lost and timed-out ``GetSeals`` requests. The timeout is one round trip, since
        consensus may be waiting for us, unless the link is busy. Other links are asked meanwhile.
        """
        pending, now_us = self._requests[link].pending, self._outbox.now_us
        wait_us = MAX_QUEUED_US if is_busy(link, now_us) else round_trip_us(link)
        for first, mark in list(pending.items()):
            if is_lost(link, mark.asked_us) or now_us >= mark.asked_us + wait_us:
                del pending[first]

    def _on_link_lost(self, link: Link) -> None:
        self._buffers.pop(link.id, None)
        if link is self.source:
            self.source = None


def _is_straggler(message: Votes) -> bool:
    """Return whether the message is a single vote that merely arrived after its seal was decided.
    The votes that decided the seal are then already in flight to the sender.
    """
    return len(message.votes) == 1 and not message.seals and message.votes[0].kind != SKIP
