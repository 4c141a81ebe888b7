"""Runs a user's ``Gossiper`` beside the protocol of each simulated peer.

A push is an ordinary ``News`` frame, which the receiver's protocol verifies and appends. A control
message takes the same link, but goes to the gossiper instead::

    Gossiper --push--> News ---------link--> protocol --verified--> on_entry, on_duplicate
             --send--> ControlFrame -link-------------------------> on_message

A gossiper is called only between two steps of its protocol. It does not see the responses to
fetches: one could overtake a push, and make a protocol such as Plumtree prune a good link.
"""

import inspect
import traceback
import warnings
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from gossipbook.errors import UsageError
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.interface import Send
from gossipbook.gossip.overlay.link import Link
from gossipbook.identity import PeerId
from gossipbook.log.entry import MAX_RUN_ENTRIES, Entry, EntryId, encode_run
from gossipbook.randomness import SeededRandom
from gossipbook.sim.arrivals import entries_in
from gossipbook.sim.authors import Authors
from gossipbook.sim.callbacks import check_callbacks
from gossipbook.sim.control_frames import ControlEncoder, ControlFrame
from gossipbook.sim.gossiper import HOST, EntryRef, Gossiper
from gossipbook.sim.scheduler import GOSSIPER, Scheduler
from gossipbook.sim.shared_state import SharedState, is_library
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.sim.verdicts import require_run
from gossipbook.util.plain import plain

MAX_RENEWALS = 1_000
"""A chain of this many timers without delay gets a warning. It has simulated a millisecond."""


class Gossipers:
    """Creates and calls the gossipers of a cluster, and holds what outlives a restart."""

    def __init__(
        self,
        factory: Callable[[], Gossiper],
        *,
        authors: Authors,
        scheduler: Scheduler,
        transmit: Callable[[SimulatedPeer, Send], None],
        max_frame_bytes: int,
    ) -> None:
        if not callable(factory):
            raise UsageError(
                f"gossiper={factory!r}; give a subclass of Gossiper itself, or "
                "functools.partial(subclass, name=value), since each peer needs its own object"
            )
        self.scheduler = scheduler
        self.transmit = transmit
        self.max_frame_bytes = max_frame_bytes
        self.encoder = ControlEncoder(
            max_frame_bytes=max_frame_bytes, further_logs=authors.further_numbers
        )
        self.hosts: dict[int, Host] = {}
        """The latest host of each peer."""
        self.hops: dict[tuple[int, EntryRef], int] = {}
        """The hops with which an entry has reached a peer."""
        self.caller: Host | None = None
        """The host whose gossiper is executing now."""
        self._factory = factory
        self._authors = authors
        self._shared = SharedState()
        self._looping: set[str] = set()

    def start(self, peer: SimulatedPeer, random: SeededRandom) -> None:
        """Create and start the gossiper of a peer whose protocol has just been created."""
        host = Host(self, peer, random)
        gossiper = self.call(host, self._factory)
        _check_new(gossiper)
        self._shared.add(gossiper)
        host.gossiper = gossiper
        vars(gossiper)[HOST] = self.hosts[peer.index] = host
        self.call(host, gossiper.on_start)
        self._shared.add(gossiper)  # with the state that it has created

    @property
    def has_timers(self) -> bool:
        """Whether any running gossiper awaits a timer."""
        return any(host.timer_count and host.is_current for host in self.hosts.values())

    def gossiper_of(self, index: int) -> Gossiper:
        """Return a peer's latest gossiper to anybody but a gossiper."""
        if self.caller is not None:
            raise UsageError("gossiper_of is for measures; a peer learns of others by messages")
        return self.hosts[index].gossiper

    def call(self, host: Host, action: Callable[..., Any], *arguments: Any) -> Any:
        """Call the user's code. Any failure raises UsageError, with the peer and the callback."""
        earlier, self.caller = self.caller, host
        try:
            self._shared.before_call()
            result = action(*arguments)
            self._shared.after_call()
            if result is not None:
                require_run(result, "it", ", and wait with after()")
        except BaseException as error:
            self._shared.undo()
            if not isinstance(error, Exception):
                raise
            place = f"{_name_of(action)} of peer {host.index}, at {host.now_s:.3f} s"
            raise UsageError(f"{place}: {_describe(error, action)}") from error
        finally:
            self.caller = earlier
        return result

    def warn_of_loop(self, host: Host, action: Callable[..., object]) -> None:
        """Warn, once for each function, that its timer keeps renewing itself without delay."""
        name = _name_of(action)
        if name not in self._looping:
            self._looping.add(name)
            warnings.warn(
                f"the timer {name} of peer {host.index} has renewed itself {MAX_RENEWALS:,} times "
                "without delay, so simulated time hardly advances; give after() a period, such as "
                "0.01",
                stacklevel=4,  # the call of Gossiper.after
            )

    def ref(self, entry: Entry) -> EntryRef:
        """Return an entry's name."""
        return self._authors.ref(entry.author, entry.seq)


