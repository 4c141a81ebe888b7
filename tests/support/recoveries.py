"""Networks whose sole witness has just lost its store."""

from contextlib import asynccontextmanager

import trio
from support.lies import ORDER, Club, trade_at

import gossipbook as gb
from gossipbook import testing
from gossipbook.replica.stored import NEVER

HOST, EARLY, LATE, STRANGER = range(4)


def votes(club):
    return club.peers[HOST].running.finality.vote_record.votes_from != NEVER


def recovering_club(**options):
    club = Club(2, witnesses=1)
    club.run_for(2)
    club.peers[EARLY].place(trade_at(1))
    club.lose_store(HOST, **options)
    assert club.seconds_until(lambda: club.links_of(HOST), at_most=5) is not None
    return club


@asynccontextmanager
async def recovering_pair(store):
    members = [gb.Keypair.generate().peer_id for _ in range(2)]
    genesis = gb.Genesis("club", [gb.Market(ORDER.market)], members, witnesses=members)
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        await cluster.peers[HOST].place(ORDER)
        await trio.sleep(2)
        await cluster.crash(HOST)
        await cluster.restart(HOST, store)
        yield cluster


def club_that_misses_an_unknown_member():
    club = Club(3, witnesses=1, members=2, dialable=[HOST])
    club.run_for(2)
    club.peers[EARLY].place(trade_at(1))
    club.leave(EARLY)
    club.approve(HOST, gb.Admit(club.peers[LATE].peer_id, witness=False))
    assert club.seconds_until(lambda: club.can_sign(LATE), at_most=40) is not None
    club.peers[LATE].place(trade_at(2))
    club.leave(LATE)
    club.lose_store(HOST)
    club.restart(EARLY)
    club.run_for(15)
    return club


def club_that_misses_a_known_member(*, strangers=0):
    club = Club(3 + strangers, members=3, witnesses=1, dialable=[HOST])
    club.run_for(2)
    club.peers[EARLY].place(trade_at(1))
    club.leave(EARLY)
    club.peers[LATE].place(trade_at(2))
    club.leave(LATE)
    club.lose_store(HOST)
    return club
