"""TLS tunnels: a relay can neither read nor tamper with the traffic that it forwards."""

from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import trio
from support.trio_peers import keypair
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.errors import ConnectionLost, RemoteError, Unreachable
from gossipbook.transport.certificate import dialler_context, listener_context
from gossipbook.transport.tls_stream import TlsStream

pytestmark = real_time

KEYS = sorted((keypair(number) for number in range(1, 5)), key=lambda key: key.peer_id)
ANN, BEN, CAT, RELAY = (key.peer_id for key in KEYS)
MEMBERS = [ANN, BEN, CAT, RELAY]
GENESIS = gb.Genesis("tunnels", [gb.Market("ONE")], members=MEMBERS, witnesses=MEMBERS)
SECRET = b"buy 100 lots of tea"


class Relay:
    """A relay that the test controls. ``outcomes`` has each witness's connection or error."""

    def __init__(self, endpoints, nursery):
        self.endpoints, self.nursery = endpoints, nursery
        self.outcomes = {}
        self.seen = bytearray()
        self.alter = lambda data: data
        self._ended = {key: trio.Event() for key in endpoints}

    async def leg(self, caller, target, relay=RELAY):
        self.nursery.start_soon(self._open, caller, target, relay)
        return await self.endpoints[RELAY].accept_leg()

    async def _open(self, caller, target, relay):
        try:
            address = self.endpoints[RELAY].address
            self.outcomes[caller] = await self.endpoints[caller].open_tunnel(address, relay, target)
        except (RemoteError, Unreachable) as error:
            self.outcomes[caller] = error
        self._ended[caller].set()

    async def outcome(self, caller):
        await self._ended[caller].wait()
        return self.outcomes[caller]

    def splice(self, first, second):
        for source, sink in (first, second), (second, first):
            source.begin(sink)
            self.nursery.start_soon(self._copy, source, sink)

    async def _copy(self, source, sink):
        try:
            with suppress(ConnectionLost):
                while True:
                    data = b"".join(await source.receive())
                    self.seen += data
                    await sink.send([self.alter(data)])
        finally:
            sink.close()

    async def join_ann_and_ben(self):
        self.splice(await self.leg(ANN, BEN), await self.leg(BEN, ANN))
        return await self.outcome(ANN), await self.outcome(BEN)


@asynccontextmanager
async def relaying():
    with trio.fail_after(30):
        async with AsyncExitStack() as stack:
            endpoints = {}
            for key in KEYS:
                transport = gb.TlsTransport("127.0.0.1:0" if key.peer_id == RELAY else None)
                opening = transport.open(GENESIS, key)
                endpoints[key.peer_id] = await stack.enter_async_context(opening)
            nursery = await stack.enter_async_context(trio.open_nursery())
            yield Relay(endpoints, nursery)
            nursery.cancel_scope.cancel()


async def test_tunnel_carries_frames_both_ways_and_hides_them_from_the_relay():
    async with relaying() as relay:
        ann, ben = await relay.join_ann_and_ben()
        assert (ann.peer_id, ben.peer_id, ann.address, ben.scope) == (BEN, ANN, None, "")
        for sender, receiver in (ann, ben), (ben, ann):
            await sender.send([SECRET])
            assert await receiver.receive() == [SECRET]
        assert relay.seen and SECRET not in relay.seen and ANN not in relay.seen


@pytest.mark.parametrize(
    "alter",
    [
        lambda data: data[:-1] + bytes([data[-1] ^ 1]),
        lambda data: data[:8] + data[9:] + b"\0",
        lambda data: b"\x17\x03\x03\x00\x20" + bytes(32) + data,
    ],
    ids=["flips a bit", "drops a byte", "injects a record"],
)
async def test_altered_bytes_end_the_link_and_are_not_blamed_on_the_witness(alter):
    async with relaying() as relay:
        ann, ben = await relay.join_ann_and_ben()
        relay.alter = alter
        await ann.send([SECRET])
        with pytest.raises(ConnectionLost):
            await ben.receive()


async def test_replayed_bytes_deliver_no_frame_twice():
    async with relaying() as relay:
        ann, ben = await relay.join_ann_and_ben()
        relay.alter = lambda data: data * 2
        await ann.send([SECRET])
        received = []
        with pytest.raises(ConnectionLost):
            while True:
                received += await ben.receive()
        assert received in ([], [SECRET])


async def test_replayed_tls_record_during_authentication_raises_unreachable():
    async with relaying() as relay:
        legs = await relay.leg(ANN, BEN), await relay.leg(BEN, ANN)
        send, pieces_sent = legs[0].send, []

        async def replay_after_tls_handshake(pieces):
            pieces_sent.append(pieces)
            await send(pieces * 2 if len(pieces_sent) > 1 else pieces)

        legs[0].send = replay_after_tls_handshake
        relay.splice(*legs)
        assert isinstance(await relay.outcome(ANN), Unreachable)


async def test_relay_cannot_connect_a_witness_to_the_wrong_member():
    async with relaying() as relay:
        relay.splice(await relay.leg(ANN, BEN), await relay.leg(CAT, ANN))
        assert "connected this peer to the wrong peer" in str(await relay.outcome(ANN))


async def test_relay_cannot_terminate_tls_in_the_middle():
    async with relaying() as relay:
        legs = await relay.leg(ANN, BEN), await relay.leg(BEN, ANN)
        legs[0].begin(legs[1])
        legs[1].begin(legs[0])
        to_ann = TlsStream(legs[0]._stream, listener_context().context, server_side=True)
        to_ben = TlsStream(legs[1]._stream, dialler_context())

        async def copy(source, sink):
            try:
                with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
                    while data := await source.receive_some():
                        relay.seen += data
                        sink.send_now(data)
            finally:
                sink.close()

        await to_ann.do_handshake()
        await to_ben.do_handshake()
        relay.nursery.start_soon(copy, to_ann, to_ben)
        relay.nursery.start_soon(copy, to_ben, to_ann)
        assert isinstance(await relay.outcome(ANN), RemoteError)
        assert isinstance(await relay.outcome(BEN), Unreachable)
        assert ANN in relay.seen, "the relay did read the hellos"


async def test_tunnel_is_refused_if_the_wrong_relay_answers():
    async with relaying() as relay:
        leg = await relay.leg(ANN, BEN, relay=CAT)
        assert isinstance(await relay.outcome(ANN), Unreachable)
        leg.close()
