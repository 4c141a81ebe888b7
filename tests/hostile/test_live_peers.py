"""A live peer among strangers: one that breaks a rule is cut off, with a logged reason.

In every test two honest peers are linked over TLS, and the one that strangers speak to submits all
the while. At the end every submit was answered, the link has stood, both hold the same books, and
nothing was raised: neither into the peers' nursery nor into a log.
"""

from __future__ import annotations

import itertools
import logging
import re
import ssl
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

import pytest
import trio
from hostile import strangers
from hostile.strangers import BROKEN, Target, hung_up, intruding, knocking, relaying
from support.trio_peers import keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.errors import BadSignature, ConnectionLost
from gossipbook.transport import admission, tls
from gossipbook.transport.certificate import dialler_context
from gossipbook.transport.handshake import NOT_A_MEMBER, WRONG_NETWORK, encode_refusal

pytestmark = [
    real_time,
    pytest.mark.skipif(sys.platform != "linux", reason="strangers come from all of 127.0.0.0/8"),
]

OPEN = gb.Genesis("open", [gb.Market("ONE")])
ELSEWHERE = gb.Genesis("elsewhere", [gb.Market("ONE")])
CLOSED = gb.Genesis(
    "closed", [gb.Market("ONE")], members=[keypair(1).peer_id, keypair(2).peer_id], witnesses=[]
)
MALLORY, NEWCOMER = keypair(9), keypair(3)
NAME = MALLORY.peer_id.hex()[:8]

PATIENCE_S = 20
SHORT_S = 0.3
"""The length of a deadline that a test waits for."""


@dataclass
class Attacked:
    """The peer that strangers speak to, its honest friend, and what the logs say."""

    peer: gb.Peer
    friend: gb.Peer
    log: pytest.LogCaptureFixture
    submits: int = 0

    @property
    def target(self) -> Target:
        assert self.peer.address is not None
        return Target(self.peer.address, self.peer.genesis, MALLORY)

    async def logged(self, pattern: str) -> None:
        """Wait for a line in the logs; a line says who and why."""
        await until(
            lambda: any(re.search(pattern, line) for line in self.log.messages),
            f"a line like {pattern!r} in {self.log.messages}",
            within_s=PATIENCE_S,
        )

    async def keep_submitting(self) -> None:
        for side in itertools.cycle(("buy", "sell")):
            await self.peer.submit(gb.LimitOrder("ONE", side, price=100, quantity=1))
            self.submits += 1
            await trio.sleep(0.01)

    async def submits_go_on(self) -> None:
        """A few more submits are answered."""
        wanted = self.submits + 3
        await until(lambda: self.submits >= wanted, "submits", within_s=PATIENCE_S)

    async def greets(self, key: gb.Keypair, source: str) -> None:
        """An honest handshake from there gets through."""
        with trio.fail_after(PATIENCE_S):
            while key.peer_id not in self.peer.peers():
                with suppress(*BROKEN, ConnectionLost):
                    async with intruding(self.target.under(key), source=source):
                        await trio.sleep(0.2)
                        return


Attack = Callable[..., AbstractAsyncContextManager[Attacked]]


@pytest.fixture
def attacked(caplog: pytest.LogCaptureFixture) -> Attack:
    """Opens the two peers; everything is looked at when the block is left."""
    caplog.set_level(logging.INFO, "gossipbook")
    caplog.set_level(logging.DEBUG, "gossipbook.transport")  # at INFO a flood is summed up

    @asynccontextmanager
    async def open_both(genesis: gb.Genesis = OPEN) -> AsyncIterator[Attacked]:
        async with _peer(genesis, 1) as peer, _peer(genesis, 2, peer.address) as friend:
            one = Attacked(peer, friend, caplog)
            await until(lambda: bool(peer.peers() and friend.peers()), "the two are linked")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(one.keep_submitting)
                yield one
                await one.submits_go_on()
                nursery.cancel_scope.cancel()
            with trio.fail_after(PATIENCE_S):
                await gb.wait_until_equal([peer, friend])
            for honest in (peer, friend):
                parted = f"{honest.peer_id.hex()[:8]} is no longer linked"
                assert not any(parted in line for line in caplog.messages)
        raised = [one for one in caplog.records if one.exc_info or one.levelno > logging.INFO]
        assert raised == []

    return open_both


