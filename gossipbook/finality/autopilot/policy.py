"""The autopilot's policy: which changes of the membership a witness approves, as one pure function.

Reconfiguration must not lose the quorum. Each change of the witnesses has to be sealed, so if the
reachable witnesses are ever left without a majority, they cannot even undo that change. And several
witnesses may propose changes at once, each of which would be safe alone.

For example, four of five witnesses are reachable, and three of those stop in the same second. If
all three were demoted, one reachable and one unreachable witness would remain, and the market would
stall. So the witnesses second only two of these demotions. The third has to wait until the
unreachable witness is demoted too.

The rule is a budget. A witness is *present* if it is linked and votes, whether it stays or is
stopping (``Seat``). The *margin* is the number of present witnesses, minus the number of the
others, minus one. In the example it is 2. A witness seconds the sealed proposals in their order, as
far as the margin lasts. Any subset of them may take effect first, so a change that would widen the
margin adds nothing to the budget. A witness seconds no promotion of a member beyond five seats, and
it withdraws its approval of a promotion that it would no longer second.

New proposals come from one witness at a time, so that they seldom compete. The *coordinator* is the
first witness that stays, or else the first that is stopping. The candidates for a seat are the
*standbys*: the linked volunteers that are no witnesses. A standby is *proven* once it has been
there for a while (``presence.py``).

A witness that is stopping proposes its own demotion, unless it is the only one. Beyond that, the
first row that applies decides::

    situation                                      who proposes      what
    the present witnesses are no majority          nobody
    a witness is absent                            the coordinator   its demotion
    the margin does not let a witness stop         the coordinator   demotion of the silent ones
    the sole witness stops                         that witness      promotion of any standby
    a change is pending, or not all stay           nobody
    proven standbys fill up to three or five       each in its turn  their promotion
    a proven standby outranks the sole witness,    that witness      its promotion
    or may be linked to standbys that it is not
    there are two, four or over five witnesses     each in its turn  demotion of the last in
                                                                     its ranking

So demotions come first, and only a sole witness ever depends on the vote of a new one.

Promotions are not left to the coordinator alone, because it may have no link to the standbys. If
nothing has happened after a *turn* of one second, the next witness may propose. Two or four
witnesses shrink only after each has had its turn to promote. The turns to demote begin with the
witness that has been seated for the longest, and a sole witness backs off before it yields to the
same standby again (``ranking.py``).

The policy cannot prevent these stalls, each of which lasts until the needed witness is back:

- Half or more of the witnesses vanish at once. Between one seat and three there are two for a few
  seconds, so a single crash or full disk is enough then.
- The members lose contact one after another, as when lids close. The seats shrink to whoever is
  left, and the others need that peer even if they are more.
- A sole witness stops while no other volunteer is fit (``fitness.py``), or its handover outlasts
  the stop. That happens if round trips take seconds, or half a second while two witnesses stop.
- A sole witness crashes in the instant of taking over. One other member must then return too, and
  confirm its log.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple, TypeGuard

from gossipbook.identity import PeerId
from gossipbook.replica.approval_payload import Withdrawal
from gossipbook.replica.member_changes import Admit, Demote, MemberChange
from gossipbook.replica.membership import Membership

MAX_SEATS = 5
"""Five witnesses survive two failures at once. More would make each seal cost more."""

GRACE_US = 10_000_000
"""How long a peer may be silent. That outlasts a restart, and a move to another relay."""

LAST_TURN = 2 * MAX_SEATS
"""By this turn, each witness has had both of its own, and a new standby is proven."""


class Seat(Enum):
    """What one witness knows of another, or of itself."""

    STAYS = auto()
    """It is a linked volunteer."""
    STOPS = auto()
    """It is linked but no volunteer, and has approved its own demotion. It votes until then."""
    SILENT = auto()
    """It is neither, but may soon be back."""
    ABSENT = auto()
    """It has been silent for too long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """All that the policy knows, at the witness ``own_id``."""

    own_id: PeerId
    membership: Membership
    seats: Mapping[PeerId, Seat]
    """All witnesses: those of the genesis first, and otherwise by key."""
    standbys: tuple[PeerId, ...] = ()
    """The best first."""
    proven: tuple[PeerId, ...] = ()
    """Those of the standbys that have passed their probation."""
    dialable: tuple[PeerId, ...] = ()
    """Those of the proven standbys that have an open port."""
    ranking: tuple[PeerId, ...]
    """The witnesses and the proven standbys, the best first."""
    longer_seated_count: int = 0
    """How many witnesses have had their seats for longer than this one."""
    may_yield: bool = True
    """Whether this witness's backoff towards the first of the ranking is over."""
    may_miss_standbys: bool = False
    """Whether this sole witness is behind a router, and has news of a peer that is not linked."""
    turn: int = 0
    """How many turns have passed without a change of the seats, or of the supply of standbys."""

    def seated(self, *seats: Seat) -> list[PeerId]:
        """Return the witnesses that are in these states, state by state."""
        return [key for wanted in seats for key, seat in self.seats.items() if seat is wanted]

    @property
    def present(self) -> list[PeerId]:
        """The present witnesses, with the coordinator first."""
        return self.seated(Seat.STAYS, Seat.STOPS)

    @property
    def margin(self) -> int:
        return len(self.present) - len(self.seated(Seat.SILENT, Seat.ABSENT)) - 1


class Decision(NamedTuple):
    """Something to sign. Only a new proposal has a reason."""

    payload: MemberChange | Withdrawal
    reason: str = ""


