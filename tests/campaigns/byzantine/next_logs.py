"""A dishonest member forks its log, and lies about the logs that its forks end and open.

The forks are those of the member's key. A liar that is a witness has that key too, since a fork
would close its own, and also puts the false proofs into its proposals.
"""

from dataclasses import dataclass
from typing import Literal, get_args

from campaigns.byzantine.case import MEMBER, TRADER, Brief
from campaigns.byzantine.cluster import MARKET
from campaigns.byzantine.forms import Entry, Signer
from reference.keys import SURVIVED_FORKS, NaiveKeys

import gossipbook as gb
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import SELL, Placement, encode_payload
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.gossip.forks import ForkProofs
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import KIND_COMMANDS, NO_ENTRY, encode_run, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.frontier import Head
from gossipbook.log.seal import Seal, UpgradeSeal

SEALING_S = 2
"""How long the member waits for the seal of a proof. Other lies may keep it from arriving."""
POLL_S = 0.05
FAKE_VOIDS, FAKE_BYTES = 20, 30_000
"""More than a peer may carry for one key."""
EDGES = (2**48 - 2, 2**48 - 1, 2**48, 2**48 + 1)
"""Around the seq whose number is that of the next log's first entry."""

OFFER = encode_payload([Placement(0, SELL, price=900, quantity=1, order_type=GTC)])
TAKER = encode_payload([Placement(0, SELL, price=7, quantity=1, order_type=IOC)])
BID = gb.LimitOrder(MARKET, "buy", price=7, quantity=1)
"""It is the best bid, since the liar bids at most 6, and nobody offers below 10."""


@dataclass(frozen=True, repr=False)
class Refork(Brief):
    """The member offers a lot and forks, ``times`` in a row. It then tells one more lie."""

    at: str = "trade"
    times: int = 1
    lie: Literal[
        "backdating",
        "stale_proof",
        "future_proof",
        "ended_log",
        "unopened_log",
        "high_numbers",
        "fake_voids",
    ] = "backdating"

    def begin(self, cluster):
        if not cluster.peers[cluster.liar_index].alive:
            return 0
        cluster.peers[MEMBER].correct = False
        member = _Member(cluster)
        for _ in range(self.times):
            member.fork()
        getattr(member, self.lie)()
        cluster.tally[f"forks with the lie {self.lie}"] += 1
        return 0.3


FORK_LIES = get_args(Refork.__annotations__["lie"])
CLOSING_FORK = SURVIVED_FORKS + 1


