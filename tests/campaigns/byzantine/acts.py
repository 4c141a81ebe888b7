"""What the liar does besides rewriting its messages. An act begins with the step named by ``at``.

``begin`` returns the simulated seconds that the scenario lets pass before it goes on.
"""

from dataclasses import dataclass, fields
from functools import partial
from itertools import pairwise, product
from typing import Literal, get_args
from unittest.mock import patch

from campaigns.byzantine.case import (
    CHECKPOINT_EVERY,
    LATECOMER,
    NEWCOMER,
    TRADER,
    TRADER_NAME,
    TWIN,
    Brief,
)
from campaigns.byzantine.cluster import MARKET
from campaigns.byzantine.forms import Entry, Signer
from campaigns.byzantine.next_logs import Refork
from campaigns.byzantine.oracles import require

import gossipbook as gb
from gossipbook.book.order_types import IOC
from gossipbook.book.payload import BUY, MAX_PAYLOAD_BYTES, Placement, encode_payload
from gossipbook.finality.consensus.activation import NO_TOTALS
from gossipbook.finality.messages import encode_message
from gossipbook.finality.replica.roster import MAX_STATEMENTS
from gossipbook.gossip.fetching import News
from gossipbook.gossip.forks import ForkProofs
from gossipbook.gossip.overlay.peer_exchange import MAX_PEERS, Peers
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import KIND_COMMANDS, NO_ENTRY, NO_OP_APPROVAL, encode_run, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.frontier import Head
from gossipbook.log.ids import further_log
from gossipbook.log.seal import LEVEL, UpgradeSeal
from gossipbook.replica.approval_payload import REPEAT_REQUEST, Withdrawal, encode_change
from gossipbook.replica.statements import STATEMENTS_PER_ENTRY
from gossipbook.sim.network import address_of
from gossipbook.util.encoding import MAX_INTEGER, encode
from gossipbook.util.merkle import hash_bytes

FRAME_BYTES = 100_000
FRAME_ENTRIES = 256
FRAME_GAP_S = 0.005
LONGEST_WAIT_S = 2
LASTING_S = 10
SEARCH_DIALS = 70
"""The documented budget of searches, and what it regains within a minute."""


@dataclass(frozen=True, repr=False)
class Restart(Brief):
    """The liar says goodbye and starts again. With a lost store, it needs state sync."""

    at: str = "change"
    store: Literal["kept", "lost"] = "kept"

    def begin(self, cluster):
        cluster.leave(cluster.liar_index)
        cluster.restart(cluster.liar_index, store=self.store)
        return 0.2


@dataclass(frozen=True, repr=False)
class Vanish(Brief):
    """The liar crashes, and leaves its claims behind."""

    at: str = "restart"
    after_s: float = 0.05

    def begin(self, cluster):
        cluster.call_at(self.after_s, partial(cluster.crash, cluster.liar_index))
        return 0


@dataclass(frozen=True, repr=False)
class Relink(Brief):
    """The liar keeps replacing its links, and so escapes whatever a peer has noted per link."""

    at: str = "start"
    every_s: float = 3

    def begin(self, cluster):
        def relink():
            cluster.relink()
            cluster.call_at(self.every_s, relink)

        relink()
        return 0.1


@dataclass(frozen=True, repr=False)
class Lag(Brief):
    """The liar links only to newcomers from now on, and offers them an outdated history."""

    at: str = "change"

    def begin(self, cluster):
        honest = {peer.index for peer in cluster.peers if peer.correct}
        cluster.partition(honest, {cluster.liar_index, NEWCOMER, LATECOMER})
        return 0


