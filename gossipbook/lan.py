"""The former name of ``gossipbook.services.lan``, for programs that import it."""

from gossipbook.services.lan import announce_and_find

__all__ = ["announce_and_find"]
