"""The addresses of other peers: which may be dialled now, and which to forget.

Peers are learnt from bootstrap addresses, from each other and from links that stand. A peer that
cannot be reached is tried again at growing intervals and in the end forgotten; a bootstrap
address is tried for ever, so two halves of a network find each other after any partition.

Most gossiped addresses of peers behind NAT never answer. So only an address that has worked is
retried quickly, and dials to the others slow down, all together, while they keep failing.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.interface import Address, shown
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom, jittered, random_subset
from gossipbook.util.limits import drop_oldest

NEEDED_REDIAL_US = 500_000
"""Finality may wait for a witness. With the usual pause, of up to 30 s, it went on 16 s after a
long partition had ended."""

UNPROVEN_REDIAL_US = 2_000_000
"""The longest pause for a needed address that has never worked, until ``forget_after_failures``."""

LONGEST_REDIAL_US = 600_000_000
"""For an address that has never worked and cannot be forgotten, and for a crowded peer."""

FREE_FAILURES = 8
LONGEST_UNPROVEN_GAP_US = 60_000_000
"""After so many failures in a row of gossiped addresses that have never worked, the gap between two
dials to such addresses doubles up to this."""


@dataclass(slots=True)
class KnownPeer:
    """One address, and what we know about it. ``peer_id`` is None until it was reached."""

    address: Address
    peer_id: PeerId | None
    bootstrap: bool
    failures: int = 0
    answers: bool = True
    """Whether the latest that we know of it is good: it was not tried, or a link came of it."""
    has_worked: bool = False
    """Whether a dial to it has led to a link."""
    not_before_us: int = 0
    crowded_until_us: int = 0
    problem: str = ""
    """Why there is no link, as a sentence that names the address."""


@dataclass(eq=False, repr=False)
class AddressBook:
    """The peers that could be dialled, bounded."""

    _own_id: PeerId
    _config: GossipConfig
    _random: SeededRandom
    _peers: dict[Address, KnownPeer] = field(default_factory=dict)
    _by_id: dict[PeerId, Address] = field(default_factory=dict)
    _nameless_count: int = 0  # addresses that were never reached
    _unproven_failures: int = 0  # in a row
    unproven_not_before_us: int = 0
    """While ``is_throttled``, the earliest time of the next such dial."""
    _banned_until_us: dict[PeerId, int] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self._peers)

    def add_bootstrap(self, address: Address) -> None:
        if address not in self._peers:
            self._peers[address] = KnownPeer(address, None, bootstrap=True)
            self._nameless_count += 1

    @property
    def named(self) -> dict[PeerId, Address]:
        """The address of each known peer, whether it answers at present or not."""
        return dict(self._by_id)

    @property
    def bootstrap(self) -> list[Address]:
        """The addresses that the user named."""
        return [address for address, known in self._peers.items() if known.bootstrap]

    def learn(self, peer_id: PeerId, address: Address) -> None:
        """A link says that ``peer_id`` can be dialled at ``address``.

        That counts if nothing is known that answers. A liar gains little: what it names fails
        in its turn, and then others are believed.
        """
        if peer_id == self._own_id or self._by_id.get(peer_id) == address:
            return
        if address in self._peers:
            return  # a false one could keep us from a bootstrap address that we never reached
        old = self._by_id.get(peer_id)
        if old is not None:
            if self._peers[old].answers:
                return
            if not self._peers[old].bootstrap:
                self._remove(old)
        if len(self._peers) < self._config.address_book_limit:
            self._peers[address] = KnownPeer(address, peer_id, bootstrap=False)
            self._by_id[peer_id] = address

    def restore(self, peer_id: PeerId, address: Address) -> None:
        """Add the address of a peer that was linked before the last restart."""
        self.learn(peer_id, address)
        if address in self._peers:
            self._peers[address].has_worked = True

    def claimed(self, peer_id: PeerId, address: Address) -> None:
        """``peer_id``, linked and proven, says that it can be dialled at ``address``: that outranks
        what others say, and it lives. It cannot take a bootstrap address nor another's."""
        old = self._by_id.get(peer_id)
        if old == address:
            self._peers[address].answers = True
            return
        if old is not None and address not in self._peers:
            if self._peers[old].bootstrap:
                del self._by_id[peer_id]
            else:
                self._remove(old)
        self.learn(peer_id, address)

    def reached(self, peer_id: PeerId, address: Address) -> None:
        """``peer_id`` proved to be at ``address``: this outranks what others say."""
        old = self._by_id.get(peer_id)
        if old is not None and old != address and not self._peers[old].bootstrap:
            self._remove(old)  # a bootstrap address may well be another name of the same peer
        known = self._peers.get(address)
        if known is None:
            known = self._peers[address] = KnownPeer(address, peer_id, bootstrap=False)
        elif known.peer_id is None:
            self._nameless_count -= 1
        elif known.peer_id != peer_id:
            self._unname(known.peer_id, address)
        known.peer_id = peer_id
        if not (known.has_worked or known.bootstrap):
            self._unproven_failures = self.unproven_not_before_us = 0
        known.answers = known.has_worked = True
        known.problem = ""
        self._by_id[peer_id] = address

    def stood(self, peer_id: PeerId) -> None:
        """A link to the peer has stood for a while: what failed before is forgiven. Not at once,
        otherwise a peer that accepts and drops links is redialled forever."""
        address = self._by_id.get(peer_id)
        if address is not None:
            self._peers[address].failures = 0

    def forget_own(self, address: Address) -> None:
        """We have dialled ourselves there: no other peer has this address."""
        known = self._peers.get(address)
        if known is not None:
            self._nameless_count -= known.peer_id is None
            self._remove(address)

    def failed(
        self,
        address: Address,
        now_us: int,
        problem: str = "",
        *,
        needed: Collection[PeerId] = (),
        kept: Collection[PeerId] = (),
    ) -> None:
        """A dial failed, or the link was given up for dead. Peers that are ``needed`` are dialled
        again soon. These and the ``kept`` ones are never forgotten."""
        known, config = self._peers.get(address), self._config
        if known is None:
            return
        known.failures += 1
        known.answers = False
        known.problem = problem
        is_needed, is_dead = known.peer_id in needed, known.failures >= config.forget_after_failures
        is_kept = known.bootstrap or is_needed or known.peer_id in kept
        if not (is_kept or known.has_worked):
            self._slow_down(now_us)
        if is_dead and not is_kept and len(self._peers) > config.link_target:
            self._remove(address)
            return
        backoff_us = config.dial_backoff_us << min(known.failures, 16)
        pause_us = min(backoff_us, config.dial_backoff_limit_us)
        if is_needed and known.has_worked:
            pause_us = NEEDED_REDIAL_US
        elif is_dead and not (known.has_worked or known.bootstrap):
            pause_us = LONGEST_REDIAL_US
        elif is_needed:
            pause_us = min(pause_us, UNPROVEN_REDIAL_US)
        known.not_before_us = now_us + jittered(pause_us, self._random)

    def _slow_down(self, now_us: int) -> None:
        self._unproven_failures += 1
        if (excess := self._unproven_failures - FREE_FAILURES) > 0:
            gap_us = min(
                self._config.dial_backoff_us << min(excess // 2, 16), LONGEST_UNPROVEN_GAP_US
            )
            self.unproven_not_before_us = now_us + gap_us

    @property
    def is_throttled(self) -> bool:
        """Whether addresses that have never worked are dialled one at a time."""
        return self._unproven_failures > FREE_FAILURES

    def retry(self, peer_id: PeerId) -> None:
        """The peer is needed now: skip the pause, unless its address has never worked for long."""
        known = self._known(peer_id)
        if known and (known.has_worked or known.failures < self._config.forget_after_failures):
            known.not_before_us = 0

    def may_answer(self, peer_id: PeerId) -> bool:
        """Return whether the peer has an address that has worked, or has not failed yet."""
        known = self._known(peer_id)
        return known is not None and (known.has_worked or not known.failures)

    def has_failed(self, peer_id: PeerId) -> bool:
        """Return whether the peer has left, or the latest dial to its address has failed."""
        known = self._known(peer_id)
        return known is not None and not known.answers

    def crowded(self, address: Address, now_us: int) -> None:
        """The peer there has asked us to link to others."""
        if (known := self._peers.get(address)) is not None:
            known.crowded_until_us = now_us + jittered(LONGEST_REDIAL_US, self._random)

    def left(self, peer_id: PeerId, now_us: int, *, is_needed: bool = False) -> None:
        """The peer said goodbye: forget it. A bootstrap address is only left alone for long, and so
        is one of the last that we know: the peer may come back, and nobody else would tell us. One
        that ``is_needed`` is dialled again soon, since it may be unable to dial us."""
        known = self._known(peer_id)
        if known is None:
            return
        is_needed &= known.has_worked
        if is_needed or known.bootstrap or len(self._peers) <= self._config.link_target:
            pause_us = NEEDED_REDIAL_US if is_needed else self._config.dial_backoff_limit_us
            known.failures += 1
            known.answers = False
            known.not_before_us = now_us + pause_us
            known.problem = f"{shown(known.address)} has left"
        else:
            self._remove(known.address)

    def _known(self, peer_id: PeerId) -> KnownPeer | None:
        return self._peers[self._by_id[peer_id]] if peer_id in self._by_id else None

    def ban(self, peer_id: PeerId, now_us: int) -> None:
        """The peer broke a rule: have nothing to do with it for a while."""
        self._banned_until_us[peer_id] = now_us + self._config.ban_us
        drop_oldest(self._banned_until_us, self._config.address_book_limit)

    def is_banned(self, peer_id: PeerId, now_us: int) -> bool:
        return self._banned_until_us.get(peer_id, 0) > now_us

    def is_bootstrap(self, address: Address) -> bool:
        """Whether the user named the address."""
        known = self._peers.get(address)
        return known is not None and known.bootstrap

    def problems(self, linked: Collection[PeerId], count: int) -> list[str]:
        """Why there is no link to each peer that is not ``linked``, those that the user named
        first: a sentence for each reason, with up to ``count`` addresses in all, and one for the
        others."""
        known = sorted(self._peers.values(), key=lambda known: not known.bootstrap)
        unlinked = [peer for peer in known if peer.peer_id not in linked]
        places: dict[str, list[str]] = {}
        for peer in unlinked[:count]:
            where = shown(peer.address)
            problem = peer.problem or f"no answer yet from {where}"
            places.setdefault(problem.replace(where, "\0"), []).append(where)
        problems = [text.replace("\0", ", ".join(where)) for text, where in places.items()]
        more = len(unlinked) - count
        return problems + ([f"{more} more addresses lead nowhere"] if more > 0 else [])

    def bootstrap_peers(self) -> list[PeerId]:
        """Return the peers that have answered at the addresses which the user named."""
        return [
            known.peer_id for known in self._peers.values() if known.bootstrap and known.peer_id
        ]

    def address_of(self, peer_id: PeerId) -> Address | None:
        return self._by_id.get(peer_id)

    def candidates(
        self, linked: set[PeerId], dialling: set[Address], now_us: int
    ) -> list[KnownPeer]:
        """The peers that may be dialled now, in the order in which they were learnt."""
        unlinked = self._unlinked(linked, dialling)
        return [known for known in unlinked if self._due_us(known) <= now_us]

    def next_due_us(self, linked: set[PeerId], dialling: set[Address]) -> int | None:
        """The time at which the next peer that is not linked may be dialled."""
        return min(map(self._due_us, self._unlinked(linked, dialling)), default=None)

    def _unlinked(self, linked: set[PeerId], dialling: set[Address]) -> list[KnownPeer]:
        return [
            known
            for known in self._peers.values()
            if known.address not in dialling and known.peer_id not in linked
        ]

    def _due_us(self, known: KnownPeer) -> int:
        """The time from which to dial it: not soon after a failure, nor during a ban."""
        if known.peer_id is None:
            return known.not_before_us
        return max(known.not_before_us, self._banned_until_us.get(known.peer_id, 0))

    def sample(
        self,
        count: int,
        *,
        leave_out: PeerId,
        may_share: Callable[[Address], bool] = lambda _: True,
    ) -> list[tuple[PeerId, Address]]:
        """Return random peers to send to ``leave_out``. Up to half are drawn from those that we
        have reached, which a crowd behind NAT would otherwise hide."""
        known = [
            (peer.peer_id, peer.address)
            for peer in self._peers.values()
            if peer.peer_id is not None and peer.peer_id != leave_out and peer.answers
        ]
        known = [peer for peer in known if may_share(peer[1])]
        reached = [peer for peer in known if self._peers[peer[1]].has_worked]
        chosen = random_subset(reached, count // 2, self._random) if len(known) > count else []
        others = [peer for peer in known if peer not in chosen]
        return chosen + random_subset(others, count - len(chosen), self._random)

    @property
    def peer_count(self) -> int:
        """The number of known peers, reached or not; two addresses may lead to one peer."""
        return len(self._by_id) + self._nameless_count

    def _remove(self, address: Address) -> None:
        known = self._peers.pop(address)
        if known.peer_id is not None:
            self._unname(known.peer_id, address)

    def _unname(self, peer_id: PeerId, address: Address) -> None:
        if self._by_id.get(peer_id) == address:
            del self._by_id[peer_id]
