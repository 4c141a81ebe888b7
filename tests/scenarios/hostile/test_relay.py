"""Witnesses trade over TLS through a relay that drops, delays, alters or replays their bytes."""

from contextlib import AsyncExitStack
from random import Random

import pytest
import trio
from support.repetition import release_except
from support.scenario import limit
from support.trio_peers import as_unused, keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.transport.tls_leg import TlsLeg

pytestmark = [real_time, pytest.mark.long]

RELAY, *WITNESSES = (keypair(number) for number in range(1, 6))
GENESIS = gb.Genesis(
    "relayed",
    [gb.Market("ONE")],
    members=[key.peer_id for key in (RELAY, *WITNESSES)],
    witnesses=[key.peer_id for key in WITNESSES],
    checkpoint_every=16,
)
ORDERS = 60


async def drop(data, random):
    return data[: random.randrange(len(data))]


async def delay(data, random):
    await trio.sleep(random.uniform(0.2, 1.5))
    return data


async def flip(data, random):
    altered = bytearray(data)
    altered[random.randrange(len(data))] ^= 1 << random.randrange(8)
    return bytes(altered)


async def replay(data, random):
    return data * 2


@pytest.mark.parametrize("tamper", release_except([drop, delay, flip, replay], drop, flip))
async def test_faulty_relay_causes_no_disagreement_and_no_false_blame(tamper, monkeypatch):
    random, send, tampered = Random(1), TlsLeg.send, []

    async def hostile_send(leg, pieces):
        data = b"".join(pieces)
        if not tampered or random.random() < 0.02:
            tampered.append(data)
            data = await tamper(data, random)
        await send(leg, [data])

    async with AsyncExitStack() as stack:
        opening = gb.open_peer(GENESIS, as_unused(RELAY), transport=gb.TlsTransport("127.0.0.1:0"))
        relay = await stack.enter_async_context(opening)
        witnesses = []
        for key in WITNESSES:  # they do not listen, so only tunnels can link them
            transport = gb.TlsTransport()
            opening = gb.open_peer(
                GENESIS, as_unused(key), transport=transport, bootstrap=[relay.address]
            )
            witnesses.append(await stack.enter_async_context(opening))
        await until(
            lambda: all(len(witness.links()) == 4 for witness in witnesses), "tunnels", within_s=60
        )

        seen = []
        with monkeypatch.context() as patch:
            patch.setattr(TlsLeg, "send", hostile_send)
            for number in range(ORDERS):
                witness = random.choice(witnesses)
                await witness.submit(limit(("buy", "sell")[number % 2]))
                await trio.sleep(0.05)
                seen.append([*await witness.ledger("ONE")])
        assert tampered

        peers = [relay, *witnesses]
        await until(
            lambda: all(peer.entry_count == ORDERS and peer.finality.complete for peer in peers),
            "all is final once the relay behaves",
            within_s=120,
        )
        ledger = [*await relay.ledger("ONE")]
        assert len(ledger) == ORDERS // 2
        assert all(earlier == ledger[: len(earlier)] for earlier in seen)
        for peer in peers:
            assert [*await peer.ledger("ONE")] == ledger
            assert peer.running.statistics.refused_messages == 0
