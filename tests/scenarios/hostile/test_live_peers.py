"""Attacks on a live peer over TLS: a peer that violates the protocol is disconnected, and the
reason is logged.

In every test, two honest peers are linked, and the one under attack submits orders continuously. At
the end, every ``submit`` call must have returned, the honest link must have stayed up, and the
books must be equal. No exception may have reached the peers' nursery or a log.
"""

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
from scenarios.hostile import attackers
from scenarios.hostile.attackers import (
    BROKEN,
    Target,
    authenticated_connection,
    read_until_closed,
    relaying,
    tls_connection,
)
from support.trio_peers import keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.errors import BadSignature, ConnectionLost
from gossipbook.transport import admission, tls
from gossipbook.transport.certificate import dialler_context
from gossipbook.transport.handshake import NOT_A_MEMBER, WRONG_NETWORK, encode_refusal

pytestmark = [
    real_time,
    pytest.mark.skipif(sys.platform != "linux", reason="attackers connect from all of 127.0.0.0/8"),
]

OPEN = gb.Genesis("open", [gb.Market("ONE")])
ELSEWHERE = gb.Genesis("elsewhere", [gb.Market("ONE")])
CLOSED = gb.Genesis(
    "closed", [gb.Market("ONE")], members=[keypair(1).peer_id, keypair(2).peer_id], witnesses=[]
)
MALLORY, NEWCOMER = keypair(9), keypair(3)
NAME = MALLORY.peer_id.hex()[:8]

TIMEOUT_S = 20
SHORT_S = 0.3
"""A shortened timeout, for tests that wait for the timeout to expire."""


@dataclass
class Attacked:
    """The peer under attack, its honest neighbour, and the captured log."""

    peer: gb.Peer
    neighbour: gb.Peer
    log: pytest.LogCaptureFixture
    submits: int = 0

    @property
    def target(self) -> Target:
        assert self.peer.address is not None
        return Target(self.peer.address, self.peer.genesis, MALLORY)

    async def logged(self, pattern: str) -> None:
        """Wait for a log message that matches ``pattern``."""
        await until(
            lambda: any(re.search(pattern, line) for line in self.log.messages),
            f"a line like {pattern!r} in {self.log.messages}",
            within_s=TIMEOUT_S,
        )

    async def keep_submitting(self) -> None:
        for side in itertools.cycle(("buy", "sell")):
            await self.peer.submit(gb.LimitOrder("ONE", side, price=100, quantity=1))
            self.submits += 1
            await trio.sleep(0.01)

    async def wait_for_submits(self) -> None:
        """Wait until three more ``submit`` calls of the attacked peer have returned."""
        wanted = self.submits + 3
        await until(lambda: self.submits >= wanted, "submits", within_s=TIMEOUT_S)

    async def wait_until_accepts(self, key: gb.Keypair, source: str) -> None:
        """Wait until an honest handshake from ``source`` succeeds."""
        with trio.fail_after(TIMEOUT_S):
            while key.peer_id not in self.peer.peers():
                with suppress(*BROKEN, ConnectionLost):
                    async with authenticated_connection(self.target.under(key), source=source):
                        await trio.sleep(0.2)
                        return


Attack = Callable[..., AbstractAsyncContextManager[Attacked]]


@pytest.fixture
def attacked(caplog: pytest.LogCaptureFixture) -> Attack:
    """A context manager that opens the two peers, and checks their state and the log on exit."""
    caplog.set_level(logging.INFO, "gossipbook")
    caplog.set_level(logging.DEBUG, "gossipbook.transport")  # INFO only summarizes a flood

    @asynccontextmanager
    async def open_both(genesis: gb.Genesis = OPEN) -> AsyncIterator[Attacked]:
        async with _peer(genesis, 1) as peer, _peer(genesis, 2, peer.address) as neighbour:
            victim = Attacked(peer, neighbour, caplog)
            await until(lambda: bool(peer.peers() and neighbour.peers()), "the two are linked")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(victim.keep_submitting)
                yield victim
                await victim.wait_for_submits()
                nursery.cancel_scope.cancel()
            with trio.fail_after(TIMEOUT_S):
                await gb.wait_until_equal([peer, neighbour])
            for honest in (peer, neighbour):
                parted = f"{honest.peer_id.hex()[:8]} is no longer linked"
                assert not any(parted in line for line in caplog.messages)
        raised = [
            record for record in caplog.records if record.exc_info or record.levelno > logging.INFO
        ]
        assert raised == []

    return open_both


