"""The join exchange over loopback: who learns what, and whose word counts."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.errors import BadSignature, ConnectionLost, ProtocolViolation
from gossipbook.transport.address import HostPort, parse
from gossipbook.transport.certificate import dialler_context, listener_context
from gossipbook.transport.framing import FrameReader
from gossipbook.transport.handshake import DIALLER, Transcript
from gossipbook.transport.join_exchange import GuestHandler, ask_inviter
from gossipbook.transport.join_frames import (
    GUEST,
    INVITER,
    WRONG_PIN,
    Identity,
    Knock,
    Request,
    Welcome,
    decode_frame,
    encode_frame,
)
from gossipbook.transport.tcp import connect
from gossipbook.transport.tls_stream import TlsStream, next_frame, send_frames

pytestmark = pytest.mark.trio

ANN, BOB, MALLORY = keypair(1), keypair(2), keypair(3)
GENESIS = gb.Genesis("club", [gb.Market("TEA")], {"ann": ANN.peer_id}, witnesses=[ANN.peer_id])
PIN, SECRET = ANN.peer_id[:12], b"8 secret"
WELCOME = Welcome("a network file beyond the size of a handshake frame\n" * 10_000, "")


class Recorder(GuestHandler):
    def __init__(self):
        self.requests = []

    async def answer(self, request, source):
        self.requests.append((request.key, request.secret, request.name, source))
        return WELCOME


@asynccontextmanager
async def inviter(handler):
    async with gb.TlsTransport("127.0.0.1:0").open(GENESIS, ANN) as endpoint:
        endpoint.guest_handler = handler
        yield parse(endpoint.address.decode())


def ask(address, pin=PIN):
    return ask_inviter(address, BOB, pin=pin, secret=SECRET, name="José", network_id=b"")


async def knock_at(address, knock):
    tls, reader = TlsStream(await connect(address), dialler_context()), FrameReader(1 << 20)
    await tls.do_handshake()
    await send_frames(tls, knock)
    return tls, reader, await next_frame(tls, reader)


async def test_guest_with_the_right_pin_gets_the_reply():
    async with inviter(recorder := Recorder()) as address:
        assert await ask(address) == WELCOME
    assert recorder.requests == [(BOB.peer_id, SECRET, "José", "127.0.0.1")]


async def test_stranger_without_the_pin_does_not_learn_the_key():
    async with inviter(recorder := Recorder()) as address:
        tls, _, answer = await knock_at(address, encode_frame(Knock(bytes(12), bytes(32))))
        tls.close()
        with pytest.raises(ProtocolViolation, match="did not issue this invitation"):
            await ask(address, pin=bytes(12))
    assert answer == WRONG_PIN and not recorder.requests


async def test_peer_that_takes_no_guests_hangs_up():
    async with inviter(None) as address:
        with pytest.raises(ConnectionLost):
            await ask(address)


@pytest.mark.parametrize(
    ("signer", "role"), [(MALLORY, GUEST), (BOB, DIALLER), (BOB, INVITER)], ids=str
)
async def test_request_needs_the_guest_signature_of_its_key(signer, role):
    async with inviter(recorder := Recorder()) as address:
        knock = encode_frame(Knock(PIN, bytes(32)))
        tls, reader, answer = await knock_at(address, knock)
        identity = decode_frame(answer)
        transcript = Transcript(tls.certificate, knock, identity.key + identity.nonce)
        request = Request(BOB.peer_id, SECRET, "bob", b"", transcript.prove(role, signer))
        await send_frames(tls, encode_frame(request))
        with pytest.raises(ConnectionLost):
            await next_frame(tls, reader)
        tls.close()
    assert not recorder.requests


@pytest.mark.parametrize(
    ("trick", "error"),
    [("own key", ProtocolViolation), ("claimed key", BadSignature), ("relay", BadSignature)],
)
async def test_secret_is_not_sent_to_an_impostor(trick, error):
    listener, received, done = listener_context(), [], trio.Event()

    async def impostor(stream):
        tls, reader = TlsStream(stream, listener.context, server_side=True), FrameReader(1_024)
        await tls.do_handshake()
        knock = await next_frame(tls, reader)
        if trick == "relay":
            upstream, _, answer = await knock_at(real_address, knock)
            upstream.close()
        else:
            key = MALLORY.peer_id if trick == "own key" else ANN.peer_id
            signature = Transcript(listener.certificate, knock, key + bytes(32)).prove(
                INVITER, MALLORY
            )
            answer = encode_frame(Identity(key, bytes(32), signature))
        await send_frames(tls, answer)
        with suppress(ConnectionLost, OSError):
            received.append(await next_frame(tls, reader))
        tls.close()
        done.set()

    async with inviter(Recorder()) as real_address, trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, impostor, listeners)
        with pytest.raises(error):
            await ask(HostPort(*listeners[0].socket.getsockname()))
        await done.wait()
        nursery.cancel_scope.cancel()
    assert not received


async def test_guest_of_another_release_is_reported_even_if_it_sends_no_request():
    async with gb.TlsTransport("127.0.0.1:0").open(GENESIS, ANN) as endpoint:
        endpoint.guest_handler, endpoint.on_other_release = Recorder(), (hosts := []).append
        knock = encode_frame(Knock(PIN, b"link 7:" + bytes(25)))
        tls, _, answer = await knock_at(parse(endpoint.address.decode()), knock)
        tls.close()
    assert decode_frame(answer).nonce.startswith(b"link 6:") and hosts == ["127.0.0.1"]
