"""A liar in a network without witnesses, where a key can begin any number of logs.

The honest peers trade, one of them loses its store, and a newcomer joins. Meanwhile the liar tells
the lies that the seed draws. What a peer keeps of its key must stay bounded, every honest peer must
sign in time, and after the liar has gone they must have equal books and be quiet.
"""

from collections import Counter
from dataclasses import dataclass
from random import Random

from campaigns.byzantine.oracles import (
    IDLE_BYTES_PER_S,
    IDLE_MESSAGES_PER_S,
    RECOVERY_S,
    Violation,
    require,
)
from campaigns.fuzz import bounds
from oracles.exemptions import UNCONVERGED
from oracles.judge import judge

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import MAX_PAYLOAD_BYTES, SELL, Cancellation, Placement, encode_payload
from gossipbook.finality.messages import kind_of
from gossipbook.gossip.fetching import News
from gossipbook.gossip.signing.your_head import MAX_FURTHER_HEADS, YourHead
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, encode_run, sign_entry
from gossipbook.log.frontier import Head
from gossipbook.log.ids import MAX_FURTHER_LENGTH, further_log, key_of_log, numbered
from gossipbook.replica.key_logs import MAX_HELD_BYTES, MAX_HOLDING_LOGS
from gossipbook.sim.adversaries import LATEST_HLC, Adversary
from gossipbook.util.encoding import MAX_INTEGER

MARKET = "TEA"
HONEST, LIAR = (0, 1, 2), 3
LIES = ("future", "large", "gaps", "forks", "overlaps", "heads", "counts")
"""The names of the methods of ``Liar``."""
LOG_COUNTS = (1, 3, MAX_HOLDING_LOGS, MAX_HOLDING_LOGS + 1, 60)
POLL_S = 0.1
DUE_S = 3
"""How far ahead the entries are dated that fall due during a run."""
QUIET_S = 5
OFFER = Placement(0, SELL, price=10, quantity=2, order_type=GTC)


def play_seed(seed: int, *, only: str = "") -> Counter[str]:
    """Play the seed's lies, or the lie ``only``. Raises Violation."""
    draw = Random(f"further logs {seed}")
    members = [gb.sim.peer_key(index) for index in range(5)] if draw.random() < 0.5 else None
    genesis = gb.Genesis("logs", [gb.Market(MARKET)], members)
    cluster = gb.sim.Cluster(genesis, peers=5, seed=seed, link=gb.Link(loss=draw.choice([0, 0.03])))
    cluster.crash(newcomer := 4)
    lies = [only] if only else draw.sample(LIES, draw.randint(1, 3))
    run = _Run(cluster, draw)
    run.pass_time(1)
    liar = Liar(cluster, LIAR, interval_s=0.5, lies=lies, draw=draw)
    liar.begin()
    run.trade(*HONEST)
    cluster.crash(restarted := draw.choice(HONEST))
    cluster.restart(restarted, draw.choice(["kept", "stale", "lost"]))
    cluster.restart(newcomer)
    run.trade(restarted, newcomer, *HONEST)
    cluster.crash(LIAR)
    run.finish()
    if liar.has_overlapped:
        for peer in map(cluster.peers.__getitem__, HONEST):
            keys = [event.author for event in peer.events if isinstance(event, gb.LogsOverlap)]
            require(liar.peer.peer_id in keys, "overlap", f"{peer} reports none")
    return Counter(f"lies of {lie}" for lie in lies) + Counter(logs=liar.log_count)


class _Run:
    def __init__(self, cluster, draw):
        self._cluster, self._draw = cluster, draw

    def trade(self, *indices):
        for index in indices:
            peer = self._cluster.peers[index]
            self._await("sign", lambda peer=peer: peer.can_submit)
            side = self._draw.choice(["buy", "buy", "sell"])
            self._cluster.submit(index, gb.LimitOrder(MARKET, side, price=10, quantity=1))
            self.pass_time(0.3)

    def finish(self):
        """Peers may keep different entries that never fall due, so only their books must agree."""
        cluster = self._cluster
        peers, counters = cluster.correct_peers, cluster.counters
        self.pass_time(DUE_S)
        self._await("equal books", lambda: len({_applied_state(peer) for peer in peers}) == 1)
        messages, size_bytes = counters.messages, counters.message_bytes
        self.pass_time(QUIET_S)
        rate = (counters.messages - messages) // (QUIET_S * len(peers))
        require(rate <= IDLE_MESSAGES_PER_S, "traffic", f"{rate} messages per second and idle peer")
        rate = (counters.message_bytes - size_bytes) // (QUIET_S * len(peers))
        require(rate <= IDLE_BYTES_PER_S, "traffic", f"{rate} bytes per second and idle peer")
        liar_key = cluster.peers[LIAR].peer_id
        for event in [event for peer in peers for event in peer.events]:
            is_ban = isinstance(event, gb.PeerDown) and "broke a rule" in event.reason
            require(not is_ban or event.peer_id == liar_key, "ban", event)
            require(not isinstance(event, gb.Divergence), "history", event)
        gb.sim.checkers.check_held_entries(cluster)
        judge(cluster, UNCONVERGED)

    def pass_time(self, duration_s):
        self._cluster.run_for(duration_s)
        try:
            for peer in self._cluster.correct_peers:
                bounds.check_key_logs(peer.running)
        except AssertionError as error:
            raise Violation("memory", error) from error

    def _await(self, oracle, is_done):
        until_s = self._cluster.now + RECOVERY_S
        while not is_done():
            require(self._cluster.now < until_s, oracle, f"not by {until_s:.1f} s")
            self.pass_time(POLL_S)


def _applied_state(peer):
    root, delivery = peer.root, peer.replica.delivery
    lengths = {log: delivery.applied_length(log) for log in peer.replica.logs}
    return root, frozenset(item for item in lengths.items() if item[1])