class _Neighbour(NamedTuple):
    """One life of a linked peer."""

    peer_id: PeerId
    process: bytes


class Host:
    """Connects one gossiper to one incarnation of its peer."""

    gossiper: Gossiper

    def __init__(self, gossipers: Gossipers, peer: SimulatedPeer, random: SeededRandom) -> None:
        self._gossipers = gossipers
        self._peer = peer
        self._incarnation = peer.incarnation
        self.index = peer.index
        self.random = random
        logs = peer.running.replica.logs.values()
        self.entries = {gossipers.ref(entry): entry for log in logs for entry in log.entries}
        self.linked: dict[int, _Neighbour] = {}
        self._open_links: list[Link] = []
        self._ever_linked: set[int] = set()
        self.timer_count = 0
        self._renewals = 0  # the timers without delay that have led to the one that fires now
        self._verifying: dict[EntryId, list[int]] = {}  # the senders, in order of arrival

    @property
    def is_current(self) -> bool:
        return self._peer.incarnation == self._incarnation

    @property
    def now_s(self) -> float:
        return self._gossipers.scheduler.now_us / 1_000_000

    # ---------------------------------------------------------------- the gossiper's actions

    def push(self, to: int | Iterable[int], refs: EntryRef | Iterable[EntryRef]) -> None:
        self._check_may_act()
        entries = self._named_entries(refs)
        if not entries:
            self._targets(to)
            return
        frame = encode_message(News(tuple(map(encode_run, _into_runs(entries)))))
        limit = self._gossipers.max_frame_bytes
        if len(entries) > 1 and len(frame) > limit:
            raise UsageError(
                f"these {len(entries):,} entries have {len(frame):,} bytes, and a frame at most "
                f"{limit:,}; push them in parts"
            )
        self._transmit(to, "News", frame)

    def send(self, to: int | Iterable[int], kind: str, value: Any) -> None:
        self._check_may_act()
        frame = self._gossipers.encoder.encode(kind, value)
        self._transmit(to, frame.label, frame)

    def after(self, seconds: float, action: Callable[..., object], arguments: Any) -> None:
        self._check_may_act()
        seconds = plain(seconds)
        if not (isinstance(seconds, int | float) and 0 <= seconds <= 1e9 and callable(action)):
            raise UsageError(
                f"after({seconds!r}, {action!r}); give seconds from 0 to 1e9, and a function "
                "without calling it, as in after(0.1, self.tick)"
            )
        delay_us = max(1, round(seconds * 1_000_000))  # a loop must advance time
        renewals = self._renewals + 1 if delay_us == 1 else 0
        if renewals == MAX_RENEWALS:
            self._gossipers.warn_of_loop(self, action)
        scheduler = self._gossipers.scheduler
        self.timer_count += 1
        fire = partial(self._fire, renewals, action, arguments)
        scheduler.schedule(scheduler.now_us + delay_us, GOSSIPER, self._peer, fire)

    def _fire(self, renewals: int, action: Callable[..., object], arguments: Any) -> None:
        self.timer_count -= 1
        self._renewals = renewals
        try:
            self._call(action, *arguments)
        finally:
            self._renewals = 0

    def _check_may_act(self) -> None:
        if not self.is_current:
            raise UsageError(
                f"this gossiper ended when peer {self.index} stopped; after a restart, "
                f"gossiper_of({self.index}) returns the new one"
            )
        if self._gossipers.caller not in (None, self):
            raise UsageError(f"cannot act for peer {self.index}; send it a message")
        self._peer._require_awake()

    def _named_entries(self, refs: Any) -> list[Entry]:
        """Return the entries of one name or of several, each once, by author and number."""
        is_single = isinstance(refs, tuple) and refs and not isinstance(refs[0], tuple)
        names = [refs] if is_single or not isinstance(refs, Iterable) else list(refs)
        for name in names:
            if not isinstance(name, tuple) or name not in self.entries:
                raise UsageError(
                    f"cannot push {name!r}; write push(to, entry), with one or more of `entries`"
                )
        return [self.entries[name] for name in sorted(set(names))]

    def _transmit(self, to: int | Iterable[int], label: str, frame: bytes) -> None:
        peer = self._peer
        now = peer.now(self._gossipers.scheduler.now_us)
        for target in self._targets(to):
            key = self.linked[target].peer_id if target in self.linked else None
            link = None if key is None else peer.running.link_to(key)
            if link is not None:  # a closed link loses the frame
                peer.running.on_experiment_sent(link, label, len(frame), now)
                self._gossipers.transmit(peer, Send(link.id, frame, droppable=True))

    def _targets(self, to: int | Iterable[int]) -> list[int]:
        to = plain(to)
        targets = [*map(plain, to)] if isinstance(to, Iterable) else [to]
        for target in targets:
            if type(target) is not int or target not in self._ever_linked:
                raise UsageError(
                    f"cannot send to {target!r}; give one or more of the links, "
                    f"{sorted(self.linked)}"
                )
        return sorted(targets)

    # ---------------------------------------------------------------- the driver's reports

    def follow_links(self) -> None:
        """Report the neighbours that a step of the protocol has linked or lost. One that has
        restarted is both, even if its new link has opened before the old one closed.
        """
        peer = self._peer
        links = peer.running.links
        if links == self._open_links:
            return
        self._open_links = links
        # A peer that is back with a new key may have two links. The newer one counts.
        current = {
            peer.connections[link.id].linked_to(self.index): _Neighbour(link.peer_id, link.process)
            for link in sorted(links, key=lambda link: link.id)
            if link.id in peer.connections
        }
        for index, neighbour in sorted(self.linked.items()):
            if current.get(index) != neighbour:
                del self.linked[index]
                self._call(self.gossiper.on_link_down, index)
        for index in sorted(current.keys() - self.linked.keys()):
            self.linked[index] = current[index]
            self._ever_linked.add(index)
            self._call(self.gossiper.on_link_up, index)

    def on_control(self, sender: int, frame: ControlFrame) -> None:
        """Deliver a control message that has arrived on an open link."""
        if sender in self.linked:
            self._call(self.gossiper.on_message, sender, frame.kind, frame.value)

    def on_received(self, sender: int, data: bytes) -> None:
        """Deliver the entries of a push that the protocol has just handled, or await the check."""
        if sender not in self.linked:
            return
        for entry in entries_in(data, self._peer, with_responses=False):
            if self._peer.running.is_verifying(entry.id):
                self._verifying.setdefault(entry.id, []).append(sender)
            else:
                self._deliver(entry, sender)

    def on_verified(self, entries: Iterable[Entry | None]) -> None:
        """Deliver the pushes whose signatures the protocol has just accepted."""
        for entry in filter(None, entries):
            for sender in self._verifying.pop(entry.id, ()):
                self._deliver(entry, sender)
        for entry_id in list(self._verifying):
            if not self._peer.running.is_verifying(entry_id):  # it was forged
                del self._verifying[entry_id]

    def on_signed(self, entries: Iterable[Entry]) -> None:
        """Deliver the peer's own new entries, which have just been persisted."""
        for entry in entries:
            self._deliver(entry, None)

    def _deliver(self, received: Entry, sender: int | None) -> None:
        log = self._peer.running.replica.logs.get(received.author)
        if log is None:
            return
        ref, known_hops = self._gossipers.ref(received), self._gossipers.hops
        hops = 0 if sender is None else known_hops.get((sender, ref), 0) + 1
        if ref in self.entries:
            if sender is not None:
                self._call(self.gossiper.on_duplicate, ref, sender, hops)
        elif (entry := log.own_copy(received)) is not None:  # otherwise it is invalid or void
            self.entries[ref] = entry
            known_hops[self.index, ref] = hops
            self._call(self.gossiper.on_entry, ref, sender, hops)

    def _call(self, action: Callable[..., object], *arguments: Any) -> None:
        self._gossipers.call(self, action, *arguments)


