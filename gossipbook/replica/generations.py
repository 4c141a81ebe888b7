"""Generations: what a seal's fork proof does to a key.

A member forks by accident, with an old copy of its store. To close its key would cancel its final
orders and strand its funds. So from level 3 on, the proof ends only the forked log, at its sealed
length, and opens the key's next::

    generation 0   o---o---o---o | void            |: the seal with the proof
                        \\--o     | void
    generation 1                 o---o---o ...

The times of the next log continue from the last sealed entry. A key is closed if its latest log is.
A witness's fork closes its key, since two copies may also have voted. So does the fork of
generation ``MAX_GENERATION``, which bounds what a key can add to every checkpoint.

``log/ids.py`` names these logs, and ``finality/signing/next_log.py`` is the member's side.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from typing import Final, NamedTuple

from gossipbook.errors import RemoteError
from gossipbook.identity import PeerId
from gossipbook.log.fork import ForkProof
from gossipbook.log.ids import (
    MAX_GENERATION,
    LogId,
    generation_of,
    key_of_log,
    log_of_generation,
    log_order,
)
from gossipbook.replica.membership import Membership

GENERATIONS_LEVEL: Final = 3


class Forked(NamedTuple):
    """The proofs of one seal that have an effect, by key."""

    surviving: dict[PeerId, ForkProof]
    closed: dict[PeerId, ForkProof]


def judge_proofs(
    proofs: Iterable[bytes],
    network_id: bytes,
    *,
    level: int,
    membership: Membership,
    later_logs: Mapping[PeerId, LogId],
    is_closed: Callable[[PeerId], bool],
) -> Forked:
    """Return the effect of a seal's proofs, at the ``level`` that the seal leaves in force.

    The other arguments describe the state before the seal. Honest witnesses seal only one valid
    proof of a member's present log. Any other has no effect, or an old one could erase a later log.
    """
    forked, witnesses = Forked({}, {}), membership.witnesses
    for data in proofs:
        proof = _verified(data, network_id)
        if proof is None or proof.author != later_logs.get(proof.key, proof.key):
            continue
        is_member = membership.members is None or proof.key in membership.members
        if is_member and not is_closed(proof.key):
            survives = level >= GENERATIONS_LEVEL and may_have_next(proof.author, witnesses)
            (forked.surviving if survives else forked.closed).setdefault(proof.key, proof)
    return forked


def may_have_next(log: LogId, witnesses: Container[PeerId]) -> bool:
    """Return whether a key survives a fork of this log, from level 3 on."""
    return key_of_log(log) not in witnesses and generation_of(log) < MAX_GENERATION


def next_log(log: LogId) -> LogId:
    return log_of_generation(key_of_log(log), generation_of(log) + 1)


def latest_generations(logs: Iterable[LogId]) -> dict[PeerId, LogId]:
    """Return the present log of each key that has survived a fork."""
    return {key_of_log(log): log for log in sorted(filter(generation_of, logs), key=log_order)}


def _verified(data: bytes, network_id: bytes) -> ForkProof | None:
    try:
        proof = ForkProof.decode(data, network_id)
        proof.check(network_id)
    except RemoteError:
        return None
    return proof
