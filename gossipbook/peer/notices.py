"""What the person behind a program must learn although no call fails: for whom a stalled market
waits, and that a sole witness lacks the autopilot of its market.
"""

import trio

from gossipbook.consensus.witness_status import ONLINE_US
from gossipbook.genesis import Genesis
from gossipbook.gossip.capabilities import Capability
from gossipbook.identity import short
from gossipbook.peer.event_log import print_if_unconfigured
from gossipbook.peer.peer import Peer

DIAGNOSIS_S = ONLINE_US / 1e6
"""How long an uncertain diagnosis is held back: a witness that has left seems online so long."""


class Notices:
    """Gives each notice once: one for each stall, and one for each run without the option."""

    def __init__(self, peer: Peer, *, has_folder: bool) -> None:
        self._peer = peer
        self._driver = peer._driver
        self._protocol = protocol = peer.running
        self._may_lack_option = protocol.autopilot is None and peer.genesis.quorum == "majority"
        self._had_autopilot = has_folder and _is_founded_by_volunteer(peer.genesis.origin)
        self._stalled_seal: int | None = None  # the latest seal identifies a stall
        self._stalled_s = 0.0
        self._printed_seal: int | None = None

    def review(self) -> None:
        """Give the notices that are due. The driver calls this after each timer."""
        if self._protocol.consensus.stalls.is_stalled or self._is_call_cut_off():
            self._review_stall()
        else:
            self._stalled_seal = None
        if self._may_lack_option and self._lacks_option():
            self._may_lack_option = False
            self._driver.log.autopilot_omitted()

    def _review_stall(self) -> None:
        peer, seal = self._peer, self._protocol.replica.sealed.number
        if seal != self._stalled_seal:
            self._stalled_seal, self._stalled_s = seal, trio.current_time()
        if seal == self._printed_seal or not self._is_program_waiting():
            return
        consensus = self._protocol.consensus
        stall = consensus.witness_monitor.diagnose()
        is_explained = consensus.is_stalled and stall.cause not in ("unknown", "behind", "slow")
        if is_explained or trio.current_time() >= self._stalled_s + DIAGNOSIS_S:
            self._printed_seal = seal
            print_if_unconfigured(stall.tell(lambda key: peer.all_names.get(key, short(key))))

    def _is_call_cut_off(self) -> bool:
        """Return whether a call waits while nobody is linked. Consensus sees no stall then if the
        call cannot sign yet, as after a restart.
        """
        protocol = self._protocol
        if not self._driver.submissions or protocol.is_linked:
            return False
        return protocol.replica.has_witnesses and not protocol.sole_witness.is_this_peer

    def _is_program_waiting(self) -> bool:
        """Return whether a command of this peer waits to be signed, or to become final."""
        unsealed = self._protocol.replica.first_unsealed(self._protocol.own_id)
        return not self._driver.closing and (unsealed is not None or bool(self._driver.submissions))

    def _lacks_option(self) -> bool:
        protocol = self._protocol
        if not protocol.sole_witness.is_this_peer:
            return False
        has_volunteer = any(link.has(Capability.VOLUNTEER) for link in protocol.links)
        # A store that is lost or old may show a seat that has long passed on.
        return (self._had_autopilot or has_volunteer) and self._peer.submit_obstacle is None


def _is_founded_by_volunteer(origin: Genesis) -> bool:
    """Return whether this is a genesis that ``folder/founding.py`` writes only with the option."""
    is_named_after_market = [market.symbol for market in origin.markets] == [origin.name]
    return origin.quorum == "majority" and len(origin.members or ()) == 1 and is_named_after_market
