"""A witness that gives up its role stops only once its handover is safe, or warns."""

import signal
from contextlib import asynccontextmanager

import pytest
import trio
from support.endings import ENDINGS, ended_by
from support.repetition import soak_except
from support.trio_peers import PeerTasks, at_address, keypair, until
from support.virtual_time import run_in_virtual_time, virtual_time

import gossipbook as gb
from gossipbook.finality.sync.checkpoints import StateVotes

pytestmark = pytest.mark.long

ANN, BOB, CAT, DAN = KEYS = [keypair(number).peer_id for number in (1, 2, 3, 4)]
DEMOTION = gb.Demote(ANN)

PROMPT_S = 0.5
"""A stop that takes only a few round trips."""
DECIDING_S = 1
"""A stop that also waits for the next seal."""
BOUND_S = 1 + 5
"""The departure of any peer, and the further wait for a handover."""


class Market:
    """Ann's market. Her peer is opened by the test, and the others run in tasks."""

    def __init__(self, nursery, witnesses, link):
        self.network, self.tasks = gb.MemoryNetwork(link=link), PeerTasks(nursery)
        self.genesis = gb.Genesis("club", [gb.Market("TEA")], KEYS, witnesses=KEYS[:witnesses])
        self.store = gb.MemoryStore()

    async def begin(self, number, name):
        known = [*self.tasks.running]
        opening = at_address(self.network, number, name, *known, genesis=self.genesis, alone=True)
        return await self.tasks.begin(name, opening)

    @asynccontextmanager
    async def ann(self):
        options = {"genesis": self.genesis, "store": self.store, "alone": True}
        async with at_address(self.network, 1, "ann", *self.tasks.running, **options) as ann:
            await trio.sleep(3)  # the peers link, and agree on the protocol level
            try:
                yield ann
            finally:
                self._stopped_s = trio.current_time()

    @property
    def stop_s(self):
        return trio.current_time() - self._stopped_s


@asynccontextmanager
async def market_with_bob(*, witnesses=2, link=None):
    async with trio.open_nursery() as nursery:
        market = Market(nursery, witnesses, link)
        try:
            yield market, await market.begin(2, "bob")
        finally:
            nursery.cancel_scope.cancel()


async def decide(change, ann, *others):
    """Return in the step in which ann commits the change, before any checkpoint vote is sent."""
    for witness in *others, ann:
        await witness.approve(change)
    await ann._driver.waits.until(lambda: ANN not in ann.membership.witnesses)


def has_handover(peer):
    latest = peer.running.finality.checkpoints.certificates[
        peer.running.finality.checkpoints.number
    ]
    return ANN not in latest.witnesses


def ignore_checkpoint_votes(peer):
    rules = peer.running._rules
    rules[StateVotes] = rules[StateVotes]._replace(handle=lambda link, votes: None)


def stop_comparing(peer):
    """Act like a peer with many links, which rarely picks a given one for anti-entropy."""
    peer.running._anti_entropy.compare = lambda link: None


def said(caplog):
    """Return the kinds of the messages about a handover."""
    phrases = {"waits": "waits up to 5 s", "unconfirmed": "prune"}
    lines = [line for line in caplog.messages if "handover" in line]
    return [kind for line in lines for kind, phrase in phrases.items() if phrase in line]


@pytest.mark.parametrize("change", [DEMOTION, gb.Remove(ANN)])
@virtual_time
async def test_witness_that_stops_right_after_its_approval_hands_over(change, caplog):
    async with market_with_bob() as (market, bob):
        async with market.ann() as ann:
            await bob.approve(change)
            await ann.approve(change)
        assert has_handover(bob) and market.stop_s < DECIDING_S
    assert said(caplog) == []


@pytest.mark.parametrize("change", [DEMOTION, gb.Remove(ANN)])
@virtual_time
async def test_one_of_four_witnesses_hands_over_without_a_warning(change, caplog):
    async with market_with_bob(witnesses=4) as (market, bob):
        others = await market.begin(3, "cat"), await market.begin(4, "dan")
        async with market.ann() as ann:
            await decide(change, ann, *others)
        assert any(map(has_handover, (bob, *others))) and market.stop_s < PROMPT_S
    assert said(caplog) == []


