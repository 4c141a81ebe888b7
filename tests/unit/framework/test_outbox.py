"""The outbox: encodes the messages of a step."""

from gossipbook.framework.outbox import Outbox
from gossipbook.protocol.messages import Ping, Pong, encode_message


def test_message_for_several_links_is_encoded_once():
    encoded = []

    def encode(message):
        encoded.append(message)
        return encode_message(message)

    outbox = Outbox(encode)
    for link, message in enumerate([Ping(1, 2), Ping(1, 2), Pong(1, 2), Pong(1, 3)]):
        outbox.send(link, message)
    frames = [send.data.hex() for send in outbox.take()]
    assert frames == ["83080102", "83080102", "83090102", "83090103"]
    assert len(encoded) == 3
