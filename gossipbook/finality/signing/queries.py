"""What signing asks of the components that are constructed after it."""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from gossipbook.gossip.signing.round_cap import ExpectedMarket


class Recovery(Protocol):
    """What a first entry awaits besides the links' answers; see ``RecoveryWait``."""

    has_given_up: bool

    @property
    def delays_signing(self) -> bool: ...
    @property
    def awaits_operator(self) -> bool: ...
    @property
    def awaited(self) -> str | None: ...
    @property
    def remaining_us(self) -> int: ...
    @property
    def reason(self) -> str: ...
    @property
    def suspends_timeouts(self) -> bool: ...


class Queries(NamedTuple):
    is_excluded: Callable[[], bool]
    is_syncing: Callable[[], bool]
    """Returns whether a checkpoint is being fetched, which may contain our entries."""
    are_votes_unknown: Callable[[], bool]
    """Returns whether the key is a witness that does not know yet from which seal it votes."""
    recovery: Callable[[], Recovery]
    slack_us: Callable[[], int]
    expected_market: ExpectedMarket
