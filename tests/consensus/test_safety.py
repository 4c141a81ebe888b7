"""Every order of events in a small network that agrees on one seal, played on real ``Sealing``s.

A state is which votes each witness has cast, and the view that it is in. Messages are no part of
it: no rule asks what a witness does *not* know, so a message that is late, doubled or lost is a
step taken later or never. Each witness may have heard of any part of what was cast; it may be out
of patience at any moment; it may crash and restart. Its next step comes from
``Sealing.next_vote``.

``search`` looks at every state that can be reached so. Three things must never be found:

- *two finals*: two seals with a quorum of "final" votes each;
- *a dead end* (``looks_for_dead_ends``): from now on the correct witnesses hear each other, the
  faulty one is silent for ever, and nothing becomes final any more;
- *a final seal that is missed* (``words``): so many witnesses say their last word, and the latest
  of these does not name the seal that is final.

A liar casts every vote there is and shows each to whom it likes. A witness that *stops* was
correct; some have heard its last votes, others never will.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import combinations
from typing import Any, NamedTuple

import pytest

from gossipbook.consensus.voting import Sealing
from gossipbook.continuation.last_word import LastWord, latest_final
from gossipbook.identity import PeerId
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealId, Vote

NUMBER = 1
NETWORK = bytes(32)
PATIENCE_US = 1_000
A, B, LATER = (Seal.make(NETWORK, NUMBER, NO_SEAL, time_ms, ()) for time_ms in range(3))
SEALS = {seal.id: seal for seal in (A, B, LATER)}
KINDS = ((ACCEPT, A.id), (ACCEPT, B.id), (FINAL, A.id), (FINAL, B.id), (SKIP, NO_SEAL))
VOTES_IN_VIEW = len(KINDS)


class Mind(NamedTuple):
    """One witness. Votes are sets of bits: ``VOTES_IN_VIEW`` a view, in the order of ``KINDS``."""

    view: int = 0
    remembered: int = 0  # its own votes, as its disk has them
    cast: int = 0  # its own votes, as others may have heard them
    held: int = 0  # votes of the faulty witness that it has heard (where that matters)


State = tuple[Mind, ...]


class Fact(NamedTuple):
    """Votes that a witness may hear together; ``by_faulty`` is what only the faulty one told."""

    view: int
    kind: int
    value: SealId
    voters: tuple[int, ...]
    by_faulty: int


@dataclass
class Opinion:
    """What the logs say: this witness would propose ``seal``, and likes what others propose unless
    it is one of ``dislikes``."""

    seal: Seal
    dislikes: tuple[Seal, ...] = ()

    def draft(self) -> Seal | None:
        return self.seal

    def holds(self, seal: Seal) -> bool:
        return True

    def might_propose(self, seal: Seal) -> bool:
        return seal not in self.dislikes

    def is_outdated(self, seal: Seal) -> bool:
        return seal in self.dislikes


@dataclass(frozen=True)
class Network:
    """``views``: so many are looked at. Witness ``(1 + view) % count`` leads a view."""

    count: int = 4
    quorum: int = 3
    views: int = 2
    liar: int | None = None
    stops: int | None = None
    looks_for_dead_ends: bool = False
    words: int = 0
    restarted: Callable[[Mind], Mind] | None = None
    """What is left of a witness after a crash; None: nobody crashes."""
    known: dict[Any, set[tuple[int, int, int]]] = field(default_factory=dict, compare=False)

    @property
    def faulty(self) -> int | None:
        return self.liar if self.stops is None else self.stops


@cache
def names(count: int) -> tuple[PeerId, ...]:
    return tuple(PeerId(bytes([index]) * 32) for index in range(count))


def bit(view: int, kind: int, value: SealId) -> int:
    return 1 << (VOTES_IN_VIEW * view + KINDS.index((kind, value)))


@cache
def votes_of(name: PeerId, bits: int) -> list[Vote]:
    return [
        Vote(NUMBER, at // VOTES_IN_VIEW, *KINDS[at % VOTES_IN_VIEW], name)
        for at in range(bits.bit_length())
        if bits >> at & 1
    ]


def sealing_of(network: Network, witness: int, mind: Mind, opinion: Opinion) -> Sealing:
    """The project's own object, as it is after ``restore`` or in the middle of its work."""
    sealing = Sealing(names(network.count)[witness], opinion, PATIENCE_US)
    sealing.begin(NUMBER, names(network.count), network.quorum)
    sealing.view, sealing.since_us, sealing.seals = mind.view, 0, dict(SEALS)
    for vote in votes_of(sealing.own_id, mind.remembered):
        sealing.signed[vote[:3]] = vote.value
    return sealing


