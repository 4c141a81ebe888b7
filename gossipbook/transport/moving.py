"""How a peer follows an endpoint whose address changes. No user's transport needs to offer this."""

from collections.abc import Callable
from typing import Protocol, TypeGuard, runtime_checkable


@runtime_checkable
class MovingEndpoint(Protocol):
    """The part of ``TlsEndpoint`` that concerns a change of its address."""

    address_callbacks: list[Callable[[str], None]]
    refresh_address: Callable[[], None] | None


def can_move(endpoint: object) -> TypeGuard[MovingEndpoint]:
    """Return whether the endpoint follows its machine's address, even if it has none yet."""
    return isinstance(endpoint, MovingEndpoint) and endpoint.refresh_address is not None


def on_move(endpoint: object, callback: Callable[[str], None]) -> None:
    """Call back with each new address of the endpoint."""
    if can_move(endpoint):
        endpoint.address_callbacks.append(callback)