@pytest.mark.parametrize("change", [DEMOTION, gb.Remove(ANN)])
@virtual_time
async def test_witness_that_stops_later_has_its_confirmation_already(change, caplog):
    async with market_with_bob() as (market, bob):
        async with market.ann() as ann:
            stop_comparing(bob)
            await decide(change, ann, bob)
            await until(lambda: has_handover(bob), "bob has the certificate")
            await market.tasks.close("bob")
        assert market.stop_s < PROMPT_S
    assert said(caplog) == []


@pytest.mark.parametrize("pause_s", [0, 10])
@pytest.mark.parametrize("latency_s", soak_except([0.005, 0.04], 0.04))
@pytest.mark.parametrize(("witnesses", "change"), [(1, gb.Replace(ANN, BOB)), (2, gb.Remove(ANN))])
@virtual_time
async def test_successor_that_closes_the_link_confirms_the_handover(
    witnesses, change, latency_s, pause_s, caplog
):
    link = gb.Link(latency=(latency_s, latency_s))
    async with market_with_bob(witnesses=witnesses, link=link) as (market, bob):
        async with market.ann() as ann:
            for witness in (ann, bob)[:witnesses][::-1]:
                await witness.approve(change)
            await trio.sleep(pause_s)
        assert has_handover(bob) and market.stop_s < DECIDING_S
    assert said(caplog) == []


@pytest.mark.parametrize("ending", ["goodbye", "silence"])
@virtual_time
async def test_other_ends_of_the_link_confirm_nothing(ending, caplog):
    async with market_with_bob() as (market, bob):
        ignore_checkpoint_votes(bob)
        async with market.ann() as ann:
            await decide(gb.Remove(ANN), ann, bob)
            if ending == "goodbye":
                await market.tasks.close("bob")
            else:
                market.network.partition([ann])
            await until(lambda: not ann.peers(), "the link has ended")
        assert market.stop_s < PROMPT_S
    assert said(caplog) == ["unconfirmed"]


@virtual_time
async def test_guest_confirms_the_handover_to_a_key_that_is_offline(caplog):
    async with market_with_bob(witnesses=1) as (market, bob):
        async with market.ann() as ann:
            await ann.approve(gb.Replace(ANN, CAT), force=True)
        assert has_handover(bob) and market.stop_s < DECIDING_S
    assert said(caplog) == []


@pytest.mark.parametrize("ending", ENDINGS[:3])
@virtual_time
async def test_stop_outlasts_an_outage_however_the_block_ends(ending, caplog):
    async def heal_later():
        await trio.sleep(3)
        market.network.heal()

    async with market_with_bob() as (market, bob), trio.open_nursery() as nursery:
        with ended_by(ending) as end:
            async with market.ann() as ann:
                await decide(DEMOTION, ann, bob)
                market.network.partition([ann])
                stop_comparing(bob)
                nursery.start_soon(heal_later)
                await end()
        assert has_handover(bob) and 3 < market.stop_s < BOUND_S
    assert said(caplog) == ["waits"]


@virtual_time
async def test_stop_waits_for_a_vote_that_a_slow_disk_delays(caplog):
    async with market_with_bob() as (market, bob):
        async with market.ann() as ann:
            await decide(DEMOTION, ann, bob)
            market.store.write_s = 1.5
        assert has_handover(bob)
    assert "unconfirmed" not in said(caplog)


@virtual_time
async def test_certificate_is_requested_if_its_announcement_was_lost(caplog):
    async with market_with_bob() as (market, bob):
        async with market.ann() as ann:
            await decide(DEMOTION, ann, bob)
            await ann._driver.waits.until(lambda: has_handover(ann))
            await bob._driver.waits.until(lambda: has_handover(bob))
            market.network.partition([ann])
            await trio.sleep(0.1)
            market.network.heal()
            ann.running.finality.handover._confirmed_number = 0
            stop_comparing(bob)
        assert market.stop_s < PROMPT_S
    assert said(caplog) == []