# ---------------------------------------------------------------- what may happen next


def shown_by_faulty(network: Network, state: State) -> int:
    """What the faulty witness may have told somebody."""
    if network.liar is not None:
        return (1 << VOTES_IN_VIEW * network.views) - 1
    return state[network.stops].cast if network.stops is not None else 0


def facts_for(network: Network, state: State, witness: int) -> Iterator[Fact]:
    """The certificates and proposals that a witness can have heard of. Nothing else counts."""
    faulty, by_faulty = network.faulty, shown_by_faulty(network, state)
    view = state[witness].view
    leader = (NUMBER + view) % network.count
    for at in range(view + 1):
        for kind, value in KINDS:
            vote = bit(at, kind, value)
            voters = [i for i, mind in enumerate(state) if i != faulty and mind.cast & vote]
            needs_faulty = 0
            if witness == faulty and state[witness].cast & vote:
                voters.append(witness)
            elif len(voters) < network.quorum and by_faulty & vote and faulty is not None:
                voters, needs_faulty = [*voters, faulty], vote
            if kind != FINAL and len(voters) >= network.quorum:
                yield Fact(at, kind, value, tuple(voters[-network.quorum :]), needs_faulty)
            if kind == ACCEPT and at == view and leader != witness:
                told = by_faulty if leader == faulty else state[leader].cast
                if told & vote:
                    yield Fact(at, kind, value, (leader,), vote if leader == faulty else 0)


def steps_of(network: Network, witness: int, mind: Mind, facts: tuple[Fact, ...]) -> set[Any]:
    """All that ``next_vote`` may answer: (view, new vote or 0, votes heard of the faulty one)."""
    key = (
        witness,
        mind.view,
        mind.remembered,
        tuple((*f[:3], len(f.voters), f.by_faulty) for f in facts),
    )
    if key not in network.known:
        network.known[key] = {
            answer
            for size in range(len(facts) + 1)
            for heard in combinations(facts, size)
            for now_us in (0, PATIENCE_US << 8)
            for seal in ((A, B) if (witness - NUMBER - mind.view) % network.count < 2 else (A,))
            if (answer := ask(network, witness, mind, heard, now_us, Opinion(seal)))
        }
    return network.known[key]


def ask(
    network: Network,
    witness: int,
    mind: Mind,
    heard: Iterable[Fact],
    now_us: int,
    opinion: Opinion,
) -> tuple[int, int, int] | None:
    sealing, held = sealing_of(network, witness, mind, opinion), 0
    for view, kind, value, voters, by_faulty in heard:
        held |= by_faulty
        sealing.count(Vote(NUMBER, view, kind, value, sealing.witnesses[i]) for i in voters)
    vote = sealing.next_vote(now_us)
    if sealing.view >= network.views:
        return None
    return sealing.view, 0 if vote is None else bit(*vote[1:4]), held


def next_states(network: Network, state: State) -> Iterator[State]:
    for witness, mind in enumerate(state):
        if witness == network.liar:
            continue
        facts = tuple(facts_for(network, state, witness))
        for view, vote, held in steps_of(network, witness, mind, facts):
            if not network.looks_for_dead_ends:
                held = 0
            changed = Mind(view, mind.remembered | vote, mind.cast | vote, mind.held | held)
            if changed != mind:
                yield (*state[:witness], changed, *state[witness + 1 :])
        if network.restarted is not None and witness != network.stops and mind.cast:
            yield (*state[:witness], network.restarted(mind), *state[witness + 1 :])


def keeps_all(mind: Mind) -> Mind:
    """A crash: with each "final" vote, the certificate under it is on the disk."""
    finals = mind.remembered & ALL_FINALS
    return Mind(0, mind.remembered, mind.cast, mind.held & finals >> 2)


ALL_FINALS = sum(0b01100 << VOTES_IN_VIEW * view for view in range(8))

# ---------------------------------------------------------------- what must never be found


def has_two_finals(network: Network, state: State) -> bool:
    """A vote of the liar goes with each certificate."""
    lies = network.liar is not None

    def is_final(value: SealId) -> bool:
        return any(
            sum(bool(mind.cast & bit(view, FINAL, value)) for mind in state) + lies
            >= network.quorum
            for view in range(network.views)
        )

    return is_final(A.id) and is_final(B.id)


