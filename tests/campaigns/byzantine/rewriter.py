"""Applies a rule to a message or an entry: unpack, descend to the field, mutate, sign and pack."""

import dataclasses
from struct import error as StructError

from campaigns.byzantine.fields import is_signed_by_witness, root_of
from campaigns.byzantine.forms import FORMS, Run
from campaigns.byzantine.limits import COUNTS

from gossipbook.book.payload import decode_calls
from gossipbook.errors import GossipbookError
from gossipbook.finality.messages import Votes, decode_message, encode_message
from gossipbook.finality.overlay.tunnels import Seeking
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import MAX_FRAME_BYTES
from gossipbook.log.entry import KIND_APPROVAL, NO_ENTRY, decode_run, encode_run
from gossipbook.log.frontier import Head
from gossipbook.log.ids import further_log
from gossipbook.log.seal import SKIP, Seal, Vote
from gossipbook.replica.announced_names import NameClaim
from gossipbook.util.encoding import MAX_INTEGER
from gossipbook.util.merkle import hash_bytes

EXTENTS = {
    "max": (MAX_INTEGER, 2**62 - 1, 2**32 - 1, 255),
    "at limit": COUNTS[::-1],
    "over limit": COUNTS[::-1],
}
"""The candidates for the limit of a field. The limit is the first one that is well-formed."""


