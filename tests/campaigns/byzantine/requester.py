"""The campaign in which a member floods the autopilot with requests, or replays them.

The simulator has no autopilot, so these are real peers in virtual time: the witnesses, an honest
standby that hosts meanwhile, and the liar. The liar signs any payload, and never volunteers. Like
any member, it could remove the others, so its valid requests concern only its own keys and markets.
"""

import random
from collections import Counter

import trio
from campaigns.blackbox.history import require
from support.club import GENESIS, ORDER

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.approvals.stating import name_approval
from gossipbook.log.entry import NO_OP_APPROVAL
from gossipbook.replica.approval_payload import (
    Withdrawal,
    decode_statements,
    encode_change,
    encode_listing,
    encode_statements,
)
from gossipbook.replica.statements import Claim, Kind, Statement
from gossipbook.testing.cluster import unwrapping_groups
from gossipbook.testing.determinism import run_deterministically

LINKS = gb.Link((0.001, 0.003)), gb.Link((0.005, 0.05)), gb.Link((0.03, 0.09))
CALL_S = 5
STALE_S = 7
"""By then, a request is no longer fresh."""
MAX_WAITING = 32
FLOOD = 3 * MAX_WAITING


def play_seed(seed):
    return play_requests(seed)


def play_requests(seed, *, seats=None, acts=None):
    """Play the seed's acts, or these. Raises Violation."""
    draw, counts = random.Random(seed), Counter()
    seats = seats or draw.choice([1, 1, 3, 3, 5])
    acts = acts or draw.choices(ACTS, k=3)
    options = {"witnesses": seats, "autopilot": True, "seed": seed, "link": draw.choice(LINKS)}

    async def main():
        async with testing.open_cluster(GENESIS, seats + 2, **options) as cluster:
            run = Run(cluster, draw)
            await run.play(acts)
            counts.update({"requests": run.requested.total(), "seconds": run.second_count})

    with unwrapping_groups():
        assert run_deterministically(main, seed=seed, limit_s=1_000), "the run never ends"
    return counts + Counter([f"runs with {seats} seats", *[act.__name__ for act in acts]])


class Run:
    """The peers, what each has signed, and the judge of that."""

    def __init__(self, cluster, draw):
        self.cluster, self.draw = cluster, draw
        *self.witnesses, self.host, self.liar = cluster.peers
        self.requested = Counter()
        self._void = {}  # payloads that no witness may sign from now on, each with the rule
        self._signed = {peer: Counter() for peer in (*self.witnesses, self.host)}
        self._read_lengths = {}

    async def play(self, acts):
        self.liar.running.finality.autopilot.step_down()
        await self.host.place(ORDER)  # the first seal activates the level
        await trio.sleep(10)
        self._read_lengths = {peer: peer.replica.head(peer.peer_id).length for peer in self._signed}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch)
            for number, act in enumerate(acts, 1):
                async with trio.open_nursery() as both:
                    both.start_soon(act, self)
                    both.start_soon(self._host_honestly, number)
                await trio.sleep(STALE_S)
                self._check_cost()
            nursery.cancel_scope.cancel()

    @property
    def second_count(self):
        signed = [self._signed[witness] for witness in self.witnesses]
        return sum(counts[payload] for counts in signed for payload in self.requested)

    def new_key(self):
        return gb.Keypair.from_seed(self.draw.randbytes(32)).peer_id

    def new_word(self):
        return f"X{self.draw.getrandbits(32)}"

    def encode(self, change):
        if isinstance(change, gb.Market):
            return encode_listing(change, self.liar.genesis)
        if isinstance(change, gb.Name):
            return name_approval(change, self.liar.replica, {})
        return encode_change(change, self.liar.genesis)

    async def request(self, payloads, *, void_by=None):
        pause_s = self.draw.choice([0, 0, 0.01, 0.04])
        for payload in payloads:
            self.requested[payload] += 1
            if void_by:
                self._void[payload] = void_by
            await self.liar._driver.submit((), payload)
            await trio.sleep(pause_s)

    async def call(self, change):
        with trio.move_on_after(CALL_S) as limit:
            await self.host.approve(_approvable(change), wait=True)
        require(not limit.cancelled_caught, "honest calls pass", f"{change}")

    async def _host_honestly(self, number):
        key = self.new_key()
        listing = gb.Market("TEA", max_open_orders=number)
        changes = [listing, gb.Admit(key, witness=False), gb.Name(key, self.new_word())]
        await trio.sleep(self.draw.uniform(0, 0.2))
        for change in self.draw.sample(changes, 3):
            await self.call(change)

    # ---------------------------------------------------------------- the judge

    async def _watch(self):
        seats, level = {peer.peer_id for peer in self.witnesses}, self.host.replica.table.level
        while True:
            for peer in self._signed:
                self._read_log(peer)
                state = set(peer.membership.witnesses), peer.replica.table.level
                require(state == (seats, level), NO_SEATS, f"{state}")
                waiting = peer.running.finality.autopilot.requests._waiting.get(
                    self.liar.peer_id, ()
                )
                require(len(waiting) <= MAX_WAITING, "memory is bounded", f"{len(waiting)} wait")
            await trio.sleep(0.1)

    def _read_log(self, peer):
        if (log := peer.replica.logs.get(peer.peer_id)) is None:
            return
        assert log.first <= self._read_lengths[peer], "unread entries were pruned"
        for entry in log.between(self._read_lengths[peer], log.length):
            payload = entry.payload
            require(payload not in self._void, self._void.get(payload), payload.hex())
            if not _repeats_roster(payload):
                self._signed[peer][payload] += 1
        self._read_lengths[peer] = log.length

    def _check_cost(self):
        for witness in self.witnesses:
            excess = self._signed[witness] - self.requested - self._signed[self.host]
            require(not excess, "a request costs at most one entry", f"{excess}")