def _peer(genesis: gb.Genesis, number: int, *bootstrap: Any) -> Any:
    transport = gb.TlsTransport("127.0.0.1:0")
    return gb.open_peer(
        genesis, keypair(number), transport=transport, bootstrap=bootstrap, alone=True, seed=number
    )


# ==================================================================== before the proof


@pytest.mark.parametrize(
    ("genesis", "told", "reason"),
    [
        (CLOSED, NOT_A_MEMBER, "is not a member of 'closed'"),
        (ELSEWHERE, WRONG_NETWORK, f"in network {ELSEWHERE.network_id.hex()[:16]}"),
    ],
)
async def test_an_outsider_gets_no_signature_and_is_told_why(
    attacked: Attack, genesis: gb.Genesis, told: int, reason: str
) -> None:
    async with attacked(CLOSED) as one:
        async with knocking(Target(one.target.address, genesis, MALLORY)) as stranger:
            await stranger.say(stranger.hello)
            assert await stranger.hear() == encode_refusal(told, CLOSED.network_id)
            assert await hung_up(stranger.stream) == b""
        await one.logged(f"127.0.0.1: .*{reason}")


async def test_neither_side_believes_a_relayed_handshake(attacked: Attack) -> None:
    async with attacked() as one, relaying(one.target) as address:
        async with gb.TlsTransport().open(OPEN, NEWCOMER) as endpoint:
            with trio.fail_after(PATIENCE_S), pytest.raises(BadSignature, match="in between"):
                await endpoint.dial(address.encode(), one.peer.peer_id)
        async with intruding(Target(address, OPEN, NEWCOMER)) as careless:  # it checks no proof
            assert await hung_up(careless.stream) == b""
        await one.logged(f"127.0.0.1: it does not prove that it is {NEWCOMER.peer_id.hex()[:8]}")


async def test_the_frames_of_an_earlier_handshake_prove_nothing(attacked: Attack) -> None:
    """The certificate is the same, and so is the dialler's nonce: the listener's is not."""
    async with attacked() as one:
        async with knocking(one.target.under(NEWCOMER)) as honest:
            await honest.say_hello()
            hello, proof = honest.hello, honest.proof()
            await honest.say(proof)
            await until(lambda: NEWCOMER.peer_id in one.peer.peers(), "it was good once")
        async with knocking(one.target) as stranger:
            stranger.hello = hello
            await stranger.say_hello()
            await stranger.say(proof)
            assert await hung_up(stranger.stream) == b""
        await one.logged("127.0.0.1: it does not prove that it is")


async def test_a_dialler_without_tls_1_3_is_refused(attacked: Attack) -> None:
    context = dialler_context()
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
    async with attacked() as one:
        with pytest.raises(trio.BrokenResourceError):
            async with knocking(one.target, context=context):
                pass
        await one.logged("127.0.0.1: it hung up, or spoke no TLS 1.3")


@pytest.mark.parametrize("comes_late", [False, True], ids=["for the hello", "for the proof"])
async def test_a_long_frame_before_the_proof_is_refused(attacked: Attack, comes_late: bool) -> None:
    async with attacked() as one, knocking(one.target) as stranger:
        if comes_late:
            await stranger.say_hello()
        await stranger.stream.send_all((1_025).to_bytes(4, "big"))
        assert await hung_up(stranger.stream) == b"", "it is told nothing"
        await one.logged("127.0.0.1: a frame of 1,025 bytes where 1,024 are allowed")


@pytest.mark.long
@pytest.mark.parametrize("stage", ["silence", "one byte at a time", "a hello"])
async def test_a_dialler_that_does_not_go_on_to_the_proof_is_turned_away(
    attacked: Attack, stage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "HANDSHAKE_S", SHORT_S)
    async with attacked() as one:
        with trio.fail_after(PATIENCE_S):
            if stage == "a hello":
                async with knocking(one.target) as stranger:
                    await stranger.say_hello()
                    await hung_up(stranger.stream)
            else:
                async with await one.target.reach() as stream:
                    if stage == "one byte at a time":
                        await _drip(stream, b"\x16\x03\x01\x02\x00" + bytes(512))
                    await hung_up(stream)
        await one.logged("127.0.0.1: it did not prove who it is within")


