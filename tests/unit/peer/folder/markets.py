"""Markets in member folders below the working directory, over TLS on the loopback interface."""

import itertools

import trio
from support.trio_peers import until

import gossipbook as gb

HERE = "127.0.0.1:0"
ORDER = gb.LimitOrder("DEMO", "buy", price=1, quantity=1)

_client_ids = itertools.count(1)


def start(folder="ann", **options):
    return gb.start_market(folder, listen=HERE, **options)


async def place(peer):
    await peer.place(ORDER, client_id=next(_client_ids), retry=True)


async def trade(opening):
    """Place an order, which must become final. Return the closed peer."""
    with trio.fail_after(60):
        async with opening as peer:
            await place(peer)
            return peer


async def make_witness(giver, taker, version=gb):
    await giver.approve(version.Admit(taker.peer_id, witness=True))
    await until(lambda: len(taker.membership.witnesses) == 2, "there are two witnesses")


async def hand_over(giver, taker, version=gb):
    """Make a plain member the sole witness in place of the present one. Both run ``version``."""
    await make_witness(giver, taker, version)
    for witness in giver, taker:
        await witness.approve(version.Demote(giver.peer_id))
    for peer in giver, taker:
        await until(lambda peer=peer: peer.membership.witnesses == (taker.peer_id,), "it is done")


def is_confirmed(giver):
    """Return whether a former witness knows that a member has the certificate of her handover."""
    has_checkpoint = giver.replica.checkpoints[-1].witnesses == giver.membership.witnesses
    return has_checkpoint and not giver.running.finality.handover.is_unfinished


async def handed_over(*guests, listen=None):
    """Leave the folders of ann, of her successor bob, and of guests who have met both. Return her
    invitation and his address.
    """
    async with start() as ann:
        invitation = ann.invite(uses=9)
        async with gb.join_market(invitation, "bob", listen=listen) as bob:
            await hand_over(ann, bob)
            await until(lambda: is_confirmed(ann), "bob, who stops first, has confirmed it")
            for name in guests:
                async with gb.join_market(bob.invite(), name, listen=False):
                    pass
            await bob.place(ORDER)
            return invitation, bob.address