def _approvable(change):
    return gb.ListMarket(change) if isinstance(change, gb.Market) else change


def _repeats_roster(payload):
    """Witnesses do that after checkpoints, which orders cause too."""
    return any(row.kind is row.kind.held for row in decode_statements(payload))


# ---------------------------------------------------------------- the liar's acts

NO_SEATS = "no request changes the seats or the level"
NO_OLD = "no old request takes effect"


def _valid_request(run, keys, symbols):
    draw = run.draw
    key, other = draw.sample(keys, 2)
    market = gb.Market(draw.choice(symbols), max_open_orders=draw.randint(1, 9))
    changes = [gb.Admit(key, witness=False), gb.Remove(key), gb.Replace(key, other), market]
    if draw.random() < 0.1:
        return Withdrawal(draw.choice([key, market.symbol])).encode()
    return run.encode(draw.choice([*changes, gb.Name(key, run.new_word())]))


def _novelties(run):
    key = run.new_key()
    changes = gb.Admit(key, witness=False), gb.Name(key, run.new_word()), gb.Market(run.new_word())
    return [run.encode(change) for change in changes]


async def floods_with_novelties(run):
    await run.request([payload for _ in range(FLOOD // 3) for payload in _novelties(run)])


async def floods_with_rivals(run):
    keys, symbols = [run.new_key() for _ in range(6)], [run.new_word() for _ in range(2)]
    await run.request(_valid_request(run, keys, symbols) for _ in range(FLOOD))
    await trio.sleep(STALE_S)
    for symbol in symbols:
        await run.call(gb.Market(symbol, closes=gb.HALTED))


async def repeats_itself(run):
    await run.request(_novelties(run) * (FLOOD // 3))


async def replays_overtaken_changes(run):
    key, symbol, payloads = run.new_key(), run.new_word(), []
    markets = [gb.Market(symbol, max_open_orders=count) for count in (1, 2, 1)]
    names = [gb.Name(key, run.new_word()) for _ in range(2)]
    for change in gb.Admit(key, witness=False), *markets, *names, gb.Remove(key):
        payloads.append(run.encode(change))
        await run.call(change)
        await trio.sleep(1)
    await run.request(run.draw.sample(payloads, len(payloads)), void_by=NO_OLD)


async def withholds_requests(run):
    run.cluster.partition([len(run.cluster.peers) - 1])
    await run.request(_novelties(run), void_by=NO_OLD)
    await trio.sleep(STALE_S)
    run.cluster.heal()
    await run.liar.place(ORDER)


async def asks_for_seats(run):
    changes = [gb.Admit(peer.peer_id, witness=True) for peer in (run.liar, run.host)]
    changes += [gb.Demote(peer.peer_id) for peer in run.witnesses]
    held = Statement(Kind.NAME, run.new_key(), Claim(9, b"eve"))
    payloads = [*map(run.encode, changes), NO_OP_APPROVAL, encode_statements([held])]
    await run.request([*payloads, run.draw.randbytes(20)] * 3, void_by=NO_SEATS)


ACTS = (
    floods_with_novelties,
    floods_with_rivals,
    repeats_itself,
    replays_overtaken_changes,
    withholds_requests,
    asks_for_seats,
)
