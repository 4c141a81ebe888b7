"""Upgrade activation: when witnesses finalize the upgrade seal, which enables the new protocol.
That seal contains a hash of all positions, so the tests also cover how peers obtain the positions.

``tests/compatibility/upgrade/`` runs the released code.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from itertools import combinations
from typing import Any

import pytest
from reference.authors import TestAuthor, at, buy, sell
from support.geneses import with_witness_terms
from support.levels import approving_at_level_0, delay_activation
from support.repetition import repeated
from support.scenario import limit

import gossipbook as gb
from gossipbook.finality.messages import decode_message, encode_message
from gossipbook.finality.sync import totals_download
from gossipbook.finality.sync.totals_download import GetSums, SumsPart
from gossipbook.genesis import time_at
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.interface import Send
from gossipbook.log.entry import encode_run
from gossipbook.log.seal import ACCEPT, LEVEL, Seal, UpgradeSeal, Vote
from gossipbook.replica.trade_sums import TradeTotals, digest_of
from gossipbook.sim import Cluster, SentMessage, SimulatedPeer
from gossipbook.sim.checkers import SealsAgree, check_all

GENESIS = with_witness_terms(
    gb.Genesis("late", [gb.Market("ONE"), gb.Market("TWO")]), checkpoint_every=24
)
FILLER = [gb.MarketOrder("TWO", "buy", quantity=1)] * GENESIS.checkpoint_every
NEW, FINER = gb.Market("NEW"), gb.Market("ONE", tick_size="0.5")
MEMBER = 4


class LateCluster(Cluster):
    """A cluster of four witnesses and one other peer, before activation. No witness knows upgrade
    seals until ``make_ready``.

    Peer 0 has sold 5 lots to peer 1, and that trade is pruned.
    """

    def __init__(
        self, genesis: gb.Genesis = GENESIS, *, checks_seals: bool = True, **options: Any
    ) -> None:
        self.lost_kinds: set[str] = set()
        self.ready: set[int] = set()
        self.sent: Counter[tuple[int, str]] = Counter()
        super().__init__(genesis, peers=5, witnesses=4, **options)
        if checks_seals:
            self.on_step(SealsAgree())
        self.run_for(1)
        self.sold = 0
        self.trade(5)
        self.pass_checkpoints(3)
        assert not self.active

    def _start(self, peer: SimulatedPeer, contacts: list[int], **options: Any) -> None:
        super()._start(peer, contacts, **options)
        delay_activation(peer, until=lambda: peer.index in self.ready)

    def _transmit(self, peer: SimulatedPeer, send: Send) -> None:
        kind = SentMessage(0, 0, 0, (), send.data).kind
        self.sent[peer.index, kind] += 1
        if kind not in self.lost_kinds:
            super()._transmit(peer, send)

    @property
    def active(self) -> list[int]:
        return [peer.index for peer in self.correct_peers if peer.replica.is_upgraded]

    def trade(self, lots: int = 1) -> None:
        self.peers[0].place(limit("sell", 10, lots))
        self.peers[1].place(limit("buy", 10, lots))
        self.sold += lots

    def pass_checkpoints(self, count: int) -> None:
        for _ in range(count):
            self.peers[0].place(FILLER)
        self.run_for(0.5)

    def make_ready(self, witnesses: Iterable[int]) -> None:
        self.ready.update(witnesses)

    def lose_totals(self, indexes: Iterable[int]) -> None:
        """Restart peers on stores like those of the first release, which kept no trade totals."""
        for index in indexes:
            self.leave(index)
            store = self.peers[index].store
            store.checkpoint = replace(store.checkpoint, beside=b"")
            self.restart(index)
            assert not self.peers[index].replica.pruned_history.is_certified
        self.run_for(2)

    def run_until(self, condition: Callable[[], object], within_s: float = 10) -> None:
        until_s = self.now + within_s
        while not condition():
            assert self.now < until_s, f"not within {within_s} s"
            self.run_for(0.05)

    def run_until_active(self, within_s: float = 10) -> None:
        self.run_until(lambda: len(self.active) == len(self.correct_peers), within_s)

    def check_settlement(self) -> None:
        """Trade, pass several post-upgrade checkpoints, and check every ledger and position."""
        self.run_until(lambda: all(peer.can_submit for peer in self.correct_peers))
        self.trade(2)
        self.pass_checkpoints(3)
        replicas = [peer.replica for peer in self.correct_peers]
        self.run_until(lambda: all(replica.checkpoints[0].extension for replica in replicas), 90)
        self.run_until_converged()
        check_all(self)
        seller, buyer = self.peers[0].peer_id, self.peers[1].peer_id
        for peer in self.correct_peers:
            assert peer.position("ONE", seller).sold == self.sold
            assert peer.position("ONE", buyer).bought == self.sold
            page = peer.ledger("ONE")
            assert (page.first, page[-1].quantity) == (1, 2)
            assert sum(trade.quantity for trade in page) == self.sold - 5
            assert not [event for event in peer.events if "broke a rule" in str(event)]


def falsify_positions(peer: SimulatedPeer) -> None:
    """Swap the buyer and the seller of the pruned trade, so that the totals still balance."""
    history, number = peer.replica.pruned_history, peer.replica.checkpoints[-1].number
    totals = history.totals_at(number)
    swapped = dict(zip(totals.markets[0], reversed(totals.markets[0].values()), strict=True))
    history.adopt(number, replace(totals, markets=(swapped, *totals.markets[1:])))
    peer.running.finality.pruning.save_oldest()


def seconds_for_trades(cluster: LateCluster, count: int) -> float:
    began_s = cluster.now
    for _ in range(count):
        cluster.trade()
    return cluster.now - began_s


# ---------------------------------------------------------------- the upgrade seal


def test_new_network_activates_upgrade_with_its_first_seal() -> None:
    cluster = Cluster(GENESIS, peers=4, witnesses=4)
    cluster.run_for(2)
    assert cluster.peers[0].finality.seal == 0, "an idle network needs no seal"
    cluster.peers[0].place([limit("buy"), limit("sell")])
    cluster.peers[0].place(limit("buy"))
    kinds = [type(final.seal) is UpgradeSeal for final in cluster.peers[0].final_seals]
    assert kinds == [True, False]


@pytest.mark.parametrize("adversary", repeated(range(4), in_ci=2))
def test_plain_first_seal_is_refused(adversary: int) -> None:
    """It would end at a checkpoint, and the ledger would begin after its trade."""
    cluster = Cluster(GENESIS, peers=5, witnesses=4)
    cluster.peers[adversary].running.finality.activation.upgraded = lambda seal, _: seal
    cluster.run_for(1)
    cluster.peers[MEMBER].place([limit("buy"), limit("sell"), *FILLER])
    cluster.run_for(1)
    assert len(cluster.peers[MEMBER].ledger("ONE", 0)) == 1


@pytest.mark.long
def test_first_seal_is_the_upgrade_seal_after_many_failed_views() -> None:
    cluster = Cluster(GENESIS, peers=4, witnesses=4)
    cluster.run_for(1)
    engines = [peer.running.finality.consensus for peer in cluster.peers]
    for engine in engines:
        engine.might_propose = lambda _: False
    cluster.submit(0, [limit("buy"), limit("sell"), *FILLER])
    cluster.run_for(10)
    assert engines[0].voting.view > 4
    for engine in engines:
        del engine.might_propose
    cluster.run_for(10)
    assert len(cluster.peers[0].ledger("ONE", 0)) == 1


@pytest.mark.long
def test_activation_needs_a_quorum_of_ready_witnesses() -> None:
    cluster = LateCluster()
    cluster.make_ready([0, 1])
    cluster.trade()
    assert not cluster.active
    cluster.make_ready([2])
    cluster.run_until_active(15)  # which includes the pause after a failed proposal
    cluster.check_settlement()


@pytest.mark.long
def test_leader_pauses_five_seconds_after_proposing_the_upgrade_seal() -> None:
    cluster = LateCluster()
    cluster.lost_kinds = {"Votes"}
    cluster.make_ready(range(4))
    key = cluster.peers[0].running.finality.consensus.voting.leader(0)
    (leader,) = [peer.running for peer in cluster.peers if peer.peer_id == key]
    cluster.run_until(lambda: leader.finality.consensus.voting.signed)
    proposed_s = cluster.now
    cluster.run_until(lambda: leader.finality.activation.is_due)
    assert cluster.now - proposed_s == pytest.approx(5, abs=0.5)


def test_pause_between_upgrade_proposals_doubles_up_to_a_minute() -> None:
    cluster = LateCluster()
    cluster.make_ready([0])
    activation = cluster.peers[0].running.finality.activation
    for pause_s in (5, 10, 20, 40, 60, 60):
        activation.note_vote(is_proposal=True)
        activation._outbox.now_us += pause_s * 1_000_000 - 1
        assert not activation.is_due
        activation._outbox.now_us += 1
        assert activation.is_due


# ---------------------------------------------------------------- dropped approvals


@pytest.mark.long
def test_approvals_of_an_offline_witness_survive_state_sync() -> None:
    cluster = LateCluster()
    with approving_at_level_0():
        cluster.approve(3, gb.ListMarket(NEW))
    cluster.trade()
    cluster.leave(3)
    cluster.pass_checkpoints(4)
    assert not cluster.peers[0].listings
    cluster.restart(3)
    key = cluster.peers[3].peer_id
    cluster.run_until(lambda: list(cluster.peers[0].listings) == [(NEW, (key,), 2)])


@pytest.mark.long
def test_approval_dropped_before_the_upgrade_is_resubmitted_once() -> None:
    cluster = LateCluster()
    witness = cluster.peers[3]
    with approving_at_level_0():
        cluster.approve(3, gb.ListMarket(FINER))
    cluster.trade()
    cluster.leave(3)
    cluster.pass_checkpoints(1)
    cluster.make_ready(range(3))
    cluster.run_until_active()
    cluster.pass_checkpoints(4)
    cluster.restart(3)
    cluster.run_until(lambda: list(cluster.peers[0].listings) == [(FINER, (witness.peer_id,), 2)])
    cluster.pass_checkpoints(1)
    cluster.leave(3)
    cluster.restart(3)
    cluster.pass_checkpoints(2)
    assert witness.replica.head(witness.peer_id).length == 2


@pytest.mark.long
def test_dropped_approval_survives_checkpoints_and_restarts_before_activation() -> None:
    cluster = LateCluster()
    with approving_at_level_0():
        cluster.approve(3, gb.ListMarket(NEW))
    for _ in range(3):
        cluster.leave(3)
        cluster.restart(3)
        cluster.run_for(2)
        cluster.pass_checkpoints(4)
    cluster.make_ready(range(4))
    cluster.run_until_active()
    key = cluster.peers[3].peer_id
    cluster.run_until(lambda: list(cluster.peers[0].listings) == [(NEW, (key,), 2)])


@pytest.mark.long
def test_approval_that_level_0_would_lose_is_refused_until_activation() -> None:
    cluster = LateCluster()
    for change in (gb.ListMarket(NEW), gb.Demote(cluster.peers[1].peer_id)):
        with pytest.raises(gb.UsageError, match="not yet agreed on the positions"):
            cluster.approve(0, change)
    with pytest.raises(gb.UsageError, match="not yet agreed on the positions"):
        cluster.withdraw_approvals(0, "ONE")
    cluster.make_ready(range(4))
    cluster.run_until_active()
    cluster.approve(0, gb.ListMarket(NEW))


# ---------------------------------------------------------------- Byzantine witnesses


@pytest.mark.long
def test_failing_upgrade_seals_delay_only_a_few_other_seals() -> None:
    """Two witnesses reject every upgrade seal."""
    cluster = LateCluster()
    usual_s = seconds_for_trades(cluster, 10)
    cluster.make_ready([0, 1])
    assert seconds_for_trades(cluster, 30) < 3 * usual_s + 8, "simulated seconds"
    assert not cluster.active
    cluster.make_ready([2])
    cluster.run_until_active(30)


@pytest.mark.long
@pytest.mark.parametrize("adversary", repeated(range(4), in_ci=2))
def test_upgrade_completes_despite_a_proposal_with_a_false_digest(
    adversary: int,
) -> None:
    cluster = LateCluster()
    cluster.peers[adversary].running.finality.activation._totals_digest = lambda: (0, bytes(32))
    cluster.make_ready(range(4))
    cluster.run_until_active(5)
    cluster.check_settlement()


@pytest.mark.long
def test_byzantine_witness_cannot_reset_positions_with_upgrade_seal() -> None:
    """The attacker's trade totals count only from the latest checkpoint. They are well-formed, but
    would erase all earlier positions.
    """
    cluster = LateCluster()
    adversary = cluster.peers[0]
    genesis, latest = adversary.genesis, adversary.replica.checkpoints[-1]
    empty_totals = TradeTotals.beginning(genesis, latest.number, latest.state(genesis).time_ms)
    digest = digest_of(genesis, latest.number, empty_totals.encode())
    adversary.running.finality.activation._totals_digest = lambda: (latest.number, digest)
    adversary.running.finality.activation.accepts = lambda seal, _: seal.totals_digest == digest
    cluster.make_ready([0, 1, 2])
    for _ in range(4):  # each witness leads
        cluster.trade()
    assert not cluster.active
    cluster.make_ready([3])
    cluster.run_until_active(30)
    assert cluster.peers[3].position("ONE", adversary.peer_id).sold == cluster.sold


@pytest.mark.long
@pytest.mark.parametrize("lie", ["reset", "false digest"])
def test_liar_and_one_witness_without_totals_cannot_change_positions(lie: str) -> None:
    """They are f + 1. The liar also keeps the others from activating for two minutes."""
    cluster = LateCluster()
    cluster.lose_totals([1, 2])
    liar = cluster.peers[2].running.finality.activation
    if lie == "false digest":
        liar._totals_digest = lambda: (0, bytes(32))
    liar.accepts = lambda seal, _: (seal.totals_since, seal.totals_digest) == liar._totals_digest()
    cluster.make_ready([0, 1, 2])
    cluster.run_for(120)
    assert not cluster.active
    cluster.make_ready([3])
    cluster.run_until_active(130)
    cluster.check_settlement()


@pytest.mark.long
def test_witnesses_without_totals_do_not_believe_one_witness() -> None:
    cluster = LateCluster()
    cluster.lose_totals([1, 2])
    falsify_positions(cluster.peers[3])
    cluster.make_ready([1, 2, 3])
    for _ in range(4):  # each witness leads
        cluster.trade()
    assert not cluster.active


# ---------------------------------------------------------------- missing and wrong positions


@pytest.mark.long
@pytest.mark.parametrize(
    "lacking", repeated([[*pair] for pair in combinations(range(4), 2)], in_ci=1)
)
def test_two_of_four_witnesses_suffice_to_keep_the_positions(lacking: list[int]) -> None:
    cluster = LateCluster()
    cluster.lose_totals([*lacking, MEMBER])
    cluster.make_ready(range(4))
    cluster.run_until_active()
    cluster.check_settlement()


@pytest.mark.long
@pytest.mark.parametrize("lacking", repeated([[0, 1, 2], [1, 2, 3], [0, 1, 2, 3, 4]], in_ci=1))
def test_positions_restart_at_all_peers_if_a_quorum_lacks_them(lacking: list[int]) -> None:
    cluster = LateCluster()
    cluster.trade(3)
    cluster.lose_totals(lacking)
    cluster.make_ready(range(4))
    cluster.run_until_active()
    cluster.trade(1)
    cluster.run_for(1)
    (since,) = {peer.position_since("ONE") for peer in cluster.peers}
    assert since > time_at(cluster.genesis.start_ms)
    assert {peer.position("ONE", cluster.peers[0].peer_id).sold for peer in cluster.peers} == {4}


@pytest.mark.long
def test_witness_downloads_the_totals_before_it_votes_for_them() -> None:
    """Otherwise a seal could be decided that too few witnesses can commit."""
    cluster = LateCluster()
    cluster.lose_totals([2, 3])
    cluster.lost_kinds = {"SumsPart"}
    cluster.make_ready(range(4))
    for _ in range(4):
        cluster.trade()
    assert cluster.sent[2, "GetSums"] and not cluster.active
    cluster.lost_kinds.clear()
    cluster.run_until_active(30)
    cluster.check_settlement()


def test_reset_of_the_totals_is_stored_before_its_seal_is_committed() -> None:
    cluster = LateCluster()
    peer = cluster.peers[MEMBER]
    genesis, sealed, latest = peer.genesis, peer.replica.sealed, peer.replica.checkpoints[-1]
    empty_totals = TradeTotals.beginning(genesis, latest.number, latest.state(genesis).time_ms)
    digest = digest_of(genesis, latest.number, empty_totals.encode())
    plain = Seal.make(genesis.network_id, sealed.number + 1, sealed.id, sealed.time_ms, ())
    reset = UpgradeSeal.of(plain, genesis.network_id, latest.number, digest, LEVEL)
    assert peer.running.finality.totals_download.obtain(reset)
    cluster.leave(MEMBER)
    cluster.restart(MEMBER)
    assert peer.position("ONE", cluster.peers[0].peer_id).sold == 0


def cluster_with_restarted_totals(indexes: Iterable[int]) -> LateCluster:
    """Return a cluster in which these peers count their totals from a later, pruned checkpoint."""
    cluster = LateCluster()
    for index in indexes:
        replica = cluster.peers[index].replica
        number = replica.checkpoints[0].number
        replica.adopt_totals(number, TradeTotals.beginning(replica.genesis, number, 0))
    cluster.pass_checkpoints(3)
    return cluster


@pytest.mark.long
def test_totals_that_reach_back_further_win() -> None:
    cluster = cluster_with_restarted_totals([2, 3])
    cluster.make_ready(range(4))
    cluster.run_until_active(30)
    cluster.check_settlement()


@pytest.mark.long
@pytest.mark.parametrize("is_download_running", [False, True])
def test_witness_keeps_the_totals_of_a_seal_that_it_voted_for(is_download_running: bool) -> None:
    cluster = cluster_with_restarted_totals([3])
    cluster.lost_kinds = {"Votes"}
    cluster.make_ready([3])
    cluster.run_for(1)
    witness, network_id = cluster.peers[3], cluster.genesis.network_id
    engine, sealed = witness.running.finality.consensus, witness.replica.sealed
    plain = Seal.make(network_id, sealed.number + 1, sealed.id, sealed.time_ms, ())
    longer, own = (
        UpgradeSeal.of(plain, network_id, *peer.running.finality.activation._totals_digest(), LEVEL)
        for peer in (cluster.peers[0], witness)
    )
    engine.voting.count(
        Vote(plain.number, 0, ACCEPT, longer.id, peer.peer_id).signed_by(peer.keypair, network_id)
        for peer in cluster.peers[:2]
    )
    if is_download_running:
        assert not engine.might_propose(longer)
    engine.voting.seals[own.id] = own
    engine.voting.signed[plain.number, 0, ACCEPT] = own.id
    engine._sign(Vote(plain.number, 0, ACCEPT, own.id, witness.peer_id))
    assert not engine.might_propose(longer)
    cluster.run_for(3)
    assert witness.running.finality.activation._totals_digest() == (
        own.totals_since,
        own.totals_digest,
    )


@pytest.mark.long
def test_continuation_keeps_the_positions_that_only_one_store_has() -> None:
    cluster = LateCluster(checks_seals=False)  # two networks share a checkpoint number
    cluster.lose_totals([1, 2, 3, MEMBER])
    for index in range(5):
        cluster.leave(index)
    genesis = cluster.continue_network(0, words=[cluster.last_word(1)])
    cluster.make_ready(range(4))
    cluster.lost_kinds = {"SumsPart"}
    for index in range(5):
        cluster.restart(index, network=genesis if index else None)
    cluster.run_for(3)
    for _ in range(4):
        cluster.submit(0, FILLER)
        cluster.run_for(2)
    assert cluster.peers[1].genesis == genesis and cluster.peers[1].replica.has_begun
    cluster.lost_kinds.clear()
    cluster.run_until_active()
    assert {peer.position("ONE", cluster.peers[0].peer_id).sold for peer in cluster.peers} == {5}


@pytest.mark.long
def test_request_for_totals_from_before_their_restart_is_ignored() -> None:
    cluster = LateCluster()
    cluster.trade()
    cluster.pass_checkpoints(1)
    cluster.lose_totals(range(4))
    cluster.make_ready(range(4))
    cluster.run_until_active()
    oldest = cluster.peers[0].replica.checkpoints[0].number
    assert not cluster.peers[0].replica.pruned_history.totals_at(oldest).is_encodable
    (link,) = [link for link, other in cluster.links_of(MEMBER) if other == 0]
    cluster.send_raw(MEMBER, link, encode_message(GetSums(oldest, bytes(32), 0)))
    cluster.trade()
    assert not cluster.sent[0, "SumsPart"]


@pytest.mark.long
def test_catching_up_waits_five_seconds_for_missing_positions() -> None:
    cluster = LateCluster()
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(3)
    assert not newcomer.caught_up
    cluster.run_for(4)
    assert newcomer.caught_up
    for read in (newcomer.position, newcomer.position_since):
        with pytest.raises(gb.PositionUnknown, match="wait_until_caught_up"):
            read("ONE")


@pytest.mark.long
@pytest.mark.parametrize("index", repeated([3, MEMBER], in_ci=1))
def test_upgrade_seal_corrects_a_peers_wrong_positions(index: int) -> None:
    cluster = LateCluster()
    falsify_positions(cluster.peers[index])
    cluster.make_ready(range(4))
    cluster.run_until_active()
    healed = [event for event in cluster.peers[index].events if isinstance(event, gb.Divergence)]
    assert [event.status for event in healed] == ["healed"]
    cluster.crash(index)
    cluster.restart(index)
    cluster.check_settlement()


@pytest.mark.long
def test_peer_joining_right_after_the_upgrade_downloads_positions() -> None:
    cluster = LateCluster()
    cluster.make_ready(range(3))
    cluster.run_until_active()
    cluster.lost_kinds = {"SumsPart"}
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(2)
    assert cluster.sent[newcomer.index, "GetSums"] and not newcomer.replica.is_upgraded
    with pytest.raises(gb.PositionUnknown):
        newcomer.position("ONE")
    cluster.lost_kinds.clear()
    cluster.run_until_active()
    cluster.check_settlement()


@pytest.mark.long
def test_peer_installs_a_checkpoint_if_downloading_positions_fails() -> None:
    cluster = LateCluster()
    cluster.lost_kinds = {"SumsPart"}
    cluster.join()
    cluster.run_for(1)
    cluster.make_ready(range(3))
    cluster.run_for(2)
    assert cluster.active == [0, 1, 2, 3, MEMBER]
    cluster.check_settlement()


@pytest.mark.long
def test_repeated_chunk_cannot_stall_the_download_of_positions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(totals_download, "PART_BYTES", 200)
    cluster = LateCluster()
    cluster.make_ready(range(3))
    cluster.run_until_active()
    cluster.lost_kinds = {"SumsPart"}
    newcomer, requests = cluster.peers[cluster.join()], list[SentMessage]()
    cluster.on_message(lambda message: message.kind == "GetSums" and requests.append(message))
    cluster.run_until(lambda: requests)
    adversary, request = requests[0].receiver, decode_message(requests[0].data, max_size=1_000)
    assert isinstance(request, GetSums)
    cluster.run_for(0.2)
    cluster.lost_kinds.clear()
    cluster.peers[adversary].running.finality.totals_download._encode = lambda *_: (
        b"",
        b"",
    )  # serves nothing
    (link,) = [link for link, other in cluster.links_of(adversary) if other == newcomer.index]
    for _ in range(12):
        cluster.send_raw(adversary, link, encode_message(SumsPart(request.digest, 0, 2, b"x")))
        cluster.run_for(1)
    assert newcomer.replica.is_upgraded


# ---------------------------------------------------------------- restarts


@pytest.mark.long
@pytest.mark.parametrize("steps", repeated(range(0, 130, 20), in_ci=1))
def test_power_loss_around_the_upgrade_seal_loses_nothing(steps: int) -> None:
    """All witnesses crash ``steps`` simulator events after the upgrade seal is first proposed.
    Witness 3 has wrong trade totals.
    """
    cluster = LateCluster(seed=steps)
    falsify_positions(cluster.peers[3])
    cluster.make_ready(range(3))
    voters = [peer.running.finality.consensus.voting for peer in cluster.peers[:3]]
    while not any(type(seal) is UpgradeSeal for voter in voters for seal in voter.seals.values()):
        cluster.step()
    for _ in range(steps):
        cluster.step()
    for index in range(4):
        cluster.crash(index)
    for index in range(4):
        cluster.restart(index)
    cluster.run_until_active(20)
    cluster.check_settlement()


# ---------------------------------------------------------------- scale


@pytest.mark.long
@pytest.mark.release
def test_upgrade_succeeds_with_ten_thousand_positions() -> None:
    """The positions take 1.3 MB, ten times the largest seal. Authors 2n and 2n + 1 trade n + 1 lots
    in each market."""
    symbols = [f"M{number:02}" for number in range(100)]
    markets = [*map(gb.Market, symbols), *GENESIS.markets]
    genesis = gb.Genesis(GENESIS.name, markets)
    cluster = LateCluster(with_witness_terms(genesis, checkpoint_every=GENESIS.checkpoint_every))
    authors = [TestAuthor(number, cluster.genesis) for number in range(100)]
    indexes = [cluster.genesis.market_index(symbol) for symbol in symbols]
    link = next(link for link, other in cluster.links_of(MEMBER) if other == 0)
    for number, author in enumerate(authors):
        orders = [(buy, sell)[number % 2](7, number // 2 + 1, index) for index in indexes]
        entry = author.write(*orders, hlc=at(round(cluster.now * 1_000), number))
        cluster.send_raw(MEMBER, link, encode_message(News((encode_run([entry]),))))
    cluster.run_until(lambda: cluster.peers[0].statistics().final_trades == 1 + 5_000)
    cluster.pass_checkpoints(2)

    downloader = cluster.peers[cluster.join()]
    cluster.run_for(2)
    assert not downloader.replica.pruned_history.is_certified
    cluster.make_ready(range(3))
    cluster.run_until_active()
    assert cluster.sent[downloader.index, "GetSums"] >= 10_000 * 128 // totals_download.PART_BYTES
    cluster.check_settlement()
    newcomer = cluster.peers[cluster.join()]
    cluster.run_until_converged()
    for peer in (downloader, newcomer):
        for number, author in enumerate(authors):
            positions = [peer.position(symbol, author.author) for symbol in symbols]
            lots = {(position.bought, position.sold)[number % 2] for position in positions}
            assert lots == {number // 2 + 1}