def decide(view: View) -> list[Decision]:
    """Return what a witness should sign, in order. Its earlier approvals must be sealed."""
    proposals = view.membership.proposals
    pending = [change for change, _, _ in proposals]
    approved = [change for change, approved_by, _ in proposals if view.own_id in approved_by]
    seconded = list(_seconded(view, pending))
    decisions = [
        Decision(Withdrawal(change.key))
        for change in approved
        if _is_promotion(change, view.membership) and change not in seconded
    ]
    decisions += map(Decision, seconded)
    new = [*_own_demotion(view), *_proposed(view, seconded)]
    decisions += [decision for decision in new if decision.payload not in seconded]
    unsigned = [decision for decision in decisions if decision.payload not in approved]
    return unsigned or _repetition(view)


def relied_on(view: View, decisions: list[Decision]) -> list[PeerId]:
    """Return the peers that must be alive for these decisions to be right."""
    keys: list[PeerId] = []
    for payload, _ in decisions:
        if isinstance(payload, MemberChange) and _changes_witnesses(payload, view.membership):
            keys += view.membership.changed(payload).witnesses
    return [*dict.fromkeys(keys)]


def _changes_witnesses(change: MemberChange, membership: Membership) -> bool:
    return membership.changed(change).witnesses != membership.witnesses


def _seconded(view: View, pending: list[MemberChange]) -> Iterator[MemberChange]:
    margin, free_seats = view.margin, MAX_SEATS - len(view.seats)
    for change in pending:
        if _is_promotion(change, view.membership):
            free_seats -= 1
            if free_seats < 0:
                continue
        cost = _cost(change, view)
        if cost <= 0:
            yield change
        elif cost <= margin:
            margin -= cost
            yield change


def _cost(change: MemberChange, view: View) -> int:
    """Return by how much a change would narrow the margin."""
    reliable = {*view.present, *view.standbys}

    def lead(membership: Membership) -> int:
        return sum(1 if key in reliable else -1 for key in membership.witnesses)

    return lead(view.membership) - lead(view.membership.changed(change))


def _is_promotion(change: MemberChange, membership: Membership) -> TypeGuard[Admit]:
    """Return whether a change does nothing but make a member a witness."""
    if not (isinstance(change, Admit) and change.witness):
        return False
    return membership.members is None or change.key in membership.members


def _repetition(view: View) -> list[Decision]:
    """Cause a seal if a demotion has lowered the quorum to the approvals that a proposal has. They
    are counted again only at the next seal.
    """
    decided = [change for change, _, missing in view.membership.proposals if missing <= 0]
    return [Decision(decided[0])] if decided and view.own_id == view.present[0] else []


def _own_demotion(view: View) -> list[Decision]:
    if view.seats[view.own_id] is Seat.STOPS and len(view.seats) > 1:
        return [Decision(Demote(view.own_id), "it is stopping")]
    return []


def _proposed(view: View, seconded: list[MemberChange]) -> list[Decision]:
    """Return the proposals of the first row of the table that applies."""
    if view.margin < 0:
        return []
    if demotions := _demotions_of_missing(view, seconded):
        return demotions if view.own_id == view.present[0] else []
    if view.seats == {view.own_id: Seat.STOPS}:
        successors = view.proven or view.standbys
        return _promotions(successors[:1], "the sole witness is stopping")
    is_changing = any(_changes_witnesses(change, view.membership) for change in seconded)
    if is_changing or len(view.seated(Seat.STAYS)) < len(view.seats):
        return []
    return _resizing(view)


def _demotions_of_missing(view: View, seconded: list[MemberChange]) -> list[Decision]:
    if absent := view.seated(Seat.ABSENT):
        reason = "it is offline, cannot vote, or runs no autopilot"
        return [Decision(Demote(key), reason) for key in absent]
    waiting = [change for change, _, _ in view.membership.proposals if change not in seconded]
    if any(Demote(key) in waiting for key in view.seated(Seat.STOPS)):
        reason = "it does not answer, and another witness is stopping"
        return [Decision(Demote(key), reason) for key in view.seated(Seat.SILENT)]
    return []


def _resizing(view: View) -> list[Decision]:
    size = len(view.seats)
    vacancies = 1 if size % 2 == 0 else 2
    if size < MAX_SEATS and len(view.proven) >= vacancies:
        if view.turn < view.present.index(view.own_id):
            return []
        chosen = view.proven[:vacancies]
        if not view.dialable:
            # The first must vote on the second. The older one has not seen the newer one arrive,
            # and so has not probed its disk.
            chosen = chosen[::-1]
        return _promotions(chosen, f"there are volunteers for {size + vacancies} witnesses")
    return _second_seat(view) if size == 1 else _demotion_of_surplus(view)


def _second_seat(view: View) -> list[Decision]:
    """Promote the only proven standby. Either a third witness follows, or the better one stays."""
    if view.ranking[0] != view.own_id and view.may_yield:
        return _promotions(view.proven, "it is easier to reach, or has run for longer")
    if view.may_miss_standbys and view.turn >= LAST_TURN:
        return _promotions(view.proven, "it may reach volunteers that the sole witness cannot")
    return []


def _demotion_of_surplus(view: View) -> list[Decision]:
    size = len(view.seats)
    *_, surplus = (key for key in view.ranking if key in view.seats)
    if size > MAX_SEATS and view.turn >= view.longer_seated_count:
        return [Decision(Demote(surplus), f"{MAX_SEATS} witnesses are enough")]
    if size % 2 == 0 and view.turn >= size + view.longer_seated_count:
        reason = f"{size} witnesses survive no more failures than {size - 1}"
        return [Decision(Demote(surplus), reason)]
    return []


def _promotions(keys: tuple[PeerId, ...], reason: str) -> list[Decision]:
    return [Decision(Admit(key, witness=True), reason) for key in keys]
