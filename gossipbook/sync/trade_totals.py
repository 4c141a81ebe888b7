"""Brings all peers to the same sums of what each author traded (``replica/trade_sums.py``).

No peer can check sums of trades that all peers have forgotten. So the witnesses sign theirs at each
checkpoint. More of them than may lie have to sign the same, or none of them counts::

    a peer                                              any peer
       | -- GetSumVotes: what was signed at 812? -------> |
       | <-- SumVotes: digests, with signatures --------- |
       | -- GetSums: those with this digest, part 0 ----> |  if ours differ, or are not complete
       | <-- SumsPart ----------------------------------- |  32 KiB each, checked when all are here

If no sums are known to enough witnesses, counting begins anew: after an update from a version that
kept none, or if too many of them lost their stores. A witness that has looked for sums in vain
signs that nothing is counted yet at this checkpoint. Once a quorum says so, these are the sums of
all.

All this ends with the upgrade seal, after which checkpoints hold the sums. That seal names the sums
at the checkpoint before it by their digest, and a peer that lacks them fetches them first.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from struct import Struct
from struct import error as StructError
from typing import Any, Final, NamedTuple

from gossipbook.errors import BadSignature, EncodingError, ProtocolViolation
from gossipbook.gossip.decoding import read_bytes, read_int, require
from gossipbook.gossip.events import Divergence
from gossipbook.gossip.flow_control import is_lost, slowest_round_trip_us, timeout_us
from gossipbook.gossip.interface import LinkId
from gossipbook.gossip.link import Link
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.identity import Keypair, PeerId, verify
from gossipbook.log.seal import UpgradeSeal, votes_needed
from gossipbook.randomness import SeededRandom
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.replica import Replica
from gossipbook.replica.trade_sums import TradeSums, digest_of, most_bytes
from gossipbook.sync.checkpoints import Checkpoints
from gossipbook.util.limits import drop_oldest

ASK_US = 250_000
"""The longest that a question may take; then another link is asked."""

LOOK_AGAIN_US = 2_000_000
LONGEST_GAP_US = 64_000_000
"""A peer that has sums looks whether the witnesses signed the same: its memory may be damaged, and
newcomers ask it for the signatures. If there are too few, it looks again, ever more seldom."""

BEGIN_ANEW_US = 10_000_000
"""The time for which a witness looks for the sums of others before it says that there are none. One
that has sums says so, too, after three times as long: nothing is counted yet is always true."""

AWAIT_US = 5_000_000
"""The longest that catching up waits for the sums of forgotten trades."""

PART_BYTES: Final = 32_768
PARTS_AT_ONCE = 2
"""Votes wait behind these."""

PART_TIMEOUT_US = 4_000_000
"""On a link of 16 kB/s a part takes 2 s, and another may be before it."""

ASK_AGAIN_US = 1_000_000
"""The time that the first link has for the first part, besides two round trips."""

MAX_VOTES: Final = 256
MAX_VOTES_EACH = 4
"""Different sums that one witness may sign at a checkpoint: what it had, what it took over, and
that there are none."""

_VOTE = Struct(">QQ32s32s64s")
_VOTE_TAG = b"gossipbook/1 sum vote\0"


class SumVote(NamedTuple):
    """A witness says that the sums at a checkpoint have this digest, counted since another."""

    number: int
    since: int
    digest: bytes
    witness: PeerId
    signature: bytes = b""

    def signed_by(self, keypair: Keypair, network_id: bytes) -> "SumVote":
        return self._replace(signature=keypair.sign(self._message(network_id)))

    def is_good(self, network_id: bytes) -> bool:
        """Whether the witness signed it."""
        return verify(self.witness, self._message(network_id), self.signature)

    def _message(self, network_id: bytes) -> bytes:
        return _VOTE_TAG + network_id + _VOTE.pack(*self[:4], b"")


class GetSumVotes(NamedTuple):
    """Asks what witnesses signed of the sums at a checkpoint."""

    number: int


class SumVotes(NamedTuple):
    """Signatures of sums by witnesses."""

    votes: tuple[SumVote, ...]

    def fields(self) -> Iterable[Any]:
        return (b"".join([_VOTE.pack(*vote) for vote in self.votes]),)

    @classmethod
    def read(cls, packed: Any) -> "SumVotes":
        try:
            votes = tuple(SumVote(*fields) for fields in _VOTE.iter_unpack(read_bytes(packed)))
        except StructError:
            raise ProtocolViolation(f"votes on sums take {_VOTE.size} bytes each") from None
        require(0 < len(votes) <= MAX_VOTES, f"1 to {MAX_VOTES} votes a message")
        require(all(vote.since <= vote.number for vote in votes), "no sums since a later one")
        return cls(votes)


class GetSums(NamedTuple):
    """Asks for one part of the sums with this digest."""

    number: int
    digest: bytes
    place: int

    @classmethod
    def read(cls, number: Any, digest: Any, place: Any) -> "GetSums":
        return cls(read_int(number), read_bytes(digest, 32), read_int(place))


class SumsPart(NamedTuple):
    """One part of so many."""

    digest: bytes
    place: int
    part_count: int
    data: bytes

    @classmethod
    def read(cls, digest: Any, place: Any, count: Any, data: Any) -> "SumsPart":
        require(len(read_bytes(data)) <= PART_BYTES, f"a part has up to {PART_BYTES} bytes")
        part = cls(read_bytes(digest, 32), read_int(place), read_int(count), data)
        require(part.place < part.part_count, "a part that is one of them")
        return part


@dataclass(eq=False)
class _Download:
    """Sums that enough witnesses have signed, on their way from one link."""

    number: int
    since: int
    digest: bytes
    link: LinkId
    until_us: int
    patience_us: int = ASK_AGAIN_US
    """For the first part. It grows from link to link: the first may have none, or be slow."""
    count: int = 1
    asked_us: dict[int, int] = field(default_factory=dict)
    parts: dict[int, bytes] = field(default_factory=dict)


class AgreedSums:
    """The sums that the witnesses signed at the latest checkpoint, and ours beside them."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        outbox: Outbox,
        random: SeededRandom,
        peering: Peering,
        keypair: Keypair,
        checkpoints: Checkpoints,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._outbox = outbox
        self._random = random
        self._peering = peering
        self._keypair = keypair
        self._checkpoints = checkpoints
        self._links: dict[LinkId, None] = {}  # that know these messages
        self._votes: dict[int, dict[SumVote, SumVote]] = {}  # by checkpoint
        self._refused: dict[bytes, None] = {}
        self._download: _Download | None = None
        self._required: tuple[int, int, bytes] | None = (
            None  # number, since, digest: by an upgrade seal
        )
        self._pinned_at = 0  # the number of an upgrade seal that we voted for
        self._seen: object = None
        self._gap_us = 0  # until it looks again; 0 once it has seen enough
        self._looking_since_us = 0
        self._lacking_since_us: int | None = None
        self._encoded: tuple[TradeSums, int, bytes, bytes] | None = None
        outbox.add_timer("sums", self.go_on)
        peering.when_lost.append(lambda link: self._links.pop(link.id, None))

    @property
    def is_awaited(self) -> bool:
        """Whether the sums are not here, and may come any moment."""
        if self._replica.past.is_agreed:
            return False
        since_us = self._lacking_since_us
        return since_us is None or self._outbox.now_us < since_us + AWAIT_US + self._slack_us

    @property
    def _slack_us(self) -> int:
        """The time for asking first for votes and then for sums, twice, on the slowest link."""
        return 4 * slowest_round_trip_us(self._peering.links.values())

    def greet(self, link: Link) -> None:
        """The other side knows these messages."""
        self._links[link.id] = None
        if self._gap_us or not self._replica.past.is_agreed:
            self._gap_us = LOOK_AGAIN_US
            self._outbox.after("sums", 0)

    def look(self) -> None:
        """At the end of each step: is there another checkpoint with signatures, or have we gone on
        from one?"""
        if not self._replica.past.is_agreed and self._outbox.due_us("sums") is None:
            self._outbox.after("sums", ASK_US if self._lacking_since_us else 0)
        if self._checkpoints.vouched is not self._seen:
            self._seen = self._checkpoints.vouched
            self._gap_us = LOOK_AGAIN_US
            self._looking_since_us = self._outbox.now_us
            self._outbox.after("sums", ASK_US)

    def go_on(self) -> None:
        """Sign our sums, compare them with what others signed, and ask on."""
        past, number = self._replica.past, self._checkpoints.number
        if self._replica.is_upgraded:
            self._download = self._required = None
            return
        if self._required is not None:
            self._download = self._download or _Download(*self._required, link=-1, until_us=0)
            self._go_on_fetching(self._download)
            return
        if past.is_agreed:
            self._lacking_since_us = None
        elif self._lacking_since_us is None:
            self._lacking_since_us = self._outbox.now_us
        if number:
            self._sign(number)
            self._count(number)
        if self._download is not None:
            self._go_on_fetching(self._download)
        elif not past.is_agreed:
            self._ask(number, list(self._links))  # the votes count for one checkpoint only
            self._outbox.after("sums", ASK_US)
        elif number and self._gap_us:
            self._ask(number, list(self._links))
            self._outbox.after("sums", self._gap_us)
            self._gap_us = min(2 * self._gap_us, LONGEST_GAP_US)

    def _ask(self, number: int, links: Iterable[LinkId]) -> None:
        for link_id in links if number else ():
            self._outbox.send(link_id, GetSumVotes(number))

    # ---------------------------------------------------------------- the upgrade seal

    def pin(self, seal: UpgradeSeal) -> None:
        """Keep our sums while this seal, which we vote for, may become final: others may need
        them."""
        self._pinned_at = seal.number

    def obtain(self, seal: UpgradeSeal) -> bool:
        """Return whether the sums that this final seal names are here. If not, fetch them."""
        past, number = self._replica.past, self._replica.checkpoints[-1].number
        required = number, seal.sums_since, seal.sums_digest
        if required == self._required:
            return False
        if (sums := self._replica.sums_named_by(seal)) is None:
            self._required, self._download = required, None
            self._outbox.after("sums", 0)
            return False
        if not past.is_agreed or sums != past.sums_at(number):
            self._take_over(number, sums)
        return True

    @property
    def _is_decided_by_seal(self) -> bool:
        is_pinned = self._pinned_at == self._replica.sealed.number + 1
        return self._replica.is_upgraded or self._required is not None or is_pinned

    # ---------------------------------------------------------------- what witnesses sign

    def _groups(self, number: int) -> list[tuple[PeerId, ...]]:
        """Those who decided up to a checkpoint, and those who decide from there on."""
        successors = self._checkpoints.vouched[number].witnesses
        return list(dict.fromkeys([self._checkpoints.signers_of(number), successors]))

    def _sign(self, number: int) -> None:
        """As a witness: say what the sums are; and that there are none, if we looked in vain or too
        few others know them."""
        past, genesis = self._replica.past, self._replica.genesis
        if not any(self._own_id in group for group in self._groups(number)):
            return
        known = past.sums_at(number) if past.is_agreed else None
        for sums in (known, self._none_yet(number) if self._has_looked_in_vain() else None):
            if sums is not None:
                digest = self._encode(number, sums)[1]
                vote = SumVote(number, sums.since, digest, self._own_id)
                if vote not in self._votes.get(number, ()):
                    self._note(vote, vote.signed_by(self._keypair, genesis.network_id))

    def _has_looked_in_vain(self) -> bool:
        now_us, since_us = self._outbox.now_us, self._lacking_since_us
        if self._is_decided_by_seal:
            return False
        if self._replica.past.is_agreed:
            return self._gap_us > 0 and now_us >= self._looking_since_us + 3 * BEGIN_ANEW_US
        if len(self._peering.address_book) == 0:
            return True  # there is nobody to ask
        is_long_ago = since_us is not None and now_us >= since_us + BEGIN_ANEW_US + self._slack_us
        return is_long_ago and len(self._peering.links) > 0

    def _none_yet(self, number: int) -> TradeSums | None:
        """The sums if counting begins with this checkpoint."""
        for checkpoint in self._replica.checkpoints:
            if checkpoint.number == number:
                time_ms = checkpoint.state(self._replica.genesis).time_ms
                return TradeSums.beginning(self._replica.genesis, number, time_ms)
        return None

    def _encode(self, number: int, sums: TradeSums) -> tuple[bytes, bytes]:
        """The sums as bytes, and their digest."""
        if self._encoded is None or self._encoded[0] is not sums or self._encoded[1] != number:
            encoded = sums.encode()
            digest = digest_of(self._replica.genesis, number, encoded)
            self._encoded = sums, number, encoded, digest
        return self._encoded[2:]

    def _note(self, question: SumVote, vote: SumVote) -> None:
        votes = self._votes.setdefault(vote.number, {})
        of_witness = [known for known in votes if known.witness == vote.witness]
        if len(of_witness) >= MAX_VOTES_EACH:
            del votes[of_witness[0]]
        votes[question] = vote
        first = self._replica.checkpoints[0].number
        self._votes = {number: votes for number, votes in self._votes.items() if number >= first}

    def on_get_votes(self, link: Link, question: GetSumVotes) -> None:
        if question.number not in self._checkpoints.vouched:
            return
        self._sign(question.number)
        if votes := self._votes.get(question.number):
            self._outbox.send(link.id, SumVotes(tuple(votes.values())[:MAX_VOTES]))

    def on_votes(self, link: Link, message: SumVotes) -> None:
        latest, network_id = self._checkpoints.number, self._replica.genesis.network_id
        news = [
            (question, vote)
            for vote in message.votes
            if vote.number == latest > 0
            and (question := vote._replace(signature=b"")) not in self._votes.get(latest, ())
            and any(vote.witness in group for group in self._groups(latest))
        ]
        if not news or not self._peering.may_ask(link, 1 + len(news) // 16):
            return
        if not all(vote.is_good(network_id) for _, vote in news):
            raise BadSignature("it sent a vote on sums that its witness did not sign")
        for question, vote in news:
            self._note(question, vote)
        self._count(latest)

    # ---------------------------------------------------------------- what counts

    def _count(self, number: int) -> None:
        """Have enough witnesses signed the same sums? Are they ours?"""
        found = self._signed_by_enough(number)
        ours, past = self._replica.past.sums_at(number), self._replica.past
        if not found or ours is None or self._is_decided_by_seal:
            return
        known = ours.since, self._encode(number, ours)[1]
        if past.is_agreed and (known in found or known[0] < found[0][0]):
            self._gap_us = 0
            return
        if known in found:
            self._take_over(number, ours)
            return
        since, digest = found[0]
        if since == number:
            self._take_over(number, self._none_yet(number))
        elif self._download is None or self._download.digest != digest:
            self._download = _Download(number, since, digest, link=-1, until_us=0)
            self._go_on_fetching(self._download)

    def _signed_by_enough(self, number: int) -> list[tuple[int, bytes]]:
        """(since, digest) of the sums that count, those that reach back furthest first.

        Any witness can truly say that nothing is counted yet. So that counts only if a quorum says
        it: then too few witnesses are left who know more.
        """
        before = self._replica.genesis.continues
        if before is not None and before.number == number and before.sums_digest:
            return [(before.sums_since, before.sums_digest)]
        signed: dict[tuple[int, bytes], list[PeerId]] = {}
        for vote in self._votes.get(number, ()):
            if vote.digest not in self._refused:
                signed.setdefault((vote.since, vote.digest), []).append(vote.witness)
        found = []
        for group in self._groups(number):
            quorum = votes_needed(self._replica.genesis, group)
            for (since, digest), witnesses in signed.items():
                needed = quorum if since == number else len(group) - quorum + 1
                if len(set(witnesses) & set(group)) >= needed:
                    found.append((since, digest))
        return sorted(set(found))

    def _take_over(self, number: int, sums: TradeSums | None) -> None:
        past = self._replica.past
        wrong = past.sums_at(number)
        if sums is None or wrong is None:
            return  # we have gone on from a later checkpoint
        if past.is_agreed and wrong.since == sums.since:
            detail = "the sums of what authors traded were wrong; those of the witnesses count"
            ours, theirs = (self._encode(number, of)[1] for of in (wrong, sums))
            self._outbox.emit(
                Divergence("healed", None, number, None, None, None, ours, theirs, detail)
            )
        self._replica.adopt_sums(number, sums)
        self._required = None
        for update in self._replica.late_sums():
            self._outbox.emit(update)
        self._lacking_since_us = None
        self._checkpoints.save_beginning()
        self._outbox.after("sums", 0)  # as a witness, sign them, too

    def _kept(self, number: int) -> Checkpoint | None:
        """The checkpoint with this number, unless it is forgotten."""
        return next((one for one in self._replica.checkpoints if one.number == number), None)

    # ---------------------------------------------------------------- fetching

    def _go_on_fetching(self, download: _Download) -> None:
        """Ask one link for the parts that are missing; if it is too slow, begin with another."""
        if self._kept(download.number) is None:
            self._download = self._required = None
            self._outbox.after("sums", 0)
            return
        now_us = self._outbox.now_us
        if download.link not in self._links or now_us >= download.until_us:
            others = [link for link in self._links if link != download.link] or list(self._links)
            if not others:
                self._download = None
                self._outbox.after("sums", ASK_US)
                return
            download.link = self._random.choice(others)
            link = self._peering.links[download.link]
            download.until_us = now_us + timeout_us(link, download.patience_us)
            download.patience_us = min(2 * download.patience_us, PART_TIMEOUT_US)
            download.count, download.asked_us, download.parts = 1, {}, {}
        missing = [place for place in range(download.count) if place not in download.parts]
        for place in missing[:PARTS_AT_ONCE]:
            asked_us = download.asked_us.get(place)
            if asked_us is None or is_lost(self._peering.links[download.link], asked_us):
                download.asked_us[place] = now_us
                question = GetSums(download.number, download.digest, place)
                self._outbox.send(download.link, question)
        self._outbox.after("sums", ASK_US)

    def on_get_sums(self, link: Link, question: GetSums) -> None:
        sums = self._replica.past.sums_at(question.number)
        if sums is None or not self._replica.past.is_agreed:
            return
        encoded, digest = self._encode(question.number, sums)
        data = encoded[question.place * PART_BYTES : (question.place + 1) * PART_BYTES]
        if digest == question.digest and data and link.serving.take(len(data), self._outbox.now_us):
            count = -(-len(encoded) // PART_BYTES)
            self._outbox.send(link.id, SumsPart(digest, question.place, count, data))

    def on_part(self, link: Link, part: SumsPart) -> None:
        download = self._download
        if download is None or (link.id, part.digest) != (download.link, download.digest):
            return
        if self._replica.is_upgraded or part.place in download.parts:
            return  # a repeated part must not extend the link's time
        checkpoint = self._kept(download.number)
        if checkpoint is None:
            self._go_on_fetching(download)
            return
        most = most_bytes(self._replica.genesis, len(checkpoint.begins))
        require(
            (part.part_count - 1) * PART_BYTES <= most, "sums of more authors than have written"
        )
        download.count = part.part_count
        download.parts[part.place] = part.data
        download.until_us = self._outbox.now_us + timeout_us(link, PART_TIMEOUT_US)
        if len(download.parts) < part.part_count:
            self._go_on_fetching(download)
            return
        self._download = None
        encoded = b"".join([download.parts[place] for place in sorted(download.parts)])
        if digest_of(self._replica.genesis, download.number, encoded) != download.digest:
            raise ProtocolViolation("sums that are not those that the witnesses signed")
        try:
            sums = TradeSums.decode(encoded, self._replica.genesis)
            is_right = sums.since == download.since and (
                sums.since > 0 or sums.adds_up_to(checkpoint.traded)
            )
        except EncodingError:
            is_right = False
        if is_right:
            if self._required is not None or not self._is_decided_by_seal:
                self._take_over(download.number, sums)
        else:  # the witnesses lie, or run another program
            self._refused[download.digest] = None
            drop_oldest(self._refused, MAX_VOTES)
            self._outbox.after("sums", 0)