def _peer(genesis: gb.Genesis, number: int, *bootstrap: Any) -> Any:
    transport = gb.TlsTransport("127.0.0.1:0")
    return gb.open_peer(
        genesis, keypair(number), transport=transport, bootstrap=bootstrap, alone=True, seed=number
    )


# ==================================================================== before authentication


@pytest.mark.parametrize(
    ("genesis", "code", "reason"),
    [
        (CLOSED, NOT_A_MEMBER, "is not a member of 'closed'"),
        (ELSEWHERE, WRONG_NETWORK, f"in network {ELSEWHERE.network_id.hex()[:16]}"),
    ],
)
async def test_non_member_gets_refusal_with_reason_and_no_handshake_signature(
    attacked: Attack, genesis: gb.Genesis, code: int, reason: str
) -> None:
    async with attacked(CLOSED) as victim:
        async with tls_connection(Target(victim.target.address, genesis, MALLORY)) as attacker:
            await attacker.send(attacker.hello)
            assert await attacker.receive() == encode_refusal(code, CLOSED.network_id)
            assert await read_until_closed(attacker.stream) == b""
        await victim.logged(f"127.0.0.1: .*{reason}")


async def test_both_sides_reject_relayed_handshake(attacked: Attack) -> None:
    async with attacked() as victim, relaying(victim.target) as address:
        async with gb.TlsTransport().open(OPEN, NEWCOMER) as endpoint:
            with trio.fail_after(TIMEOUT_S), pytest.raises(BadSignature, match="man in the middle"):
                await endpoint.dial(address.encode(), victim.peer.peer_id)
        async with authenticated_connection(
            Target(address, OPEN, NEWCOMER)
        ) as careless:  # skips the proof check
            assert await read_until_closed(careless.stream) == b""
        await victim.logged(
            f"127.0.0.1: invalid handshake signature for {NEWCOMER.peer_id.hex()[:8]}"
        )


async def test_replayed_handshake_is_rejected(attacked: Attack) -> None:
    """The certificate and the dialler's nonce are the same, but the listener's nonce is new."""
    async with attacked() as victim:
        async with tls_connection(victim.target.under(NEWCOMER)) as honest:
            await honest.exchange_hellos()
            hello, proof = honest.hello, honest.proof()
            await honest.send(proof)
            await until(
                lambda: NEWCOMER.peer_id in victim.peer.peers(), "the original handshake succeeds"
            )
        async with tls_connection(victim.target) as attacker:
            attacker.hello = hello
            await attacker.exchange_hellos()
            await attacker.send(proof)
            assert await read_until_closed(attacker.stream) == b""
        await victim.logged("127.0.0.1: invalid handshake signature for")


async def test_dialler_without_tls_1_3_is_refused(attacked: Attack) -> None:
    context = dialler_context()
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
    async with attacked() as victim:
        with pytest.raises(trio.BrokenResourceError):
            async with tls_connection(victim.target, context=context):
                pass
        await victim.logged("127.0.0.1: the client disconnected before authenticating")


@pytest.mark.parametrize("comes_late", [False, True], ids=["for the hello", "for the proof"])
async def test_oversized_frame_before_authentication_is_refused(
    attacked: Attack, comes_late: bool
) -> None:
    async with attacked() as victim, tls_connection(victim.target) as attacker:
        if comes_late:
            await attacker.exchange_hellos()
        await attacker.stream.send_all((1_025).to_bytes(4, "big"))
        assert await read_until_closed(attacker.stream) == b"", "no reply is sent"
        await victim.logged("127.0.0.1: a frame of 1,025 bytes where 1,024 are allowed")


@pytest.mark.long
@pytest.mark.parametrize("stage", ["silence", "one byte at a time", "a hello"])
async def test_stalled_handshake_times_out(
    attacked: Attack, stage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "HANDSHAKE_S", SHORT_S)
    async with attacked() as victim:
        with trio.fail_after(TIMEOUT_S):
            if stage == "a hello":
                async with tls_connection(victim.target) as attacker:
                    await attacker.exchange_hellos()
                    await read_until_closed(attacker.stream)
            else:
                async with await victim.target.reach() as stream:
                    if stage == "one byte at a time":
                        await _drip(stream, b"\x16\x03\x01\x02\x00" + bytes(512))
                    await read_until_closed(stream)
        await victim.logged("127.0.0.1: the handshake timed out after")