@virtual_time
async def test_silent_witness_delays_the_stop_by_the_bound_and_a_restart_completes_it(caplog):
    async with market_with_bob() as (market, bob):
        rules = dict(bob.running._rules)
        ignore_checkpoint_votes(bob)
        async with market.ann() as ann:
            await decide(DEMOTION, ann, bob)
        assert market.stop_s == pytest.approx(BOUND_S, abs=PROMPT_S)
        assert not has_handover(bob)
        assert said(caplog) == ["waits", "unconfirmed"]

        bob.running._rules.update(rules)
        async with market.ann():
            pass
        assert has_handover(bob) and market.stop_s < PROMPT_S
    assert said(caplog) == ["waits", "unconfirmed"]


def test_interrupt_of_the_main_task_ends_the_wait_with_the_warning(caplog):
    async def interrupt_later():
        await trio.sleep(2)
        trio.lowlevel.current_trio_token().run_sync_soon(signal.raise_signal, signal.SIGINT)

    async def main():
        async with market_with_bob() as (market, bob), trio.open_nursery() as nursery:
            ignore_checkpoint_votes(bob)
            with pytest.RaisesGroup(KeyboardInterrupt, allow_unwrapped=True):
                async with market.ann() as ann:
                    await decide(DEMOTION, ann, bob)
                    nursery.start_soon(interrupt_later)
            return market.stop_s

    assert run_in_virtual_time(main) == pytest.approx(2, abs=PROMPT_S)
    assert said(caplog) == ["waits", "unconfirmed"]


@virtual_time
async def test_witness_without_links_warns_at_once(caplog):
    async with market_with_bob() as (market, bob):
        async with market.ann() as ann:
            await bob.approve(gb.Remove(ANN))
            await market.tasks.close("bob")
            await until(lambda: not ann.peers(), "bob has gone")
            await ann.approve(gb.Remove(ANN), force=True)
        assert market.stop_s < PROMPT_S
    assert said(caplog) == ["unconfirmed"]


@virtual_time
async def test_witness_that_was_demoted_in_her_absence_is_not_needed(caplog):
    async with market_with_bob(witnesses=4) as (market, bob):
        cat, dan = await market.begin(3, "cat"), await market.begin(4, "dan")
        async with market.ann():
            pass
        for witness in bob, cat, dan:
            await witness.approve(DEMOTION)
        await until(lambda: has_handover(bob), "bob has the certificate")
        async with market.ann() as ann:
            await until(lambda: has_handover(ann), "ann has the certificate")
            market.network.partition([ann])
            ann.running.finality.handover._confirmed_number = 0
        assert market.stop_s < 1 + PROMPT_S
    assert said(caplog) == []


@pytest.mark.parametrize("leaver", range(3))
@virtual_time
async def test_peers_that_close_together_neither_wait_nor_warn(leaver, caplog):
    genesis = gb.Genesis("club", [gb.Market("TEA")])
    async with gb.open_peers(genesis, 3, witnesses=3) as peers:
        await trio.sleep(3)
        for peer in peers:
            await peer.approve(gb.Demote(peers[leaver].peer_id))
        stopped_s = trio.current_time()
    assert trio.current_time() - stopped_s < DECIDING_S
    assert said(caplog) == []


@virtual_time
async def test_former_witness_stops_at_once_and_silently(caplog):
    async with market_with_bob() as (market, bob):
        await market.begin(3, "cat")
        async with market.ann() as ann:
            await decide(DEMOTION, ann, bob)
            await until(lambda: has_handover(bob), "bob has the certificate")
            await market.tasks.close("bob")
        assert market.stop_s < PROMPT_S
        async with market.ann():  # no witness can confirm the handover to this run
            pass
        assert market.stop_s < PROMPT_S
    assert said(caplog) == []


@pytest.mark.parametrize(
    ("witnesses", "change"), [(2, DEMOTION), (2, gb.Demote(BOB)), (4, DEMOTION)]
)
@virtual_time
async def test_proposal_that_lacks_approvals_delays_no_stop(witnesses, change, caplog):
    async with market_with_bob(witnesses=witnesses) as (market, _):
        await market.begin(3, "cat")
        await market.begin(4, "dan")
        async with market.ann() as ann:
            await ann.approve(change)
        assert market.stop_s < PROMPT_S
    assert said(caplog) == []