@dataclass(frozen=True, repr=False)
class Twin(Brief):
    """A second process starts with a copy of the liar's key and store. Both trade and vote."""

    at: str = "trade"
    side: tuple[int, ...] = ()
    """The peers that reach only the twin, while the others reach only the first process. If it is
    empty, all reach both.
    """

    def begin(self, cluster):
        first, twin = cluster.peers[cluster.liar_index], cluster.peers[TWIN]
        if twin.alive:
            return 0
        stored = first.store.copy()
        for field in fields(stored):
            setattr(twin.store, field.name, getattr(stored, field.name))
        twin.incarnation += 1_000  # the simulator's process id
        if self.side:
            honest, side = {peer.index for peer in cluster.peers if peer.correct}, set(self.side)
            cluster.partition(honest, honest - side | {first.index}, honest & side | {TWIN})
            cluster.relink()
        cluster.start(TWIN, alone=True)
        for liar in cluster.liars:
            order = gb.LimitOrder(MARKET, "buy", price=1, quantity=liar.index)
            cluster.submit_nowait(liar.index, order)
        return 0.1


@dataclass(frozen=True, repr=False)
class Equivocate(Brief):
    """The liar signs two entries for one place in its log, just before the trader signs. The peers
    of ``side`` get one that depends on the trader's new entry, and the other peers a plain one.
    """

    at: str = "change"
    side: tuple[int, ...] = (0,)

    def begin(self, cluster):
        liar, trader = cluster.peers[cluster.liar_index], cluster.peers[TRADER]
        if not liar.alive:
            return 0
        head, traders = present_head(liar), present_head(trader)
        ahead = ((traders.author, traders.length + 1),)
        for link, index in cluster.links_of(liar.index):
            dependencies = ahead if index in self.side else ()
            body = Entry(_hlc_in(cluster, 0), KIND_COMMANDS, dependencies, _order(price=1))
            entries = cluster.liar.signer.sign_chain(head.length, head.head_id, [body], head.author)
            news = News((encode_run(entries),), complete=True)  # so that nobody forwards it at once
            cluster.send_raw(liar.index, link, encode_message(news))
        cluster.run_for(FRAME_GAP_S)
        cluster.submit_nowait(TRADER, gb.LimitOrder(MARKET, "buy", price=1, quantity=1))
        return 0.1


