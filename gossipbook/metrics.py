"""The former name of ``gossipbook.services.metrics``, for programs that import it."""

from gossipbook.services.metrics import serve

__all__ = ["serve"]
