"""The fields that a rule can change, derived from the type hints of the message classes.

A path such as ``Votes.votes.*.view`` names a field: ``*`` stands for each item of a list, and a
number for a position in a pair. A bare class name is the whole message. Paths that begin with
``Entry``, ``Commands`` or ``Approval`` apply when the liar signs an entry, so its log stays
consistent. Those below ``News.runs`` apply when it sends one, which forks its log.
"""

from typing import Literal, NamedTuple, get_args, get_origin, get_type_hints

from campaigns.byzantine.forms import FORMS, Approval, Commands, Entry

from gossipbook.finality.messages import NUMBERS
from gossipbook.identity import PeerId
from gossipbook.log.ids import LogId

SIGNED_ROOTS = (Entry, Commands, Approval)


class Field(NamedTuple):
    shape: Literal["message", "number", "flag", "key", "bytes", "list"]
    needs_witness: bool
    """Whether only a witness can change it, because it is part of what a witness signs."""


def root_of(path):
    """Return the name of the message or payload that contains a field."""
    return path.partition(".")[0]


def is_signed_by_witness(kind):
    """Return whether values of this class carry a witness's signature."""
    return {"witness", "signature"} <= set(getattr(kind, "_fields", ()))


def fields_of(hint, path, needs_witness=False):
    """Yield (path, field) for a value of this type and everything in it."""
    if path in FORMS:
        hint = FORMS[path].hint
    if shape := _scalar_shape(hint):
        yield path, Field(shape, needs_witness)
    elif get_origin(hint) is tuple and get_args(hint)[-1] is ...:
        yield path, Field("list", needs_witness)
        yield from fields_of(get_args(hint)[0], f"{path}.*", needs_witness)
    else:
        is_pair = get_origin(hint) is tuple
        parts = dict(enumerate(get_args(hint))) if is_pair else get_type_hints(hint)
        needs_witness = needs_witness or is_signed_by_witness(hint) or hint is Approval
        for name, part in parts.items():
            yield from fields_of(part, f"{path}.{name}", needs_witness)


def _scalar_shape(hint):
    if hint in (PeerId, LogId):
        return "key"
    shapes = {int: "number", int | None: "number", bool: "flag", bytes: "bytes"}
    return shapes.get(getattr(hint, "__supertype__", hint))


FIELDS = {kind.__name__: Field("message", False) for kind in NUMBERS} | {
    path: field
    for kind in (*NUMBERS, *SIGNED_ROOTS)
    for path, field in fields_of(kind, kind.__name__)
}

EXEMPT = {
    "Votes.seals.*.id": "not sent: the receiver computes it from the other fields",
    "Seals.seals.*.0.id": "not sent: the receiver computes it from the other fields",
    "Commands.placements.*.call_id": "not sent: the receiver takes it from the entry's client id",
    "Commands.replacements.*.call_id": "not sent: the receiver takes it from the entry's client id",
    "Commands.placements.*.label": "not in the payload, but beside it: see labels.py",
    "Commands.cancellations.*.label": "not in the payload, but beside it: see labels.py",
    "Commands.replacements.*.label": "not in the payload, but beside it: see labels.py",
}
"""The fields that no run has to change, each with the reason."""