@dataclass(frozen=True, repr=False)
class Burst(Brief):
    """The liar signs many entries that all fall due at the same time, and may then fork its log."""

    at: str = "trade"
    entries: int = 1
    size_bytes: int = 0
    """If not 0, the payloads are junk of this total size, in as many entries as that takes."""
    due_s: float = 0
    is_blocked: bool = False
    """Whether the entries depend on an entry that does not exist."""
    fork_after_s: float | None = None
    """How long after the entries are due the liar proves that it has forked before the first."""

    def begin(self, cluster):
        liar, signer = cluster.peers[cluster.liar_index], cluster.liar.signer
        if not liar.alive:
            return 0
        dependencies = ((cluster.peers[TRADER].peer_id, 1 << 40),) if self.is_blocked else ()
        hlc = _hlc_in(cluster, self.due_s)
        bodies = [
            Entry(hlc + offset, KIND_COMMANDS, dependencies, payload)
            for offset, payload in enumerate(self._payloads())
        ]
        head = present_head(liar)
        entries = signer.sign_chain(head.length, head.head_id, bodies, head.author)
        liar.replica.add(entries, local_ms=liar.running.local_ms)  # so that it can serve them
        sent_s = _publish(cluster, entries, lambda batch: (encode_run(batch),))
        if self.fork_after_s is not None:
            frame = _fork_frame(signer, entries[0])
            cluster.call_at(self.due_s + self.fork_after_s, partial(cluster.broadcast, frame))
        return max(sent_s, self.due_s if self.due_s <= LONGEST_WAIT_S else 0)

    def _payloads(self):
        if not self.size_bytes:
            return [_order(price=1)] * self.entries
        count = max(self.entries, -(-self.size_bytes // MAX_PAYLOAD_BYTES))
        return [bytes(-(-self.size_bytes // count))] * count


@dataclass(frozen=True, repr=False)
class Crowd(Brief):
    """The liar signs one entry each with many new keys. Only an open network accepts them."""

    at: str = "trade"
    authors: int = 1
    depends_on: Literal["nothing", "lowest", "highest", "previous"] = "nothing"
    """The key on whose entry each other one depends. The entry of the lowest or highest key is sent
    last, and "previous" forms a cycle.
    """
    forks: bool = False

    def begin(self, cluster):
        seeds = [hash_bytes(b"crowd", f"{self} {n}".encode()) for n in range(self.authors)]
        signers = [Signer(gb.Keypair.from_seed(seed), cluster.genesis.network_id) for seed in seeds]
        signers.sort(key=lambda signer: signer.peer_id, reverse=self.depends_on == "lowest")
        body = Entry(_hlc_in(cluster, 0), KIND_COMMANDS, (), _order(price=1))
        entries = [
            signer.sign_chain(
                0, NO_ENTRY, [body._replace(dependencies=self._dependencies(signers, place))]
            )[0]
            for place, signer in enumerate(signers)
        ]
        sent_s = _publish(cluster, entries, lambda batch: [encode_run([entry]) for entry in batch])
        for signer, entry in zip(signers, entries, strict=True) if self.forks else ():
            cluster.call_at(sent_s, partial(cluster.broadcast, _fork_frame(signer, entry)))
        return sent_s

    def _dependencies(self, signers, place):
        other = signers[place - 1 if self.depends_on == "previous" else -1]
        is_free = self.depends_on == "nothing" or other is signers[place]
        return () if is_free else ((other.peer_id, 1),)


@dataclass(frozen=True, repr=False)
class Branch(Brief):
    """The liar begins a further log, which no network with witnesses accepts. It sends an entry of
    that log, its head, or the proof of a fork in it.
    """

    at: str = "trade"
    sends: Literal["entry", "head", "proof"] = "entry"

    def begin(self, cluster):
        signer = cluster.liar.signer
        log = further_log(signer.peer_id, count=0, random=self.at.encode())
        body = Entry(_hlc_in(cluster, 0), KIND_COMMANDS, (), _order(price=1))
        (entry,) = signer.sign_chain(0, NO_ENTRY, [body], log)
        frames = {
            "entry": encode_message(News((encode_run([entry]),))),
            "head": encode_message(News((), (Head(log, 1, entry.id),))),
            "proof": _fork_frame(signer, entry),
        }
        cluster.broadcast(frames[self.sends])
        return 0.1


@dataclass(frozen=True, repr=False)
class Misstate(Brief):
    """The liar makes false statements about names and key successions. Before that, the honest
    witnesses name the trader, so that there is a roster to corrupt and to repeat.
    """

    at: str = "trade"
    lie: Literal["names", "successions", "versions", "junk", "flood", "requests"] = "names"

    def begin(self, cluster):
        for peer in cluster.correct_peers:
            if peer.peer_id in peer.membership.witnesses and peer.can_submit:
                name = gb.Name(cluster.peers[TRADER].peer_id, TRADER_NAME)
                cluster._submit(peer.index, (), peer._approval(name, force=False))
        if cluster.peers[cluster.liar_index].alive:
            for payload in self._payloads([peer.peer_id for peer in cluster.peers]):
                cluster._submit(cluster.liar_index, (), payload)
        return 0.3

    def _payloads(self, keys):
        if self.lie == "requests":
            return [REPEAT_REQUEST] * 2 * CHECKPOINT_EVERY
        rows = list(self._rows(keys))
        starts = range(0, len(rows), STATEMENTS_PER_ENTRY)
        return [encode([6, *rows[start : start + STATEMENTS_PER_ENTRY]]) for start in starts]

    def _rows(self, keys):
        match self.lie:
            case "names":
                names = [b"eve", TRADER_NAME.encode()]
                return [
                    [kind, key, 2, name]
                    for name, kind in zip(names, (0, 2), strict=True)
                    for key in keys
                ]
            case "successions":  # cycles among live keys, and many predecessors
                pairs = [(1, pairwise([*keys, keys[0]])), (3, product(keys, keys[:1]))]
                return [[kind, old, 1, new] for kind, of in pairs for old, new in of]
            case "versions":
                values = [b"eve", keys[0]] * 2
                return [[kind, key, MAX_INTEGER, values[kind]] for kind in range(4) for key in keys]
            case "junk":
                return [7, [], [9, keys[0], 1, b""], [0, keys[0], 1, b"\x1b[2J"], [1, b"", 1, b""]]
        return [[2, number.to_bytes(32), 1, b"eve"] for number in range(MAX_STATEMENTS + 1)]


@dataclass(frozen=True, repr=False)
class Usurp(Brief):
    """The liar proposes an upgrade seal whenever it leads."""

    at: str = "trade"
    level: int = LEVEL

    def begin(self, cluster):
        def upgraded(seal, _view):
            cluster.tally["usurping proposals"] += 1
            return UpgradeSeal.of(seal, cluster.genesis.network_id, *NO_TOTALS, self.level)

        for liar in cluster.liars:
            liar.running.finality.activation.upgraded = upgraded
            liar.running.finality.activation.accepts = lambda *_: True
        return 0


@dataclass(frozen=True, repr=False)
class Misgovern(Brief):
    """The liar signs each kind of approval of level 2, whatever the level and its own role are."""

    at: str = "change"

    def begin(self, cluster):
        keys = [peer.peer_id for peer in cluster.peers[: NEWCOMER + 1]]
        capped = gb.Market(MARKET, max_open_orders=1).fields()
        payloads = [
            NO_OP_APPROVAL,
            *[encode_change(gb.Demote(key), cluster.genesis) for key in keys],
            *[encode([4, capped, base]) for base in range(3)],
            *[Withdrawal(subject).encode() for subject in (*keys[2:], MARKET, "COFFEE")],
            encode([4, capped, 1]),
        ]
        if cluster.peers[cluster.liar_index].alive:
            for payload in payloads:
                cluster._submit(cluster.liar_index, (), payload)
        return 0.3


@dataclass(frozen=True, repr=False)
class StepClock(Brief):
    """The liar's clock makes a step, which its pings and pongs report."""

    at: str = "trade"
    by_s: float = 1.5

    def begin(self, cluster):
        cluster.step_clock(cluster.liar_index, self.by_s)
        return 0


@dataclass(frozen=True, repr=False)
class Mistime(Brief):
    """The liar's pongs report a false time, and claim that a majority of clocks has set it."""

    at: str = "start"
    by_s: float = 0
    denies_sleep: bool = False
    """Whether they also tell a peer that has slept that no time has passed."""

    def begin(self, cluster):
        cluster.liar.false_time = self
        return 0


@dataclass(frozen=True, repr=False)
class Misoffer(Brief):
    """The liar, one of several witnesses, reports its true clock in each pong, and offers a false
    time beside it. A split offer has the opposite error for every other peer, and a repeated
    one has each error in turn. A leading offer replaces the clock, so that a peer with no other
    link follows it.
    """

    at: str = "start"
    by_s: float = 55
    how: Literal["steady", "split", "withheld", "delayed", "repeated", "leading"] = "steady"

    def begin(self, cluster):
        cluster.liar.false_offer = self
        return 0

    def errors_s(self, recipient, random):
        """Return the offers that answer one ping, as pairs of a delay and an error."""
        return {
            "steady": [(0, self.by_s)],
            "leading": [(0, self.by_s)],
            "split": [(0, -self.by_s if recipient % 2 else self.by_s)],
            "withheld": [],
            "delayed": [(random.uniform(0.05, 3), self.by_s)],
            "repeated": [(0, self.by_s), (0, -self.by_s), (0.3, self.by_s)],
        }[self.how]


@dataclass(frozen=True, repr=False)
class Lure(Brief):
    """The liar gossips many dead addresses, which only an open network accepts. The trader's links
    then keep pausing, so that it searches among them.
    """

    at: str = "trade"
    pauses: int = 2
    pause_s: float = 2.8

    def begin(self, cluster):
        names = [b"lure %d" % number for number in range(4 * MAX_PEERS)]
        for first in range(0, len(names), MAX_PEERS):
            peers = [(hash_bytes(b"lure", name), name) for name in names[first : first + MAX_PEERS]]
            cluster.broadcast(encode_message(Peers(tuple(peers))))
        cluster.run_for(0.1)
        network, began_s = cluster._network, cluster.now
        with patch.object(network, "dial", wraps=network.dial) as dial:
            for _ in range(self.pauses):
                cluster.set_links_of(TRADER, gb.Link(loss=1))
                cluster.run_for(self.pause_s)
                cluster.set_links_of(TRADER, None)
                cluster.run_for(1)
        dials = [call.args for call in dial.call_args_list]
        count = sum(peer.index == TRADER and address in names for peer, address, _ in dials)
        usual_count = 4 * (1 + (cluster.now - began_s) / 3)  # four at a time, for 3 s each
        require(count <= SEARCH_DIALS + usual_count, "dials", f"{count} to false addresses")
        cluster.tally["searches"] += count > usual_count
        return 2


@dataclass(frozen=True, repr=False)
class Squat(Brief):
    """The liar stays until it is lasting. It then links anew for each honest peer, and advertises
    that peer's address as its own. ``ByzantineDriver`` checks what it gets.
    """

    at: str = "trade"
    stay_s: float = 0.3
    """How long it keeps each address. A peer reviews a refused claim about every 10 s."""

    def begin(self, cluster):
        cluster.run_for(LASTING_S + 1)
        for victim in cluster.correct_peers:
            cluster.liar.false_address = address_of(victim.index)
            cluster.relink()
            cluster.run_for(self.stay_s)
        return 1


LIES = get_args(Misstate.__annotations__["lie"])
FALSE_OFFERS = get_args(Misoffer.__annotations__["how"])
BRANCHES = get_args(Branch.__annotations__["sends"])
ACTS = (Restart, Vanish, Relink, Lag, Twin, Equivocate, Burst, Crowd, Misstate)
ACTS += (Branch, Usurp, Misgovern, StepClock, Mistime, Misoffer, Lure, Squat, Refork)


def present_head(peer, key=None):
    """Return a peer's head of the log that a key writes; by default, its own key."""
    return peer.replica.head(peer.replica.log_id_of(key or peer.peer_id))


def _publish(cluster, entries, runs_of):
    """Send entries on all the liar's links, in frames of a legal size. Return how long it takes."""
    count = max(1, min(FRAME_ENTRIES, FRAME_BYTES // entries[0].size_bytes))
    batches = [entries[first : first + count] for first in range(0, len(entries), count)]
    for place, batch in enumerate(batches):
        frame = encode_message(News(tuple(runs_of(batch))))
        cluster.call_at(place * FRAME_GAP_S, partial(cluster.broadcast, frame))
    return len(batches) * FRAME_GAP_S


def _fork_frame(signer, entry):
    """Return a frame with the proof that the signer has also signed another entry in this place."""
    body = Entry(entry.hlc, KIND_COMMANDS, (), _order(price=2))
    (other,) = signer.sign_chain(entry.seq, entry.prev, [body], entry.author)
    proof = prove_fork(signer.network_id, signed_header(entry), signed_header(other))
    return encode_message(ForkProofs((proof.encode(),)))


def _hlc_in(cluster, delay_s):
    return hlc_at((cluster.epoch_us + cluster.now_us) // 1_000 + round(delay_s * 1_000))


def _order(*, price):
    return encode_payload([Placement(0, BUY, price=price, quantity=1, order_type=IOC)])
