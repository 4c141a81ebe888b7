"""The episodes that span nights. Members leave one at a time, so the seats shrink to one."""

import shutil

import trio
from campaigns.autopilot.club import NOTICED_S
from campaigns.autopilot.judge import SENIORITY_S
from campaigns.autopilot.world import weighted

NIGHT_S = 12 * 3_600
SERVER_NIGHTS_S = {120: 90, 4_000: 9, NIGHT_S: 1}
"""Lengths with their weights. A night costs CPU time if a peer runs through it."""
RECOVERY_S = 45
"""More than twice the countdown of a recovering sole witness."""


async def night(story):
    """Everybody leaves, and some return in the morning."""
    await story.settle()
    members = _shuffled(story, story.club.healthy)
    for member in members:
        await leave(story, member)
    await story.rest(NIGHT_S)
    await arrive(story, story.draw.sample(members, story.draw.randint(1, len(members))))
    story.counts["nights"] += 1


async def night_with_a_server(story):
    """One dialable volunteer outlasts the others by day, and stays on when they leave."""
    club, judge, draw = story.club, story.judge, story.draw
    await story.settle()
    server = draw.choice([member for member in club.volunteers if member.is_dialable])
    club.note(f"{server} stays on")
    await trio.sleep_until(server.troubled_s + SENIORITY_S)
    for rival in _shuffled(story, judge.rivals_of(server)):
        await leave(story, rival)
        await arrive(story, [rival])
        await story.settle()
    founder = club.members[0]
    if founder is not server and not judge.was_founder_demoted:  # so it still ranks first
        await _quit(story, founder)
        await arrive(story, [founder])
        await story.settle()
        story.counts["founders that hand over to a server"] += 1
    await trio.sleep(NOTICED_S)
    laptops = _shuffled(story, [member for member in club.healthy if member is not server])
    for laptop in laptops:
        await leave(story, laptop)
        await judge.check_finality_beside(server)
    await story.rest(weighted(draw, SERVER_NIGHTS_S))
    await judge.check_finality_beside(server)
    await arrive(story, _shuffled(story, laptops))
    story.counts["nights with a server"] += 1


async def shared_sleep(story):
    """Two volunteers share a laptop, whose lid closes a few times. Their link outlasts that.

    Often the others have gone home. The founder has restarted, so that the last seat can move.
    """
    club, draw = story.club, story.draw
    await story.settle()
    dialable = [member for member in club.volunteers if member.is_dialable]
    if len(dialable) < 2:
        return
    pair = draw.sample(dialable, 2)
    if draw.random() < 0.7:
        for member in [each for each in club.healthy if each not in pair]:
            await _quit(story, member)
    if (founder := club.members[0]) in pair:
        await _quit(story, founder)
        await arrive(story, [founder])
    for _ in range(draw.randint(1, 3)):
        await story.settle()
        await trio.sleep(NOTICED_S)
        is_alone = len(club.healthy) == len(pair)
        for member in pair:
            await club.fall_asleep(member)
        await story.rest(draw.choice([12, NIGHT_S if is_alone else NOTICED_S]))
    await story.settle()
    await trio.sleep(NOTICED_S)
    await story.judge.check_seats_rest()
    story.counts["shared sleeps"] += 1


async def loss_while_others_are_away(story):
    """A former sole witness loses its store, and recovers beside members that missed its handover.

    It keeps ordering, which only its roll call makes safe.
    """
    club, draw = story.club, story.draw
    await story.settle()
    dialable = [member for member in club.witnesses() if member.is_dialable]
    if len(dialable) < 2:
        return
    victim, successor = draw.sample(dialable, 2)
    others = _shuffled(story, [each for each in club.healthy if each not in (victim, successor)])
    copy = shutil.copytree(victim.folder, victim.folder.with_suffix(".copy"))
    for member in successor, *others, victim:
        await _quit(story, member)
    backup = victim.folder.with_suffix(".backup")
    victim.back_up(backup)
    await story.rest(NIGHT_S)

    await arrive(story, [victim, successor])
    await story.settle()
    await story.judge.check_trade(victim, successor)
    for member in victim, successor:
        await _quit(story, member)
    _lose(story, victim, copy=copy, backup=backup)
    shutil.rmtree(copy)
    shutil.rmtree(backup)
    await story.rest(NIGHT_S)

    await arrive(story, _shuffled(story, [victim, *others]))
    club.share_addresses()
    await trio.sleep(RECOVERY_S)
    await arrive(story, [successor])
    await story.judge.wait_until_settled()
    story.counts["losses while others are away"] += 1


def _lose(story, victim, *, copy, backup):
    loss = story.draw.choice(["lost store", "lost folder", "restored backup", "restored copy"])
    story.club.note(f"{victim} has a {loss}")
    story.judge.forget_reads(victim)
    if loss == "lost store":
        victim.delete_store()
    elif loss == "lost folder":
        victim.lose_folder()
    elif loss == "restored backup":
        victim.lose_folder()
        victim.restore_store(backup)
    else:
        shutil.rmtree(victim.folder)
        shutil.copytree(copy, victim.folder)


async def leave(story, member):
    """Stop a member or close its lid, and give the others the time to adapt."""
    if story.draw.random() < 0.5:
        await _quit(story, member)
    else:
        await story.club.fall_asleep(member)
        await trio.sleep(NOTICED_S + 5)


async def _quit(story, member):
    await story.club.quit(member)
    await trio.sleep(SENIORITY_S)


async def arrive(story, members):
    for member in members:
        if member.is_running:
            story.club.wake(member)
        else:
            await story.club.start(member)
        await trio.sleep(story.draw.choice([0, 1, 7]))


def _shuffled(story, members):
    return story.draw.sample(members, len(members))
