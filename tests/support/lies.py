"""A simulated network in which a test rewrites the messages of chosen peers by hand."""

import gossipbook as gb
from gossipbook.finality.messages import decode_message, encode_message
from gossipbook.gossip.framework.interface import Send

ORDER = gb.LimitOrder("TEA", "buy", price=10, quantity=1)


def trade_at(price):
    """Return two orders that trade with each other."""
    return [gb.LimitOrder("TEA", side, price=price, quantity=1) for side in ("sell", "buy")]


class Club(gb.sim.Cluster):
    """A closed network of ``peers`` members, of which the first are the ``witnesses``."""

    def __init__(
        self, peers, *, witnesses, seed=1, link=None, dialable=None, advertise=True, **terms
    ):
        self._lies = {}
        config = terms.pop("config", None)
        keys = [gb.Keypair.from_seed(bytes([number + 1]) * 32) for number in range(peers)]
        ids = [key.peer_id for key in keys]
        members = ids[: terms.pop("members", peers)]
        genesis = gb.Genesis(
            "club", [gb.Market("TEA")], members, witnesses=ids[:witnesses], **terms
        )
        options = {"link": link, "advertise": advertise, "config": config}
        super().__init__(
            genesis, peers=peers, keypairs=keys, seed=seed, dialable=dialable, **options
        )

    def lie(self, index, kind, rewrite):
        """Replace each message of this kind that a peer sends by ``rewrite(message, recipient)``.
        A result of None withholds the message.
        """
        self._lies[index, kind] = rewrite

    def withhold(self, index, *kinds):
        for kind in kinds:
            self.lie(index, kind, lambda message, recipient: None)

    def send(self, index, message, to=None):
        """Send a message from a peer to these recipients, or on all its links."""
        for link, other in self.links_of(index):
            if to is None or other in to:
                super()._transmit(self.peers[index], Send(link, encode_message(message), False))

    def reboot(self, index, **options):
        self.leave(index)
        self.restart(index, **options)

    def lose_store(self, *indices, rejoin=True):
        for index in indices:
            self.crash(index)
        for index in indices:
            self.restart(index, store="lost", rejoin=rejoin)

    def seconds_until(self, condition, *, at_most, every_second=lambda: None):
        """Run until the condition holds, and return how long that took; None if it never did."""
        for tenth in range(int(at_most * 10) + 1):
            if condition():
                return tenth / 10
            if tenth % 10 == 9:
                every_second()
            self.run_for(0.1)
        return None

    def can_sign(self, index):
        return self.peers[index].running.submit_obstacle() is None

    def _transmit(self, peer, send):
        if any(index == peer.index for index, _ in self._lies):
            message = decode_message(send.data, max_size=len(send.data))
            rewrite = self._lies.get((peer.index, type(message)))
            recipient = dict(self.links_of(peer.index)).get(send.link)
            if rewrite is not None:
                message = rewrite(message, recipient)
                if message is None:
                    return
                send = Send(send.link, encode_message(message), False)
        super()._transmit(peer, send)