def _into_runs(entries: list[Entry]) -> list[list[Entry]]:
    """Group consecutive entries of a log, which share fields as in the default protocol."""
    runs: list[list[Entry]] = []
    for entry in entries:
        if runs and entry.prev == runs[-1][-1].id and len(runs[-1]) < MAX_RUN_ENTRIES:
            runs[-1].append(entry)
        else:
            runs.append([entry])
    return runs


def _check_new(gossiper: object) -> None:
    """Raise UsageError unless this is an unused gossiper whose callbacks would all be called."""
    if not isinstance(gossiper, Gossiper):
        raise UsageError(f"gossiper returned {gossiper!r}; derive its class from gb.sim.Gossiper")
    if HOST in vars(gossiper):
        name = type(gossiper).__name__
        raise UsageError(f"gossiper returned a used {name}; return a new one each time")
    check_callbacks(gossiper)


def _name_of(action: object) -> str:
    while isinstance(action, partial):
        action = action.func
    name = getattr(action, "__name__", type(action).__name__)
    return f"{type(action.__self__).__name__}.{name}" if inspect.ismethod(action) else name


def _describe(error: Exception, action: object) -> str:
    """Return an error's text with the user's line, because a study shows no traceback of it."""
    text = str(error) if isinstance(error, UsageError) else f"{type(error).__name__}: {error}"
    place = ""
    for frame, line in traceback.walk_tb(error.__traceback__):
        module = frame.f_globals.get("__name__", "")
        if not is_library(module, own=getattr(action, "__module__", "")):
            place = f" ({Path(frame.f_code.co_filename).name}, line {line})"
    return text + place
