"""What the signer asks of the policy that decides when a start may sign its first entry."""

from collections.abc import Sequence
from typing import Protocol

from gossipbook.errors import GossipbookError
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.signing.answers import Answers
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head


class StartPolicy(Protocol):
    """``FirstLink`` without witnesses, and ``HeadCheck`` with them."""

    answers: Answers

    def start(self) -> None: ...
    def on_your_head(self, link: Link, message: YourHead) -> None: ...
    def on_key_in_use(self, link: Link) -> None: ...
    def on_own_entries(self, link: Link | None, entries: Sequence[Entry]) -> None: ...
    def on_unavailable(self, link: Link, head: Head) -> None:
        """Record that a link has answered a request for our entries with the head of its copy."""

    def on_new_address(self) -> None:
        """Wait for the peer that the user has added, which may hold more of our entries."""

    def advance(self) -> None:
        """Take the step that is due, and set a timer for the next one."""

    def permits_signing(self) -> bool:
        """Return whether the wait is over. A pass lasts, even if the links that gave it leave."""

    def reason_to_skip(self) -> Warn | None:
        """Return the warning with which the peer may sign although nobody has answered, if any."""

    def waiting_error(self) -> GossipbookError | None: ...

    @property
    def is_unopposed(self) -> bool:
        """Whether a member has confirmed our entries, and only the grace period may be left."""

    @property
    def will_sign_unlinked(self) -> bool: ...

    @property
    def wait_us(self) -> int:
        """The rest of the timed waits after a lost store."""

    @property
    def awaits_only_recovery(self) -> bool:
        """Whether the links have confirmed our entries, and only those waits prevent signing."""

    @property
    def suspends_timeouts(self) -> bool:
        """Whether submissions outlast a running wait, because its end is in sight."""

    @property
    def slack_us(self) -> int:
        """The further time that a submission gets before it times out."""
