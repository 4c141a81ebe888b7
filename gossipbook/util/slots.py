"""Slots for the large objects on the hot path.

CPython reads an instance's attributes fastest while it has fewer than 30, and while nothing, such
as a cached property, has asked for its ``__dict__``. Beyond that, a read takes several times as
long. A slot is always fast, but a written list of slots would repeat each constructor.
"""

from abc import ABCMeta
from typing import Any


class Slotted(ABCMeta):
    """A metaclass that gives a slot to each attribute that the methods assign to ``self``.

    Instances keep a ``__dict__`` for any other attribute, so only ``vars`` shows a difference.
    """

    def __new__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any]) -> Slotted:
        slots = [
            attribute
            for attribute in namespace.get("__static_attributes__", ())
            if attribute not in namespace and not any(hasattr(base, attribute) for base in bases)
        ]
        if not any(base.__dictoffset__ for base in bases):
            slots += "__dict__", "__weakref__"
        return super().__new__(cls, name, bases, namespace | {"__slots__": slots})