async def _drip(stream: trio.abc.SendStream, data: bytes) -> None:
    """Send one byte after the other, until the other end has had enough."""
    with suppress(*BROKEN):
        for byte in itertools.cycle(data):
            await stream.send_all(bytes([byte]))
            await trio.sleep(0.02)


async def test_hundreds_of_idle_connections_keep_no_newcomer_out(attacked: Attack) -> None:
    """Neither from another address nor, within seconds, from the one where they are."""
    async with attacked() as one, AsyncExitStack() as idle:
        for number in range(300):
            source = f"127.0.0.{1 + number % 10}"
            await idle.enter_async_context(await one.target.reach(source))
        await one.logged("127.0.0.*: there were too many unauthenticated connections")
        await one.submits_go_on()
        await one.greets(NEWCOMER, "127.9.9.9")
        await one.greets(MALLORY, "127.0.0.1")
        assert len(one.peer._driver.endpoint.admission) <= admission.MAX_UNAUTHENTICATED  # type: ignore[union-attr]


# ==================================================================== after the proof


async def test_a_frame_too_long_ends_the_link_and_keeps_its_sender_away(attacked: Attack) -> None:
    async with attacked() as one:
        for reason in (
            f"{NAME} is no longer linked: {NAME} broke a rule: a frame of 262,145 bytes",
            f"no link to {NAME}: it broke a rule a short while ago",
        ):
            async with intruding(one.target) as mallory:
                with suppress(*BROKEN):
                    await mallory.stream.send_all((262_145).to_bytes(4, "big"))
                await hung_up(mallory.stream)
            await one.logged(reason)


async def test_a_frame_that_trickles_in_ends_the_link(
    attacked: Attack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "FRAME_PATIENCE_S", SHORT_S)
    async with attacked() as one, intruding(one.target) as mallory:
        with trio.fail_after(PATIENCE_S):
            await mallory.stream.send_all((200_000).to_bytes(4, "big"))
            await _drip(mallory.stream, bytes(100))
        await one.logged(f"{NAME} broke a rule: a frame that came more slowly than 2,048")


@pytest.mark.parametrize("frame", [b"\xff", bytes(262_145)], ids=["no message", "too long"])
async def test_broken_rules_cost_their_source_connections(attacked: Attack, frame: bytes) -> None:
    async with attacked() as one:
        for _ in range(20):  # as many would be no trouble for an honest source
            with suppress(*BROKEN, ConnectionLost):
                async with intruding(one.target.under(gb.Keypair.generate())) as stranger:
                    await stranger.say(frame)
                    await hung_up(stranger.stream)
        await one.logged("127.0.0.1: it connects too often")


# ==================================================================== floods


@pytest.mark.long
@pytest.mark.parametrize(
    ("flood", "reason"),
    [
        (strangers.connect_and_hang_up, "127.0.0.1: it connects too often"),
        (strangers.forge_as_strangers, "broke a rule: it sent an entry that its author did not"),
        (strangers.forge_as_member, f"no link to {NAME}: it broke a rule a short while ago"),
    ],
)
async def test_a_flood_keeps_neither_submits_nor_newcomers_waiting(
    attacked: Attack, flood: Callable[[Target], Any], reason: str
) -> None:
    async with attacked() as one, trio.open_nursery() as nursery:
        nursery.start_soon(flood, one.target)
        await one.logged(reason)
        await one.submits_go_on()
        await one.greets(NEWCOMER, "127.9.9.9")
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_a_peer_that_writes_as_fast_as_it_can_is_heard_and_delays_no_submit(
    attacked: Attack,
) -> None:
    async with attacked() as one, trio.open_nursery() as nursery:
        nursery.start_soon(strangers.write_entries, one.target)
        await until(lambda: one.peer.replica.head(MALLORY.peer_id).length > 500, "its entries")
        await one.submits_go_on()
        assert not any("broke a rule" in line for line in one.log.messages)
        nursery.cancel_scope.cancel()