async def _drip(stream: trio.abc.SendStream, data: bytes) -> None:
    """Send ``data`` repeatedly, one byte at a time, until the remote end disconnects."""
    with suppress(*BROKEN):
        for byte in itertools.cycle(data):
            await stream.send_all(bytes([byte]))
            await trio.sleep(0.02)


@pytest.mark.long
async def test_hundreds_of_idle_connections_do_not_block_new_peers(attacked: Attack) -> None:
    """A new peer can connect from another address. Within seconds, it can also connect from an
    address that the flood uses.
    """
    async with attacked() as victim, AsyncExitStack() as idle:
        for number in range(300):
            source = f"127.0.0.{1 + number % 10}"
            await idle.enter_async_context(await victim.target.reach(source))
        await victim.logged(
            "127.0.0.*: evicted as the oldest of too many unauthenticated connections"
        )
        await victim.wait_for_submits()
        await victim.wait_until_accepts(NEWCOMER, "127.9.9.9")
        await victim.wait_until_accepts(MALLORY, "127.0.0.1")
        assert len(victim.peer._driver.endpoint.admission) <= admission.MAX_UNAUTHENTICATED  # type: ignore[union-attr]


# ==================================================================== after authentication


async def test_oversized_frame_closes_link_and_bans_sender(attacked: Attack) -> None:
    async with attacked() as victim:
        for reason in (
            f"{NAME} is no longer linked: {NAME} broke a rule: a frame of 262,145 bytes",
            f"no link to {NAME}: it broke a rule a short while ago",
        ):
            async with authenticated_connection(victim.target) as mallory:
                with suppress(*BROKEN):
                    await mallory.stream.send_all((262_145).to_bytes(4, "big"))
                await read_until_closed(mallory.stream)
            await victim.logged(reason)


@pytest.mark.long
async def test_slowly_sent_frame_closes_link(
    attacked: Attack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "FRAME_TIMEOUT_S", SHORT_S)
    async with attacked() as victim, authenticated_connection(victim.target) as mallory:
        with trio.fail_after(TIMEOUT_S):
            await mallory.stream.send_all((200_000).to_bytes(4, "big"))
            await _drip(mallory.stream, bytes(100))
        await victim.logged(f"{NAME} broke a rule: a frame that came more slowly than 2,048")


@pytest.mark.long
@pytest.mark.parametrize("frame", [b"\x06\xff", bytes(262_145)], ids=["no message", "too long"])
async def test_violations_reduce_connection_rate_limit_of_source(
    attacked: Attack, frame: bytes
) -> None:
    async with attacked() as victim:
        for _ in range(20):  # an honest source may connect this often
            with suppress(*BROKEN, ConnectionLost):
                async with authenticated_connection(
                    victim.target.under(gb.Keypair.generate())
                ) as attacker:
                    await attacker.send(frame)
                    await read_until_closed(attacker.stream)
        await victim.logged("127.0.0.1: connection rate limit exceeded")


# ==================================================================== floods


@pytest.mark.long
@pytest.mark.parametrize(
    ("flood", "reason"),
    [
        (attackers.connect_and_hang_up, "127.0.0.1: connection rate limit exceeded"),
        (attackers.forge_as_strangers, "broke a rule: it sent an entry that its author did not"),
        (attackers.forge_as_member, f"no link to {NAME}: it broke a rule a short while ago"),
    ],
)
async def test_flood_blocks_neither_order_submission_nor_new_peers(
    attacked: Attack, flood: Callable[[Target], Any], reason: str
) -> None:
    async with attacked() as victim, trio.open_nursery() as nursery:
        nursery.start_soon(flood, victim.target)
        await victim.logged(reason)
        await victim.wait_for_submits()
        await victim.wait_until_accepts(NEWCOMER, "127.9.9.9")
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_flood_of_valid_entries_does_not_block_order_submission(
    attacked: Attack,
) -> None:
    async with attacked() as victim, trio.open_nursery() as nursery:
        nursery.start_soon(attackers.write_entries, victim.target)
        await until(lambda: victim.peer.replica.head(MALLORY.peer_id).length > 500, "its entries")
        await victim.wait_for_submits()
        assert not any("broke a rule" in line for line in victim.log.messages)
        nursery.cancel_scope.cancel()
