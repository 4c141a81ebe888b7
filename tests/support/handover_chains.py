"""Markets that are handed over repeatedly, and peers that begin at a trusted checkpoint."""

from functools import partial
from unittest.mock import patch

from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.finality.messages import decode_message, encode_message, kind_of
from gossipbook.gossip.framework.config import MAX_FRAME_BYTES
from gossipbook.log.seal import STATE, Vote
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.replica.checkpoint import CheckpointCertificate
from gossipbook.replica.latest_seal import parse_checkpoint

ANN, BOB, OLD, GUEST, LATE = range(5)


class Market(gb.sim.Cluster):
    """Ann hands over to Bob, and he back to her. The old member leaves during his term."""

    def __init__(self, quorum="two-thirds"):
        genesis = with_witness_terms(
            gb.Genesis("shop", [gb.Market("TEA")]), quorum=quorum, checkpoint_every=8
        )
        super().__init__(genesis, peers=5, witnesses=1)
        self.crash(GUEST)
        self.crash(LATE)
        self.run_for(1)
        self.hand_over(ANN, BOB)
        self.trade(rounds=2)
        self.leave(OLD)
        self.trade()
        self.hand_over(BOB, ANN)
        self.trade()

    def hand_over(self, giver, taker):
        self.propose(gb.Admit(self.peers[taker].peer_id, witness=True))
        self.run_for(2)
        self.propose(gb.Demote(self.peers[giver].peer_id))
        self.run_for(2)

    def trade(self, rounds=3):
        for _ in range(rounds):
            self.peers[ANN].place([gb.MarketOrder("TEA", "buy", quantity=1)] * 8)
            self.run_for(0.3)

    def invite(self, index, by=ANN):
        trusting = partial(GossipProtocol, trusted=parse_checkpoint(self.peers[by].checkpoint))
        with patch("gossipbook.sim.cluster.GossipProtocol", trusting):
            self.restart(index, store="lost")

    def checkpoints(self, index):
        return self.peers[index].running.finality.checkpoints

    def handovers(self, index):
        known = self.checkpoints(index)
        steps = known.certificates.values()
        return [step for step in steps if step.witnesses != known.signers_of(step.number)]

    def intercept(self, index, kind, passes=lambda _: True):
        """Return a growing list of a peer's messages of one kind, and drop some of them."""
        messages = []

        def outgoing(data):
            if kind_of(data) is not kind:
                return True
            messages.append(decode_message(data, max_size=MAX_FRAME_BYTES))
            return passes(messages[-1])

        self.peers[index].outgoing = outgoing
        return messages

    def send(self, sender, receiver, message):
        (link,) = [link for link, other in self.links_of(sender) if other == receiver]
        self.send_raw(sender, link, encode_message(message))

    def forged(self, number, *, witness, signer):
        step = CheckpointCertificate(number, (self.peers[witness].peer_id,), bytes(32))
        return self.signed(step, signer)

    def signed(self, step, signer):
        keypair, network_id = self.peers[signer].keypair, self.genesis.network_id
        vote = Vote(step.number, 0, STATE, step.root(network_id), keypair.peer_id)
        return step._replace(votes=(vote.signed_by(keypair, network_id),))

    def bans(self, index):
        return self.peers[index].running.statistics.refused_messages

    def with_gap(self):
        """Leave the guest running alone, without the earlier handovers."""
        self.leave(BOB)
        self.invite(GUEST)
        with patch(
            "gossipbook.finality.sync.earlier_handovers.EarlierHandovers._may_ask", lambda *_: False
        ):
            self.run_for(5)
            assert self.peers[GUEST].caught_up
            self.leave(ANN)
            self.run_for(1)
        return self