def is_missed(network: Network, state: State) -> bool:
    """Whether any so many last words name another seal than the final one, or none."""
    final = {
        value
        for view in range(network.views)
        for value in (A.id, B.id)
        if sum(bool(mind.cast & bit(view, FINAL, value)) for mind in state) >= network.quorum
    }
    words = [
        latest_final(
            votes_of(name, mind.remembered), LastWord(name, NUMBER - 1, NO_SEAL, 0, NO_SEAL)
        )
        for name, mind in zip(names(network.count), state, strict=True)
    ]
    return any(
        {max(said, key=lambda word: word.rank).value} != final
        for said in (combinations(words, network.words) if final else ())
    )


def is_dead_end(network: Network, state: State) -> bool:
    """Whether nothing becomes final although all who are left tell each other everything.

    Nobody likes the proposals of the bad times any more, unless a quorum accepted them.
    """
    left = [witness for witness in range(network.count) if witness != network.faulty]
    known: list[Vote] = []
    sealings = []
    for witness in left:
        sealing = sealing_of(network, witness, state[witness], Opinion(LATER, dislikes=(A, B)))
        own = [*votes_of(sealing.own_id, state[witness].cast)]
        if network.faulty is not None:
            own += votes_of(sealing.witnesses[network.faulty], state[witness].held)
        sealing.count(own)
        known += own
        sealings.append(sealing)
    now_us = 0
    for _ in range(100):
        for sealing in sealings:
            sealing.count(known)
        if any(sealing.decided() for sealing in sealings):
            return False
        votes = [vote for sealing in sealings if (vote := sealing.next_vote(now_us))]
        known += votes
        now_us += 0 if votes else PATIENCE_US
    return True


# ---------------------------------------------------------------- the search


def least(network: Network, state: State) -> State:
    """States that differ by the names of the two seals are one."""
    firsts = sum(0b00101 << VOTES_IN_VIEW * view for view in range(network.views))

    def swapped(bits: int) -> int:
        return bits & ~(firsts * 3) | (bits & firsts) << 1 | bits >> 1 & firsts

    return min(state, tuple(Mind(mind[0], *map(swapped, mind[1:])) for mind in state))


class Found(NamedTuple):
    what: str
    state_count: int


def search(network: Network, *, at_most: int = 10_000_000) -> Found:
    """Through all states, or the first ``at_most``; the latest found is looked at next."""
    start: State = (Mind(),) * network.count
    seen, waiting = {start}, [start]
    while waiting and len(seen) < at_most:
        state = waiting.pop()
        if has_two_finals(network, state):
            return Found("two finals", len(seen))
        if network.words and is_missed(network, state):
            return Found("a final seal that is missed", len(seen))
        if network.looks_for_dead_ends and is_dead_end(network, state):
            return Found("a dead end", len(seen))
        for new in {least(network, new): None for new in next_states(network, state)}:
            if new not in seen:
                seen.add(new)
                waiting.append(new)
    return Found("nothing", len(seen))


THREE = Network(count=3, quorum=2, restarted=keeps_all)
ENDS = {
    "a liar proposes": Network(views=1, liar=1, looks_for_dead_ends=True),
    "a liar votes": Network(views=1, liar=0, looks_for_dead_ends=True, restarted=keeps_all),
    "the leader stops": Network(views=1, stops=1, looks_for_dead_ends=True, restarted=keeps_all),
    "2 of 3 are left": Network(
        count=3, quorum=2, views=1, stops=1, looks_for_dead_ends=True, restarted=keeps_all
    ),
}


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.long] if name == "a liar proposes" else [])
        for name in ENDS
    ],
)
def test_one_bad_view_leads_to_no_dead_end(name: str) -> None:
    assert search(ENDS[name]).what == "nothing"


@pytest.mark.long
@pytest.mark.parametrize(
    "network",
    [
        pytest.param(Network(liar=0), id="the liar leads none"),
        pytest.param(Network(liar=1), id="the liar leads the first view"),
        pytest.param(Network(liar=2), id="the liar leads the second view"),
        pytest.param(replace(THREE, words=2), id="2 of 3 decide, and all restart"),
    ],
)
def test_no_order_of_events_in_two_views_makes_two_seals_final(network: Network) -> None:
    found = search(network)
    assert found.what == "nothing"
    assert found.state_count > 5_000


@pytest.mark.parametrize(
    "network",
    [
        pytest.param(Network(words=2), id="3 of 4 decide", marks=[pytest.mark.long]),
        pytest.param(Network(count=3, quorum=3, words=1), id="all decide"),
    ],
)
def test_last_words_name_the_final_seal(network: Network) -> None:
    assert network.words == network.count - network.quorum + 1
    found = search(network)
    assert found.what == "nothing"
    assert found.state_count > 100


