"""Checks an operator's change of the roster, and turns it into the statement that proposes it.

The roster has the members' names, and which key has succeeded which. Witnesses sign it as
*statements*, and repeat those after checkpoints. So a peer must be able to tell a new statement
from the repetition of an old one, and witnesses that agree must sign equal statements.

For example, a key is called "bob" at version 2, and Ann renames it to "rob". Her peer proposes
"rob" at version 3. When Cat types the same command, her peer derives the same statement, so that
their approvals add up.

A proposal of a new value therefore gets the version after the one that is in force. It is refused
if the name belongs to another member or contradicts the network file, if the successions would form
a cycle, or if the roster is full. It is also refused while an unsealed proposal of the same witness
about that key could prevail over it.
"""

from collections.abc import Mapping, Sequence

from gossipbook.errors import UsageError
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.roster import MAX_STATEMENTS, NO_CLAIM, NO_SUCCESSOR, Roster
from gossipbook.genesis.member_names import name_key, normalized_name
from gossipbook.identity import PeerId, is_valid_peer_id, short
from gossipbook.replica.approval_payload import decode_statements, encode_statements
from gossipbook.replica.member_changes import MemberChange, Name, Remove, Replace
from gossipbook.replica.statements import SEALED_VERSION, Claim, Kind, Statement


def name_approval(change: Name, replica: SealedReplica, founders: Mapping[PeerId, str]) -> bytes:
    """Return the approval of a name. ``founders`` are the names in the genesis. Raises UsageError.

    To approve the present name again withdraws the witness's proposal of another one.
    """
    key, roster = change.key, replica.roster
    if not is_valid_peer_id(key):
        raise UsageError(f"{key!r:.80} is not a public key; give the peer_id of a peer")
    name = normalized_name(change.name)
    if founders.get(key, name) != name:
        raise UsageError(
            f"the network file calls {short(key)} {founders[key]}, and that name prevails; to "
            "change it for everybody, hand out a network file with the new name"
        )
    own_keys = set(roster.directory.keys_of(key))
    for other, taken in roster.directory.names(founders).items():
        if name_key(taken) == name_key(name) and other not in own_keys:
            raise UsageError(f"{taken} is the name of {other.hex()}; choose another")
    return _proposal(roster, Kind.PROPOSED_NAME, key, name.encode())


def succession_approval(change: MemberChange, replica: SealedReplica) -> bytes | None:
    """Return the approval that states the successor of a retired key (``Replace``), or that it has
    none (``Remove``). It passes no funds.

    Return None if the change is about something else, or the roster has it already. Raises
    UsageError if it contradicts the roster.
    """
    roster = replica.roster
    match change:
        case Remove(old):
            new = PeerId(NO_SUCCESSOR.value)
        case Replace(old, new) if replica.may_write(new) or replica.is_retired(new):
            pass
        case _:
            return None
    held = roster.claim(Kind.SUCCESSOR, old)
    is_known = held != NO_CLAIM and held.value == new
    if is_known or held.version == SEALED_VERSION or not replica.is_retired(old):
        return None
    if _leads_to(roster, new, old):
        raise UsageError(
            f"{short(old)} has succeeded {short(new)}, not the reverse; give the earlier key first"
        )
    return _proposal(roster, Kind.PROPOSED_SUCCESSOR, old, new)


def require_supersedes(approval: bytes, unsealed: Sequence[Statement]) -> None:
    """Raise UsageError if a proposal could be ignored in favour of one of the witness's
    ``unsealed`` statements. Versions follow what holds, so they do not order the two.
    """
    for kind, key, claim in decode_statements(approval):
        for earlier in unsealed:
            if (earlier.kind, earlier.key) == (kind, key) and earlier.claim > claim:
                raise UsageError(
                    f"this peer's earlier approval about {short(key)} is not final yet, and "
                    "could prevail; approve this one again once it is final"
                )


def roster_warning(change: MemberChange, replica: SealedReplica) -> str:
    """Return the sentences to add to the refusal of a change whose new witness is not linked, if no
    other witness could teach it the roster. A linked one has learned it like any peer.
    """
    is_only_witness = isinstance(change, Replace) and (replica.sealed.sole_witness == change.old)
    if is_only_witness and any(claim.value for _, _, claim in replica.roster.held_statements()):
        return (
            ". The new witness might also never learn the members' names and earlier keys. To "
            "keep them, let its peer catch up first; if members are listed, admit it for that "
            "with `no-witness` (witness=False)"
        )
    return ""


def _leads_to(roster: Roster, start: PeerId, goal: PeerId) -> bool:
    """Return whether ``goal`` is a direct or indirect successor of ``start``."""
    key = start
    passed: set[PeerId] = set()
    while key and key != goal and key not in passed:
        passed.add(key)
        key = PeerId(roster.claim(Kind.SUCCESSOR, key).value)
    return key == goal


def _proposal(roster: Roster, kind: Kind, key: PeerId, value: bytes) -> bytes:
    if roster.is_full_for(kind, key):
        raise UsageError(
            f"the witnesses have named {MAX_STATEMENTS:,} keys, which is the limit; give further "
            "names in the network file, or at each peer"
        )
    held = roster.claim(kind, key)
    if value == held.value:
        claim = max(held, NO_SUCCESSOR)
    else:  # witnesses that have not seen the key retire must arrive at the same version
        claim = Claim(max(held.version, NO_SUCCESSOR.version) + 1, value)
    return encode_statements([Statement(kind, key, claim)])
