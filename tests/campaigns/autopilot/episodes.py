"""The episodes of a working day. Each takes a ``Story``, and may leave faults behind."""

import trio
from campaigns.autopilot.judge import PATIENCE_S
from campaigns.blackbox.history import require
from campaigns.blackbox.scenes import until

import gossipbook as gb


async def quits(story):
    """Members stop cleanly, at once or within a second."""
    was_calm = story.judge.is_calm
    spread_s = story.draw.choice([0, 0.2, 1])

    async def quit_soon(member):
        await trio.sleep(story.draw.uniform(0, spread_s))
        await story.club.quit(member)

    async with trio.open_nursery() as nursery:
        for victim in story.victims():
            nursery.start_soon(quit_soon, victim)
    if was_calm:
        await story.judge.check_clean_stops()


async def faults(story):
    """A fault strikes, and often another one during the change that follows."""
    club, draw = story.club, story.draw
    faults = club.crash, club.crash, club.fall_asleep, club.cut_off, club.fill_disk, club.quit
    async with trio.open_nursery() as nursery:
        fault = draw.choice(faults)
        for victim in story.victims()[:2]:
            story.counts[fault.__name__] += 1
            nursery.start_soon(fault, victim)
        await trio.sleep(0.001)
        if club.healthy and draw.random() < 0.5:
            await story.until_change()
            story.counts["second faults"] += 1
            await draw.choice(faults)(story.victims()[0])


async def returns(story):
    story.club.end_faults()
    for member in story.club.members:
        if not (member.is_running or member.has_left_for_good):
            story.counts["returns"] += 1
            await story.club.start(member)


async def joins(story):
    await story.settle()
    if story.club.inviters():
        await story.admit(story.kinds(story.draw.randint(1, 2)))


async def lost_store(story):
    """A member loses its store. A sole witness could lose final trades, and so is spared."""
    club = story.club
    await story.settle()
    victim = story.draw.choice(club.volunteers)
    if club.witnesses() == [victim]:
        return
    await club.crash(victim)
    victim.delete_store()
    story.judge.forget_reads(victim)
    club.note(f"{victim} has lost its store")
    story.counts["lost stores"] += 1
    await club.start(victim)
    club.share_addresses()

    def has_recovered():
        has_lost_votes = victim.peer.running.finality.vote_record.has_lost_votes
        return victim.peer.caught_up and not (has_lost_votes and victim in club.witnesses())

    await until(has_recovered, "a member recovers from a lost store", poll_s=0.5)


async def listing(story):
    """One witness raises the funds or lists a market, and nobody else types."""
    await story.settle()
    host = story.draw.choice(story.club.witnesses())
    peer = host.peer
    number = len(peer.genesis.revisions)
    market = gb.Market(f"JAM{number}")
    if peer.genesis.market("TEA").funds:
        market = gb.Market("TEA", funds=gb.Funds(quantity=3 + number, cash=150))
    with trio.move_on_after(PATIENCE_S) as limit:
        await peer.approve(gb.ListMarket(market), wait=True)
    require(not limit.cancelled_caught, "any witness can list", f"{market}")
    story.counts["listings"] += 1
