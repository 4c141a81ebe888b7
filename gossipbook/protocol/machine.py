"""The gossip protocol of one peer, as a state machine that does no I/O.

The goal: every peer holds every valid entry, soon, whatever is lost on the way. Two mechanisms
share the work. *Push* is fast and may fail: a new entry goes to a few random links, and the others
are told that it exists. *Anti-entropy* is slow and cannot fail: about once a second a peer compares
a hash over all it holds with one random link's, and fetches what is missing. It never stops, so a
lost message is never a lasting gap, and nothing else has to be reliable.

``GossipProtocol`` hands each input to the part that it concerns. Each part holds the messages,
timers and state of one idea, and uses only the parts above it:

    outbox        the outputs of a step, and the timers
    settling      when the books are brought up to date
    peering       which links to keep, whom to dial next, which links to end (address_book, link)
    tunnels       how witnesses find each other, and connect through a relay
    fetching      missing entries, and which link to ask for them          (requests, flow_control)
    forks         where an author's log forks, and the proof of it
    seal_pace     how long a leader waits for earlier entries
    relay         entries that come in are checked, and passed on                            (mesh)
    checkpoints   what history comes to, and what may be forgotten        (retention)
    joining       where those go on from who come late                    (chunk_download)
    agreed_sums   what each author traded, although the trades are forgotten
    divergence    equal entries and different books
    anti_entropy  the comparison with one link, about once a second
    may_sign      whether this peer may sign, and why not
    catching_up   whether all that the others held is here
    backfill      this peer's copy of the ledger             (local_blocks, block_exchange)
    activation    the upgrade from 0.3                                       (capabilities)
    witnessing    votes and seals: what is final                           (sealing, seal_fetching)
    signing       what becomes of submits                                    (own_log, backpressure)

It never asks for the time and never waits. Whatever takes time (writing, checking signatures) is an
output with a token, and comes back as an input. ``interface`` lists both.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from gossipbook.consensus.activation import Activation
from gossipbook.consensus.engine import GetSeals, Seals, Votes, Witnessing
from gossipbook.consensus.witness_status import CannotVote
from gossipbook.errors import GossipbookError, RemoteError
from gossipbook.genesis import Genesis
from gossipbook.gossip import interface
from gossipbook.gossip.anti_entropy import AllHeads, AntiEntropy, Compare, GetHeads
from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.fetching import Fetching, GetEntries, News
from gossipbook.gossip.forks import ForkProofs, Forks, GetIds, Ids
from gossipbook.gossip.link import Link
from gossipbook.gossip.outbox import Outbox, Saver
from gossipbook.gossip.peering import Goodbye, KeyInUse, Peering, Peers, Ping, Pong
from gossipbook.gossip.relay import Relay
from gossipbook.gossip.seal_pace import SealPace
from gossipbook.gossip.tunnels import Seeking, TunnelCall, Tunnels
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.clock import Instant
from gossipbook.protocol.messages import decode_message, encode_message
from gossipbook.randomness import SeededRandom
from gossipbook.replica.checkpoint import Vouched
from gossipbook.replica.market import ReplicaSettings
from gossipbook.replica.stored import StoredState, restored
from gossipbook.signing.backpressure import Backpressure
from gossipbook.signing.guard import Confirmation, Permission, Standing, YourHead
from gossipbook.signing.own_log import OwnLog
from gossipbook.signing.signer import Signing
from gossipbook.sync.backfill import Backfill
from gossipbook.sync.block_exchange import Block, BlockExchange, GetBlock
from gossipbook.sync.checkpoints import Checkpoints, StateVotes
from gossipbook.sync.local_blocks import LocalBlocks
from gossipbook.sync.progress import CatchingUp
from gossipbook.sync.state_sync import Chunk, GetChunk, GetHandovers, Handovers, Joining
from gossipbook.sync.trade_totals import AgreedSums, GetSums, GetSumVotes, SumsPart, SumVotes


class Rule(NamedTuple):
    """The rule by which messages of one kind are taken.

    A message that breaks a rule raises a RemoteError, whatever its kind: the link ends, and its
    peer is banned for a minute.
    """

    handle: Callable[[Link, Any], object]
    tokens: Callable[[Any], int] = lambda _: 0
    """What a message costs its sender, of ``requests_per_s``. If nothing is left, the message is
    ignored. Votes cost something only if they are new, so those who take them count."""
    sender: Callable[[PeerId], bool] = lambda _: True
    """Whose messages count; others are ignored."""


class TransportTraits(NamedTuple):
    """The properties of a transport that the protocol depends on."""

    opens_tunnels: bool = False
    relays_tunnels: bool = False
    scope_of: Callable[[interface.Address], str] = lambda _: interface.PUBLIC


def one(_: Any) -> int:
    """The tokens of a question that is cheap to answer."""
    return 1


def for_votes(message: Handovers) -> int:
    """Signatures are checked 16 a token."""
    return 1 + sum(len(vouched.votes) for vouched in message.vouched) // 16


class GossipProtocol:
    """One peer's protocol. See ``interface`` for the driver's duties."""

    def __init__(
        self,
        genesis: Genesis,
        keypair: Keypair,
        *,
        random: SeededRandom,
        bootstrap: Iterable[interface.Address] = (),
        stored: StoredState | None = None,
        alone: bool | None = None,
        config: GossipConfig | None = None,
        settings: ReplicaSettings | None = None,
        trusted: tuple[int, bytes] | None = None,
        keep_trades_ms: int | None = None,
        backfill_bytes: int | None = None,
        transport: TransportTraits = TransportTraits(),  # noqa: B008  (immutable)
    ) -> None:
        """``trusted``: number and root of a checkpoint that the user vouches for.
        ``keep_trades_ms`` and ``backfill_bytes`` limit this peer's copy of the ledger."""
        stored = stored or StoredState()
        self.own_id = own_id = keypair.peer_id
        self.config = config = config or GossipConfig()
        # Nothing that was applied before is held back again: the clock's floor is persisted.
        local_ms = stored.clock_high_water >> 16
        self.replica = replica = restored(
            genesis, stored, settings, local_ms=local_ms, owner=own_id
        )
        self._reported = replica.expected_genesis
        self._random = random
        self._outbox = outbox = Outbox(encode_message)
        self.statistics, self.clock = outbox.statistics, outbox.clock
        common = (own_id, replica, config, outbox, random)
        self._saver = saver = Saver(*common)
        self._settling = settling = Settling(*common)
        self._peering = peering = Peering(*common, saver, settling, transport.scope_of)
        self.address_book = peering.address_book
        for address in bootstrap:
            self.address_book.add_bootstrap(address)
        linked = (*common, saver, settling, peering)
        self.tunnels = tunnels = Tunnels(
            *linked,
            _keypair=keypair,
            _can_open=transport.opens_tunnels,
            _can_relay=transport.relays_tunnels,
        )
        self._fetching = fetching = Fetching(*linked)
        self._forks = forks = Forks(*linked)
        pace = SealPace(*linked)
        self._relay = relay = Relay(*linked, _fetching=fetching, _forks=forks, _pace=pace)
        self.checkpoints = checkpoints = Checkpoints(*linked, _keypair=keypair)
        checkpoints.restore(stored)
        if trusted is None and genesis.continues is not None:
            first = Vouched.first(genesis)
            trusted = first.number, first.root(genesis.network_id)
        self._joining = joining = Joining(
            *linked, _fetching=fetching, _checkpoints=checkpoints, trusted=trusted
        )
        self.agreed_sums = agreed_sums = AgreedSums(
            *linked, _keypair=keypair, _checkpoints=checkpoints
        )
        self.divergences = divergences = Divergences(*common)
        peering.restore(stored.peers.items())
        is_damaged = stored.own_suspect or replica.head(own_id).length < stored.own_length
        is_new = len(self.address_book) == 0 if alone is None else alone
        is_new &= replica.has_begun
        standing = Standing.CONFIRMED if is_new and not is_damaged else Standing.UNCONFIRMED
        permission = Permission(own_id, replica, outbox.clock, standing, is_damaged)
        self._confirmation = confirmation = Confirmation(
            *linked,
            _permission=permission,
            _alone=alone,
            _length_written=stored.own_length,
            _fetching=fetching,
            _relay=relay,
        )
        self.own = own = OwnLog(keypair, replica, outbox.clock, config, permission)
        self.activation = Activation(*linked, _own=own)
        self.witnessing = witnessing = Witnessing(
            *linked,
            _keypair=keypair,
            _permission=permission,
            _fetching=fetching,
            _joining=joining,
            _activation=self.activation,
            _agreed_sums=agreed_sums,
            _tunnels=tunnels,
            _pace=pace,
        )
        self._signing = signing = Signing(
            *linked,
            own=own,
            _confirmation=confirmation,
            _fetching=fetching,
            _forks=forks,
            _relay=relay,
            _pace=pace,
            _backpressure=Backpressure(*linked, _witnessing=witnessing),
        )
        self._anti_entropy = anti_entropy = AntiEntropy(
            *linked,
            _fetching=fetching,
            _forks=forks,
            _relay=relay,
            _divergences=divergences,
            _checkpoints=checkpoints,
            _witnessing=witnessing,
        )
        self._catching_up = CatchingUp(
            *linked,
            _fetching=fetching,
            _agreed_sums=agreed_sums,
            _anti_entropy=anti_entropy,
            _joining=joining,
            _own=own,
        )
        self.blocks = blocks = LocalBlocks(
            *common, _checkpoints=checkpoints, _keep_ms=keep_trades_ms
        )
        exchange = BlockExchange(*linked, _local=blocks)
        self.backfill = backfill = Backfill(
            *common,
            _local=blocks,
            _exchange=exchange,
            _checkpoints=checkpoints,
            _catching_up=self._catching_up,
            _max_bytes=backfill_bytes,
        )
        self.witnessing.restore(stored, is_new=is_new)
        self._on_input: dict[type, Callable[[Any], object]] = {
            interface.Received: self._on_received,
            interface.TimerFired: lambda _: outbox.run_timers(),
            interface.Verified: self._on_verified,
            interface.Persisted: signing.on_persisted,
            interface.PersistFailed: signing.on_persist_failed,
            interface.PersistUndecided: signing.on_persist_undecided,
            interface.Submit: signing.on_submit,
            interface.Withdraw: lambda withdraw: own.withdraw(withdraw.token),
            interface.LinkUp: self._on_link_up,
            interface.LinkDown: peering.on_link_down,
            interface.DialFailed: peering.on_dial_failed,
            interface.TunnelFailed: tunnels.on_failed,
            interface.TunnelRequested: tunnels.on_requested,
            interface.Learn: self._on_learn,
            interface.BlockRead: blocks.on_read,
            interface.BlocksWritten: blocks.on_written,
            interface.LedgerDamaged: lambda _: backfill.restart(),
            interface.LoadBlock: backfill.on_load,
            interface.Leave: self._on_leave,
        }
        may_read = peering.may_read
        self._rules: dict[type, Rule] = {
            News: Rule(self._on_news),
            GetEntries: Rule(self._on_get_entries, one, may_read),
            Compare: Rule(self._on_compare, one),
            AllHeads: Rule(anti_entropy.on_all_heads, lambda heads: 1 + len(heads.heads) // 64),
            GetHeads: Rule(anti_entropy.on_get_heads, one),
            GetIds: Rule(self._on_get_ids, one),
            Ids: Rule(forks.on_ids),
            ForkProofs: Rule(forks.on_proofs, lambda proofs: len(proofs.proofs)),
            Ping: Rule(peering.on_ping, one),
            Pong: Rule(peering.on_pong),
            Peers: Rule(peering.on_peers, lambda peers: int(not peers.peers)),
            Goodbye: Rule(peering.on_goodbye),
            YourHead: Rule(signing.on_your_head),
            KeyInUse: Rule(signing.on_key_in_use),
            Votes: Rule(self.witnessing.on_votes),
            Seals: Rule(self._on_seals),
            GetSeals: Rule(self.witnessing.on_get_seals, one),
            CannotVote: Rule(self.witnessing.attendance.on_cannot_vote),
            StateVotes: Rule(checkpoints.on_state_votes),
            GetHandovers: Rule(joining.on_get_handovers, one),
            Handovers: Rule(joining.on_handovers, for_votes),
            GetChunk: Rule(joining.on_get_chunk, one, may_read),
            Chunk: Rule(joining.on_chunk),
            GetSumVotes: Rule(agreed_sums.on_get_votes, one),
            SumVotes: Rule(agreed_sums.on_votes),
            GetSums: Rule(agreed_sums.on_get_sums, one),
            SumsPart: Rule(self._on_sums_part),
            GetBlock: Rule(exchange.on_get_block, sender=may_read),  # it has a budget of its own
            Block: Rule(exchange.on_block),
            Seeking: Rule(tunnels.on_seeking),
            TunnelCall: Rule(tunnels.on_call, one),
        }

    # ---------------------------------------------------------------- what the driver calls

    def start(self, now: Instant) -> list[interface.Output]:
        """The first outputs; call once, before ``handle``."""
        outbox, config = self._outbox, self.config
        outbox.now = now
        for name, interval_us in (
            ("compare", config.compare_us),
            ("ping", config.ping_us),
            ("suspect", config.ping_us // 4),
            ("peers", config.peers_us),
            ("renew", config.renew_us),
        ):
            outbox.after(name, self._random.below(interval_us) + 1)
        outbox.after("dial", 0)
        self._peering.start()
        self._settling.schedule()
        self._settling.schedule_release()
        outbox.run_timers()
        return self._finish()

    def handle(self, what: interface.Input, now: Instant) -> list[interface.Output]:
        """The outputs that follow from ``what``, in order. Never raises for remote input."""
        self._outbox.now = now
        self._on_input[type(what)](what)
        self._outbox.run_at_once()
        return self._finish()

    def settle_now(self, now: Instant) -> list[interface.Output]:
        """Bring books up to date because they are about to be read."""
        self._outbox.now = now
        self._settling.release()
        self._settling.settle()
        return self._finish()

    def _finish(self) -> list[interface.Output]:
        """One look at the end of each step, instead of many on the way."""
        if has_witnesses := self.replica.has_witnesses:
            self._look_for_checkpoint()
            self.activation.look()
            self.tunnels.look()
        self._signing.look()
        if has_witnesses:
            self.checkpoints.look()
            self.agreed_sums.look()
            self.witnessing.look()
            self._signing.resume()
            self.blocks.look()
            self._report_markets()
        self._catching_up.look()
        self.backfill.look()
        return self._outbox.take()

    def _report_markets(self) -> None:
        genesis = self.genesis
        if genesis is not self._reported:
            before, self._reported = self._reported, genesis
            if genesis.markets != before.markets:
                self._outbox.emit(interface.NetworkContinued(genesis))

    def _look_for_checkpoint(self) -> None:
        own_length = self._joining.go_on_if_ready()
        if own_length is not None:  # we have gone on from a checkpoint
            self.witnessing.begin()
            self.backfill.restart()
            self._anti_entropy.restart()
            self._catching_up.restart()
            if self.replica.head(self.own_id).length > own_length:
                self._signing.came_back(None, own_length)
                self.witnessing.forget()
            self._signing.check_may_sign()  # the network may have begun with it

    def may_link(self, peer_id: PeerId, *, dialled: bool) -> bool:
        """Whether to have a link with this peer."""
        return self._peering.may_link(peer_id, dialled=dialled)

    # ---------------------------------------------------------------- what can be read

    @property
    def genesis(self) -> Genesis:
        """The network, with its present markets."""
        return self.replica.expected_genesis

    @property
    def links(self) -> list[Link]:
        """The links that stand, by peer. Change nothing in them."""
        by_peer = self._peering.by_peer
        return [by_peer[peer_id] for peer_id in sorted(by_peer)]

    @property
    def linked_peers(self) -> list[PeerId]:
        return sorted(self._peering.by_peer)

    def link_to(self, peer_id: PeerId) -> Link | None:
        """Return the link to this peer, if there is one. Change nothing in it."""
        return self._peering.by_peer.get(peer_id)

    @property
    def reached_ms(self) -> dict[str, int]:
        """By scope: when another peer last dialled this one from there."""
        return dict(self._peering.reached_ms)

    @property
    def now_us(self) -> int:
        """The monotonic time of the latest input, in microseconds."""
        return self._outbox.now_us

    @property
    def local_ms(self) -> int:
        """The network-corrected time of the latest input, in milliseconds since 1970."""
        return self._outbox.local_ms

    @property
    def caught_up(self) -> bool:
        """Whether what the links held when they told us is here and settled."""
        return self._catching_up.is_done

    @property
    def sync_progress(self) -> interface.SyncProgress | None:
        """The progress of the checkpoint download, if there is one."""
        return self._joining.progress

    def submit_obstacle(self) -> GossipbookError | None:
        """Why a submit would not be signed at once, and what to do; None if it would."""
        return self._confirmation.obstacle()

    def seen_by(self, seq: int) -> int:
        """The number of linked peers that are known to hold our own entry ``seq``."""
        links = list(self._peering.links.values())  # receipts ask from any thread
        return sum(self._fetching.own_length_told[link] > seq for link in links)

    def verifying_bytes(self, link_id: interface.LinkId) -> int:
        """The size of what this link sent and whose signatures are not checked yet."""
        link = self._peering.links.get(link_id)
        return 0 if link is None else self._relay.verifying_bytes[link]

    # ---------------------------------------------------------------- what concerns several parts

    def _on_received(self, received: interface.Received) -> None:
        link = self._peering.links.get(received.link)
        if link is None:
            return
        try:
            message = decode_message(received.data, max_size=self.config.max_frame_bytes)
            self.statistics.count_received(type(message).__name__, len(received.data))
            link.detector.heard(self.now_us, quantum_us=self.config.ping_us // 4)
            rule = self._rules[type(message)]
            tokens = rule.tokens(message)
            if rule.sender(link.peer_id) and (not tokens or self._peering.may_ask(link, tokens)):
                rule.handle(link, message)
        except RemoteError as error:
            self._peering.punish(link, str(error))

    def _on_link_up(self, up: interface.LinkUp) -> None:
        link = self._peering.on_link_up(up)
        if link is not None:
            self._confirmation.greet(link)
            self._peering.greet(link)
            self._anti_entropy.compare(link)
            if self.replica.has_witnesses:
                self.agreed_sums.greet(link)
                self.backfill.on_link_up()
                self.tunnels.on_link_up(link)
            self._outbox.after("dial", 0)
        elif up.via is not None:
            self.tunnels.on_failed(interface.TunnelFailed(up.peer_id, up.via))

    def _on_learn(self, learn: interface.Learn) -> None:
        if learn.peer_id is None:
            self._confirmation.heard_of_others()
        self._peering.learn(learn.address, learn.peer_id)

    def _on_leave(self, _: interface.Leave) -> None:
        self._saver.save()
        self._relay.push_before_leaving()
        self._peering.leave()
        self._outbox.stop_timers()

    def _on_news(self, link: Link, news: News) -> None:
        novel_bytes = self._relay.on_news(link, news)
        if news.reply and novel_bytes:
            self._catching_up.brought(link, novel_bytes)

    def _on_get_entries(self, link: Link, wanted: GetEntries) -> None:
        self.checkpoints.pins.renew(link.peer_id, self.now_us)
        self._fetching.on_get_entries(link, wanted)

    def _on_sums_part(self, link: Link, part: SumsPart) -> None:
        self.agreed_sums.on_part(link, part)
        self._catching_up.took_something()

    def _on_seals(self, link: Link, seals: Seals) -> None:
        if novel_bytes := self.witnessing.on_seals(link, seals):
            self._catching_up.brought(link, novel_bytes)
        self._catching_up.took_something()

    def _on_compare(self, link: Link, compare: Compare) -> None:
        if self.replica.has_witnesses:
            self.checkpoints.on_number(link, compare.checkpoint)
            self.checkpoints.on_seal_number(link, compare.seal_number)
            self._joining.on_history(link, compare.history_begins)
            self.witnessing.on_number(link, compare.seal_number, compare.view)
        self._anti_entropy.on_compare(link, compare)

    def _on_verified(self, verified: interface.Verified) -> None:
        own_length = self.replica.head(self.own_id).length
        link, has_own = self._relay.on_verified(verified)
        self._catching_up.took_something()
        if has_own:
            self._signing.came_back(link, own_length)
            self.witnessing.forget()

    def _on_get_ids(self, link: Link, wanted: GetIds) -> None:
        if wanted.author == link.peer_id:  # it may have missed our first word
            self._confirmation.greet(link)
        self._forks.answer_ids(link, wanted)