class _Member:
    """Signs by what the trader has, and sends on the liar's links."""

    def __init__(self, cluster):
        self._cluster = cluster
        self._signer = Signer(cluster.peers[MEMBER].keypair, cluster.genesis.network_id)
        self._key = self._signer.peer_id

    def fork(self):
        """Fork just after a valid offer, which the seal may or may not keep."""
        cluster, head = self._cluster, self._head
        if self._replica.is_closed(self._key):
            return
        (offer,) = self._sign(head.author, head.length, head.head_id)
        self._send([offer])
        cluster.run_for(cluster.choices.choice([0, 0.02, 0.3]))
        self._send_proof(self._proof(head.author, head.length + 1, offer.id))
        until_s = cluster.now + SEALING_S
        while not self._replica.has_ended(head.author) and cluster.now < until_s:
            cluster.run_for(POLL_S)
        if self._head.author != head.author:
            cluster.tally["forks that a key has survived"] += 1
        elif self._replica.is_closed(self._key):
            cluster.tally["forks that have closed a key"] += 1

    # ---------------------------------------------------------------- lies

    def backdating(self):
        """Sell to the trader in the new log, with the date of the network's start."""
        cluster, start_hlc = self._cluster, hlc_at(self._cluster.genesis.start_ms)
        cluster.submit_nowait(TRADER, BID)
        cluster.run_for(0.5)
        head = self._head
        self._send(self._sign(head.author, head.length, head.head_id, TAKER, hlc=start_hlc))

    def stale_proof(self):
        self._push_proof(self._proof(self._key, 0, NO_ENTRY))

    def future_proof(self):
        self._push_proof(self._proof(self._unopened_log(), 0, NO_ENTRY))

    def ended_log(self):
        """Extend the first log, and depend on that entry in the present one."""
        old, head = self._replica.head(self._key), self._head
        self._send(self._sign(old.author, old.length, old.head_id))
        self._send_dependent(head, old.author, old.length + 1)

    def unopened_log(self):
        """Write ahead, announce that, and depend on it. A later fork may open that log."""
        entries = self._sign(self._unopened_log(), 0, NO_ENTRY, OFFER, OFFER)
        self._send(entries)
        self._broadcast(News((), (Head(entries[0].author, len(entries), entries[-1].id),)))
        self._send_dependent(self._head, entries[0].author, 1)

    def high_numbers(self):
        """Use such a seq in an entry, a head or a proof. Each link gets one, as it may ban."""
        cluster, choices = self._cluster, self._cluster.choices
        for link, _ in cluster.links_of(cluster.liar_index):
            log, seq = choices.choice([self._key, self._head.author]), choices.choice(EDGES)
            (entry,) = self._sign(log, seq, bytes([1]) * 32)
            messages = [
                News((encode_run([entry]),)),
                News((), (Head(log, seq + 1, entry.id),)),
                ForkProofs((self._proof(log, seq, entry.prev),)),
            ]
            cluster.send_verbatim(link, encode_message(choices.choice(messages)))

    def fake_voids(self):
        """Sign large entries that no seal can cover, and void them by one more fork. The others
        would keep them for their author.
        """
        head, blocker = self._head, ((self._cluster.peers[TRADER].peer_id, 1 << 40),)
        payloads = [bytes(FAKE_BYTES)] * FAKE_VOIDS
        place = head.author, head.length, head.head_id
        for entry in self._sign(*place, *payloads, dependencies=blocker):
            self._send([entry])
            self._cluster.run_for(0.01)
        self._send_proof(self._proof(*place))

    # ---------------------------------------------------------------- helpers

    @property
    def _replica(self):
        return self._cluster.peers[TRADER].replica

    @property
    def _head(self):
        return self._replica.head(self._replica.log_id_of(self._key))

    def _unopened_log(self):
        logs = [NaiveKeys.log_after(self._key, count) for count in range(CLOSING_FORK + 2)]
        present = logs.index(self._head.author)
        return self._cluster.choices.choice(logs[present + 1 : present + 3])

    def _sign(self, log, seq, prev, *payloads, hlc=None, dependencies=()):
        cluster = self._cluster
        if hlc is None:
            hlc = hlc_at((cluster.epoch_us + cluster.now_us) // 1_000)
        bodies = [Entry(hlc, KIND_COMMANDS, dependencies, data) for data in payloads or [OFFER]]
        return self._signer.sign_chain(seq, prev, bodies, log)

    def _proof(self, log, seq, prev):
        rivals = [self._sign(log, seq, prev, payload)[0] for payload in (OFFER, TAKER)]
        return prove_fork(self._signer.network_id, *map(signed_header, rivals)).encode()

    def _send_dependent(self, head, log, length):
        dependencies = ((log, length),)
        self._send(self._sign(head.author, head.length, head.head_id, dependencies=dependencies))

    def _push_proof(self, proof):
        """Send a proof that no seal may have, and put it into the liar's proposals."""
        self._send_proof(proof)
        cluster = self._cluster
        for liar in cluster.liars if cluster.world.liar == "witness" else ():
            activation = liar.running.finality.activation

            def with_proof(seal, view, upgraded=activation.upgraded):
                seal = upgraded(seal, view)
                if isinstance(seal, UpgradeSeal) or proof in seal.proofs:
                    return seal
                cluster.tally["proposals with a false proof"] += 1
                terms = seal.number, seal.parent, seal.time_ms, seal.logs, (*seal.proofs, proof)
                return Seal.make(self._signer.network_id, *terms)

            activation.upgraded = with_proof

    def _send_proof(self, proof):
        self._broadcast(ForkProofs((proof,)))

    def _send(self, entries):
        self._broadcast(News((encode_run(entries),)))

    def _broadcast(self, message):
        cluster, frame = self._cluster, encode_message(message)
        for link, _ in cluster.links_of(cluster.liar_index):
            cluster.send_verbatim(link, frame)
