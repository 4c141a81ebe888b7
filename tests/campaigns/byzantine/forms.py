"""Opens the byte strings that have a structure, so that rules reach the fields inside them.

A *form* unpacks a value into named fields, and packs the changed fields again. It signs what the
liar has to sign. Data that another key has signed is not opened: changing it only breaks the
signature, which the fuzzers cover.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from gossipbook.book.payload import (
    Cancellation,
    Placement,
    Replacement,
    decode_calls,
    encode_payload,
)
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.entry import (
    _SIGNATURE_PREFIX,
    Header,
    decode_run,
    encode_run,
    sign_entry,
)
from gossipbook.log.fork import ForkProof
from gossipbook.log.ids import is_log_id, key_of_log
from gossipbook.log.seal import Seal, UpgradeSeal, Vote, pack_votes, unpack_votes
from gossipbook.util.encoding import MAX_INTEGER, decode, encode


class Signer(NamedTuple):
    """The liar's key in one network."""

    keypair: Keypair
    network_id: bytes

    @property
    def peer_id(self):
        return self.keypair.peer_id

    def sign_chain(self, seq, prev, bodies, log=None):
        """Return consecutive entries with these bodies, by default of the first log."""
        entries = []
        for offset, body in enumerate(bodies):
            place = {"network_id": self.network_id, "seq": seq + offset, "prev": prev}
            entries.append(sign_entry(self.keypair, log=log, **place, **body._asdict()))
            prev = entries[-1].id
        return entries


class Form(NamedTuple):
    """The structure of a byte string. ``unpack(data, signer)`` returns a value of type ``hint``, or
    None if the liar cannot change it. ``pack(value, data, signer)`` returns the new byte string.
    """

    hint: Any
    unpack: Callable
    pack: Callable


class Entry(NamedTuple):
    """What an author chooses in an entry."""

    hlc: int
    kind: int
    dependencies: tuple[tuple[PeerId, int], ...]
    payload: bytes


class Run(NamedTuple):
    author: PeerId
    seq: int
    prev: bytes
    entries: tuple[Entry, ...]


class Commands(NamedTuple):
    """The payload of an entry with commands."""

    placements: tuple[Placement, ...]
    cancellations: tuple[Cancellation, ...]
    replacements: tuple[Replacement, ...]
    client_id: int


class Approval(NamedTuple):
    """The payload of an entry that approves a membership change."""

    kind: int
    keys: tuple[PeerId, ...]
    flags: tuple[int, ...]


def _unpack_run(data, signer):
    entries = decode_run(data, signer.network_id)
    first = entries[0]
    if first.key != signer.peer_id:
        return None
    bodies = [Entry(entry.hlc, entry.kind, entry.names, entry.payload) for entry in entries]
    return Run(first.author, first.seq, first.prev, tuple(bodies))


def _pack_run(run, _, signer):
    is_own = is_log_id(run.author) and key_of_log(run.author) == signer.peer_id
    entries = signer.sign_chain(run.seq, run.prev, run.entries, run.author if is_own else None)
    return encode_run([entry.changed(author=run.author) for entry in entries])


def _unpack_proof(data, signer):
    proof = ForkProof.decode(data, signer.network_id)
    return proof.second.header if proof.key == signer.peer_id else None


def _pack_proof(header, data, signer):
    first = ForkProof.decode(data, signer.network_id).first
    signature = signer.keypair.sign(_SIGNATURE_PREFIX + header.id(signer.network_id))
    return encode([first.header.encode(), first.signature, header.encode(), signature])


def _unpack_commands(data, _):
    commands, client_ids = decode_calls(data, MAX_INTEGER)
    by_type = [
        tuple(command for command in commands if type(command) is kind)
        for kind in (Placement, Cancellation, Replacement)
    ]
    return Commands(*by_type, max(client_ids, default=0))


def _pack_commands(payload, *_):
    commands = payload.placements + payload.cancellations + payload.replacements
    # One at a time, because the product refuses to encode too many or too few.
    items = [decode(encode_payload([command]), max_size=256)[0] for command in commands]
    return encode([payload.client_id, *items] if payload.client_id else items)


def _unpack_approval(data, _):
    kind, *fields = decode(data, max_size=len(data))
    keys = tuple(field for field in fields if type(field) is bytes)
    return Approval(kind, keys, tuple(fields[len(keys) :])) if keys else None


_SEAL = Form(
    UpgradeSeal,
    lambda data, signer: Seal.decode(data, signer.network_id),
    lambda seal, *_: seal.encode(),
)

FORMS = {
    "News.runs.*": Form(Run, _unpack_run, _pack_run),
    "ForkProofs.proofs.*": Form(Header, _unpack_proof, _pack_proof),
    "Votes.seals.*": _SEAL,
    "Seals.seals.*.0": _SEAL,
    "Seals.seals.*.1": Form(
        tuple[Vote, ...], lambda data, _: unpack_votes(data), lambda votes, *_: pack_votes(votes)
    ),
    "Commands": Form(Commands, _unpack_commands, _pack_commands),
    "Approval": Form(
        Approval,
        _unpack_approval,
        lambda approval, *_: encode([approval.kind, *approval.keys, *approval.flags]),
    ),
}
"""The forms, by the path of their byte string."""