# ---------------------------------------------------------------- each rule, broken on purpose


def accepts_twice(patch: pytest.MonkeyPatch) -> None:
    vote_in_view = Sealing._vote_in_view

    def vote(self: Sealing, now_us: int) -> tuple[int, SealId] | None:
        vote = vote_in_view(self, now_us)
        if vote is None or vote[0] == SKIP:
            value = self._proposal()
            if value not in (None, self.signed.get((self.number, self.view, ACCEPT))):
                return ACCEPT, value
        return vote

    patch.setattr(Sealing, "_vote_in_view", vote)


def skips_after_final(patch: pytest.MonkeyPatch) -> None:
    vote_in_view = Sealing._vote_in_view

    def vote(self: Sealing, now_us: int) -> tuple[int, SealId] | None:
        vote = vote_in_view(self, now_us)
        if vote is None and self._has_timed_out(now_us) and not self._has_signed(SKIP):
            return SKIP, NO_SEAL
        return vote

    patch.setattr(Sealing, "_vote_in_view", vote)


def finds_final_after_skip(patch: pytest.MonkeyPatch) -> None:
    has_signed = Sealing._has_signed
    patch.setattr(
        Sealing, "_has_signed", lambda self, kind: kind != SKIP and has_signed(self, kind)
    )


def allows_anything(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Sealing, "is_allowed", lambda self, view, value: True)
    proposes_anew(patch)


def proposes_anew(patch: pytest.MonkeyPatch) -> None:
    def choice(self: Sealing) -> SealId | None:
        seal = self.history.draft()
        return seal.id if seal is not None and self.is_allowed(self.view, seal.id) else None

    patch.setattr(Sealing, "_choice", choice)


def counts_only_first_votes(patch: pytest.MonkeyPatch) -> None:
    count = Sealing.count

    def strict(self: Sealing, votes: Iterable[Vote]) -> list[Vote]:
        quorum, self.quorum = self.quorum, 1_000  # of which no certificate comes
        news = count(self, votes)
        self.quorum = quorum
        return news

    patch.setattr(Sealing, "count", strict)


def leaves_nothing(mind: Mind) -> Mind:
    return Mind(0, 0, mind.cast, 0)


def leaves_no_certificates(mind: Mind) -> Mind:
    return Mind(0, mind.remembered, mind.cast, 0)


def begins_in_its_latest_view(mind: Mind) -> Mind:
    return keeps_all(mind)._replace(view=(mind.remembered.bit_length() - 1) // VOTES_IN_VIEW)


def believes_the_earliest_view(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LastWord, "rank", property(lambda self: (self.value != NO_SEAL, -self.view)))


def nothing(patch: pytest.MonkeyPatch) -> None:
    pass


PLAIN = Network(count=3, quorum=2)
CALM = Network(liar=0, looks_for_dead_ends=True)
MUTANTS: dict[str, tuple[Callable[[pytest.MonkeyPatch], None], Network, str]] = {
    "2 of 4 decide": (nothing, Network(liar=0, quorum=2), "two finals"),
    "skip after final": (skips_after_final, PLAIN, "two finals"),
    "final after skip": (finds_final_after_skip, PLAIN, "two finals"),
    "anything is allowed": (allows_anything, PLAIN, "two finals"),
    "a crash forgets votes": (nothing, replace(THREE, restarted=leaves_nothing), "two finals"),
    "leaders propose anew": (proposes_anew, CALM, "a dead end"),
    "final without its certificate on disk": (
        nothing,
        replace(CALM, restarted=leaves_no_certificates),
        "a dead end",
    ),
    "a restart in the latest view": (
        nothing,
        replace(CALM, restarted=begins_in_its_latest_view),
        "a dead end",
    ),
    "only first votes count": (
        counts_only_first_votes,
        replace(CALM, liar=1, views=1),
        "a dead end",
    ),
    "two accepts in a view": (accepts_twice, PLAIN, "two finals"),
    "a last word too few": (nothing, Network(words=1), "a final seal that is missed"),
    "the earliest view counts": (
        believes_the_earliest_view,
        replace(THREE, words=2),
        "a final seal that is missed",
    ),
}
SLOW = ("two accepts in a view",)


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[pytest.mark.long] if name in SLOW else []) for name in MUTANTS],
)
def test_the_search_finds_each_rule_broken(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    break_rule, network, expected = MUTANTS[name]
    break_rule(monkeypatch)
    assert search(replace(network, known={})).what == expected