class Rewriter:
    """Rewrites the messages and entries of the liar."""

    def __init__(self, signer, mutator):
        self._signer = signer
        self._mutator = mutator
        self._extents = {}  # by rule
        self._altered_seals = {}  # the new id of each seal that a rule has changed

    def rewrite_frame(self, frame, rule):
        """Return the frame with the rule applied; unchanged if the result cannot be encoded."""
        message = decode_frame(frame)
        if rule.path.startswith("YourHead.further"):  # with witnesses, no honest list has a head
            log = further_log(message.head.author, count=0, random=b"invented")
            message = message._replace(further=(Head(log, 1, hash_bytes(b"invented")),))

        def build(extent):
            changed = self._change(message, root_of(rule.path), rule, extent)
            return encode_message(self._with_matching_votes(changed))

        return self._build(build, self.is_well_formed, rule) or frame

    def rewrite_entry(self, body, rule):
        """Return the body of an entry that is about to be signed, with the rule applied."""
        root = root_of(rule.path)
        if root != "Entry" and (root == "Approval") != (body.kind == KIND_APPROVAL):
            return body

        def build(extent):
            if root == "Entry":
                changed = self._change(body, root, rule, extent)
            else:
                changed = body._replace(payload=self._change(body.payload, root, rule, extent))
            if self._signer.peer_id in dict(changed.dependencies):
                return body  # no peer decodes this, and the liar's own replica would hang
            self._as_frame(changed)  # raises if it cannot be encoded
            return changed

        def is_valid(changed):
            if root == "Commands":
                return _attempt(decode_calls, changed.payload, MAX_INTEGER) is not None
            return self.is_well_formed(self._as_frame(changed))

        return self._build(build, is_valid, rule) or body

    def is_well_formed(self, frame):
        """Return whether a receiver can decode the frame, and the entries and seals in it."""
        try:
            message = decode_frame(frame)
            for run in message.runs if type(message) is News else ():
                decode_run(run, self._signer.network_id)
            for seal in message.seals if type(message) is Votes else ():
                Seal.decode(seal, self._signer.network_id)
        except GossipbookError:
            return False
        return True

    # ---------------------------------------------------------------- finding the limit

    def _build(self, build, is_valid, rule):
        """Return ``build(extent)`` for the rule's extent, or None if that cannot be encoded."""
        if rule.mutation not in EXTENTS:
            return _attempt(build, None)
        if rule not in self._extents:
            extents = EXTENTS[rule.mutation]
            if _attempt(build, extents[0]) == _attempt(build, extents[-1]) is not None:
                return None  # the field does not occur here
            valid = (n for n in extents if (built := _attempt(build, n)) and is_valid(built))
            self._extents[rule] = next(valid, extents[-1]) + (rule.mutation == "over limit")
        return _attempt(build, self._extents[rule])

    def _as_frame(self, body):
        return encode_message(News((encode_run(self._signer.sign_chain(0, NO_ENTRY, [body])),)))

    # ---------------------------------------------------------------- descending

    def _change(self, value, path, rule, extent):
        """Return ``value``, which is at ``path``, with the rule's field mutated."""
        form = FORMS.get(path)
        if form is None:
            return self._change_unpacked(value, path, rule, extent)
        unpacked = form.unpack(value, self._signer)
        changed = unpacked and self._change_unpacked(unpacked, path, rule, extent)
        if changed == unpacked:
            return value
        packed = form.pack(changed, value, self._signer)
        if path == "Votes.seals.*":
            self._note_altered_seal(unpacked, packed)
        return packed

    def _change_unpacked(self, value, path, rule, extent):
        if path == rule.path:
            return self._mutator.mutate(value, path, rule.mutation, extent)
        step = root_of(rule.path[len(path) + 1 :])
        below = f"{path}.{step}"
        if step == "*" or step.isdigit():
            return tuple(
                self._change(item, below, rule, extent) if step in ("*", str(at)) else item
                for at, item in enumerate(value)
            )
        is_signed = is_signed_by_witness(type(value))
        if not hasattr(value, step) or (is_signed and value.witness != self._signer.peer_id):
            return value
        part = {step: self._change(getattr(value, step), below, rule, extent)}
        if isinstance(value, Seal):
            return dataclasses.replace(value, **part)
        value = _consistent(value._replace(**part), step)
        if type(value) is NameClaim and value.key == self._signer.peer_id and step != "signature":
            signed_bytes = value._signed_bytes(self._signer.network_id)
            return value._replace(signature=self._signer.keypair.sign(signed_bytes))
        return self._signed(value) if is_signed and step != "signature" else value

    # ---------------------------------------------------------------- signing

    def _signed(self, value):
        keypair, network_id = self._signer
        if type(value) is Seeking:
            return value._replace(signature=keypair.sign(value.signed_bytes(network_id)))
        return value.signed_by(keypair, network_id)

    def _note_altered_seal(self, seal, packed):
        try:
            self._altered_seals[seal.id] = Seal.decode(packed, self._signer.network_id).id
        except GossipbookError:
            self._altered_seals.pop(seal.id, None)

    def _with_matching_votes(self, message):
        """Make the liar's votes refer to the seals that it has altered."""
        if type(message) is not Votes:
            return message
        votes = [
            self._signed(vote._replace(value=self._altered_seals[vote.value]))
            if vote.witness == self._signer.peer_id and vote.value in self._altered_seals
            else vote
            for vote in message.votes
        ]
        return message._replace(votes=tuple(votes))


def decode_frame(frame):
    return decode_message(frame, max_size=MAX_FRAME_BYTES)


def _consistent(value, changed):
    """Adjust the field that decoders check against the ``changed`` one, so that the lie is read."""
    match value, changed:
        case Head(), "length":
            return value._replace(head_id=_id_if(value.length > 0, value.head_id))
        case Run(), "seq":
            return value._replace(prev=_id_if(value.seq > 0, value.prev))
        case Vote(), "kind":
            return value._replace(value=_id_if(value.kind != SKIP, value.value))
    return value


def _id_if(is_needed, current):
    """Return an id, or the zeros that stand for none."""
    if not is_needed:
        return NO_ENTRY
    return hash_bytes(b"invented") if current == NO_ENTRY else current


def _attempt(function, *arguments):
    """Return the function's result, or None if the product's format cannot hold the value."""
    try:
        return function(*arguments)
    except GossipbookError, StructError, OverflowError, IndexError:
        return None