@dataclass(kw_only=True)
class Liar(Adversary):
    """Begins logs in its first rounds, and lies about the honest peers' logs throughout."""

    ROUNDS = 3
    LARGE_LOGS = 7  # more than both budgets together
    lies: list[str]
    draw: Random
    log_count = 0
    has_overlapped = False

    def act(self):
        for lie in self.lies:
            if self.acts <= self.ROUNDS or lie in ("heads", "counts"):
                getattr(self, lie)()

    def _may_send(self, data):
        """Replace the true reports, so that a lie is the first message on each link."""
        if kind_of(data) is not YourHead or not {"heads", "counts"} & {*self.lies}:
            return True
        self.heads() if "heads" in self.lies else self.counts()
        return False

    def future(self):
        """Date logs ahead, by seconds or for ever. Each peer gets them in another order."""
        hlc = self.draw.choice([self._hlc_in(DUE_S), LATEST_HLC])
        self._publish([self._chain(log, hlc, [OFFER]) for log in self._new_logs()])

    def large(self):
        """Exceed the budget with a few logs, none of which does so alone."""
        if self.acts == 1:
            count = MAX_HELD_BYTES // MAX_PAYLOAD_BYTES // 3
            for log in self._new_logs(self.LARGE_LOGS):
                chain = self._chain(log, LATEST_HLC, *[bytes(MAX_PAYLOAD_BYTES)] * count)
                self._publish([[entry] for entry in chain], shuffles=False)

    def gaps(self):
        """Withhold the first entry of each log, for a second or for ever."""
        chains = [self._chain(log, self._hlc_in(0), [OFFER], [OFFER]) for log in self._new_logs()]
        self._publish([chain[1:] for chain in chains], serves=False)
        if self.draw.random() < 0.5:
            self.cluster.call_at(1, lambda: self.done or self._publish(chains))

    def forks(self):
        """Show each peer one of two branches of each log."""
        for log in self._new_logs():
            common = [[OFFER]] * self.draw.randint(0, 1)
            hlc = self._hlc_in(self.draw.choice([-1, 0, DUE_S]))
            ends = [[OFFER._replace(quantity=quantity)] for quantity in (3, 4)]
            branches = [self._chain(log, hlc, *common, end) for end in ends]
            for link, _ in self._links():
                self._send(link, News((encode_run(self.draw.choice(branches)),)))

    def overlaps(self):
        """Quote, and then repeat the call and cancel it in logs that are dated into the past."""
        (first,) = self._new_logs(1)
        call = encode_payload([OFFER], [self.acts])
        self._publish([self._chain(first, self._hlc_in(-0.5), call, [OFFER], gap_s=0.5)])
        cancel = Cancellation(0, target_seq=numbered(first, 0)[1], target_index=0)
        chains = [
            self._chain(log, self._hlc_in(-delay_s), *self.draw.sample([call, [cancel]], 2))
            for log in self._new_logs()
            for delay_s in [self.draw.choice([0.2, 0.4, 0.7]) if self.has_overlapped else 0.2]
        ]
        self.cluster.call_at(0.4, lambda: self.done or self._publish(chains))
        self.has_overlapped = True

    def heads(self):
        """Tell each peer of further logs of its key: invented ones, and longer true ones."""
        for link, index in self._links():
            key, replica = self.cluster.peers[index].peer_id, self.peer.replica
            logs = [log for log in replica.logs if key_of_log(log) == key and log != key]
            count = self.draw.choice([1, MAX_FURTHER_HEADS - len(logs)])
            logs += [further_log(key, count=0, random=self.draw.randbytes(4)) for _ in range(count)]
            length = self.draw.choice([1, 9, MAX_FURTHER_LENGTH])
            further = tuple(Head(log, length, self.draw.randbytes(32)) for log in logs)
            self._send_unfiltered(YourHead(replica.head(key), further), link)

    def counts(self):
        """Tell each peer that its key has more entries, in logs that are not listed."""
        for link, index in self._links():
            head = self.peer.replica.head(self.cluster.peers[index].peer_id)
            count = self.draw.choice([self.acts + 9, 1_000, MAX_INTEGER])
            self._send_unfiltered(YourHead(head, (), count), link)

    def _new_logs(self, count=None):
        first = self.log_count
        self.log_count += count or self.draw.choice(LOG_COUNTS)
        numbers = range(first, self.log_count)
        return [further_log(self.peer.peer_id, count=0, random=n.to_bytes(4)) for n in numbers]

    def _hlc_in(self, delay_s):
        now_ms = (self.cluster.epoch_us + self.cluster.now_us) // 1_000
        return hlc_at(now_ms + round(delay_s * 1_000))

    def _chain(self, log, hlc, *bodies, gap_s=0):
        """Sign the first entries of a log. A body is a payload, or a list of commands."""
        entries = []
        for seq, body in enumerate(bodies):
            entry = sign_entry(
                self.peer.keypair,
                log=log,
                network_id=self.cluster.genesis.network_id,
                seq=seq,
                prev=entries[-1].id if entries else NO_ENTRY,
                hlc=hlc + hlc_at(round(seq * gap_s * 1_000)),
                payload=body if isinstance(body, bytes) else encode_payload(body),
            )
            entries.append(entry)
        return entries

    def _publish(self, runs, *, serves=True, shuffles=True):
        """Push runs to every link. With ``serves``, the liar's peer also announces them."""
        if serves:
            entries = [entry for run in runs for entry in run]
            self.peer.replica.add(entries, local_ms=self.peer.running.local_ms)
        for link, _ in self._links():
            for run in self.draw.sample(runs, len(runs)) if shuffles else runs:
                self._send(link, News((encode_run(run),)))
