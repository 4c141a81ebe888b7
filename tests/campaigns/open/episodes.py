"""What happens to an open network. An episode ends with all regulars running, and no partition.

Every story can be survived: two regulars are never behind NAT, and a regular moves or retires only
while the others run and can reach each other.
"""

from functools import partial

import trio
from campaigns.autopilot.world import weighted
from campaigns.blackbox.history import require
from campaigns.open.judge import EQUAL_BOOKS, LIMIT_S, MARKET, POLL_S, RESTING
from campaigns.open.network import EPOCH_S, Ending, addresses
from campaigns.open.world import LARGE

import gossipbook as gb
from gossipbook.book.payload import encode_payload, to_instructions
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, sign_entry
from gossipbook.replica.stored import Write

HOUR_S = 3_600
WEEK_S = 7 * 24 * HOUR_S
ABSENCES_S = {2: 3, 20: 3, 90: 3, 300: 1}
PARTITIONS_S = {20: 20, 100: 50, 250: 20, 900: 7, 2 * HOUR_S: 2}
"""Durations, with their weights. An idle peer's hour costs over a second of CPU time."""
PATIENCE_S = 8
"""How long a peer tries to place an order, where it need not succeed."""
SPREAD_S = 40
"""The time for a new address to spread, and for the links to it to become lasting."""
PAST_KEYS = 250
"""Their heads take over a second on a narrow line."""


async def founding(network):
    await network.start(network.regulars[0])
    while len(network.regulars) < network.world.size:
        await _add_regular(network, staying=network.regulars)
    await trio.sleep(network.draw.choice([10, 60]))


async def visitors(network):
    await _visits(network, network.regulars, network.draw.randint(4, 14))


async def replacement(network, spared=None):
    """A new regular joins, and the oldest leaves for good. A witness stays, but moves."""
    oldest, draw = network.others(spared)[0], network.draw
    leaving = network.others(spared, network.witness)[0]
    await _add_regular(network, staying=network.others(leaving))
    await trio.sleep(draw.uniform(15, 40) if draw.random() < 0.85 else 120)
    if oldest is network.witness:
        await move(network, oldest)
        network.regulars = [*network.others(oldest), oldest]
        await network.judge.check(network.regulars)
    await network.retire(leaving)


async def turnover(network):
    """All regulars are replaced in a row, beside a laptop behind NAT. No successor can dial the
    laptop, so it must hear of them in time.
    """
    laptop = await join(network, is_dialable=False)
    for _ in range(network.world.size):
        await replacement(network, spared=laptop)
    await network.judge.check(network.regulars)
    await network.retire(laptop)


async def sleep(network, *, for_weeks=False):
    sleeper = network.draw.choice(network.regulars)
    network.timeline.add("falls asleep", sleeper.index)
    network.lines.unpowered.add(sleeper.address.encode())
    sleeper.sleep(stops_clock=network.draw.random() < 0.7)
    await _absence(network, sleeper, for_weeks=for_weeks)
    network.timeline.add("wakes up", sleeper.index)
    network.lines.unpowered.discard(sleeper.address.encode())
    sleeper.wake()


async def restart(network, *, for_weeks=False):
    draw = network.draw
    machines = draw.sample(network.regulars, draw.choice([1, 2, len(network.regulars)]))
    await _persist()
    for machine in machines:
        await network.stop(machine)
    await _absence(network, *machines, for_weeks=for_weeks)
    for machine in machines:
        await trio.sleep(draw.uniform(0, 2))
        await network.start(machine)


async def move(network, machine=None):
    machine = machine or network.draw.choice(network.regulars)
    await _persist()
    await network.stop(machine)
    old, machine.address = machine.address, network.new_address()
    network.free(old)
    await trio.sleep(network.draw.choice([1, 20]))
    await network.start(machine)


async def shift(network):
    """Two regulars restart, and the first gets the second's address, as from a DHCP pool. The
    second gets the first's, or another. A third regular stays where both can dial it.
    """
    draw = network.draw
    if len(network.regulars) < 3:
        await _add_regular(network, staying=network.regulars)
    await trio.sleep(SPREAD_S)
    staying = draw.choice([regular for regular in network.regulars if regular.is_dialable])
    first, second = movers = draw.sample(network.others(staying), 2)
    for machine in movers:
        await network.stop(machine)
    first.address, second.address = second.address, first.address
    if draw.random() < 0.7:
        old, second.address = second.address, network.new_address()
        network.free(old)
    for machine in movers:
        await trio.sleep(draw.choice([1, 20]))
        await network.start(machine)
    await trio.sleep(SPREAD_S)


async def weeks_apart(network):
    """Some regulars are absent until they are long gone."""
    brief_partition = partial(partition, duration_s=20)
    episode = weighted(network.draw, {brief_partition: 3, lost_store: 3, sleep: 1, restart: 1})
    await trio.sleep(SPREAD_S)
    await episode(network, for_weeks=True)


async def lost_store(network, *, for_weeks=False):
    """A regular returns with its key alone, and often a visitor reaches it first. If the others
    can dial it, it may name nobody, or its first contact, which may have left.
    """
    draw = network.draw
    machine = draw.choice(network.regulars)
    await network.stop(machine)
    machine.disk.wipe()
    network.timeline.add("loses its store", machine.index)
    await _absence(network, machine, for_weeks=for_weeks)
    choices = [addresses(network.others(machine))]
    if machine.is_dialable:
        choices += [[], machine.contacts]
    await start_without_store(network, machine, contacts=draw.choice(choices))
    if machine.is_dialable and draw.random() < 0.75:
        visitor = network.new_machine([machine])
        await network.start(visitor)
        await network.judge.check(network.regulars)
        await network.retire(visitor)


async def start_without_store(network, machine, *, contacts):
    """Where the manual says that the peer can wait minutes for a link, follow its remedy."""
    others = network.others(machine)
    names_nobody = set(contacts).isdisjoint(addresses(others))
    have_enough_links = network.world.size >= LARGE
    if names_nobody and have_enough_links and not any(_awaits(it, machine) for it in others):
        network.counts["lost stores that nobody awaits"] += 1
        contacts = addresses(others)[:1]
    await network.start(machine, contacts=contacts, rejoin=True)


def _awaits(regular, absent):
    awaited = regular.peer.running.address_book.regulars()
    return any(known.peer_id == absent.keypair.peer_id for known in awaited)


async def partition(network, duration_s=None, *, for_weeks=False):
    """One regular or half of them are cut off. Both sides trade, and one has visitors."""
    draw, size = network.draw, len(network.regulars)
    half = size // 2
    apart = draw.sample(network.regulars, half if size >= LARGE else draw.choice([1, half]))
    duration_s = duration_s or weighted(draw, PARTITIONS_S)
    if duration_s > HOUR_S:
        network.counts["partitions of hours"] += 1
    network.timeline.add(f"peers {[machine.index for machine in apart]} are cut off")
    network.lines.partition([machine.address for machine in apart])
    for machine in (apart[0], network.others(*apart)[0]):
        with trio.move_on_after(PATIENCE_S):
            await network.judge.trade(machine)
    if for_weeks:
        await pass_weeks(network)
    await trio.sleep(duration_s * draw.uniform(0.4, 0.6))
    if draw.random() < 0.3:
        await network.stop(machine := draw.choice(network.regulars))
        await network.start(machine)
    await _visits(network, network.others(*apart), draw.choice([0, 0, 3, 10]))
    await trio.sleep(duration_s / 2)
    if min(len(each.peer.peers()) for each in network.regulars) >= network.world.config.link_target:
        network.counts["partitions that leave every regular enough links"] += 1
    network.timeline.add("the partition ends")
    network.lines.heal()


async def absent_holder(network):
    """A regular loses its store, or returns to an old copy, perhaps after a reboot. It orders again
    while the only holder of its last order is away.
    """
    draw = network.draw
    author, holder, third = await _three_dialable(network)
    if draw.random() < 0.75:  # this pen fits what the others hold
        await network.stop(author, Ending.GOODBYE)
        await network.start(author)
        await author.peer.wait_until_caught_up()
    network.lines.partition([author.address, holder.address])
    await _place_at(network, author, holder=holder)
    await network.stop(holder)
    await network.stop(author, Ending.GOODBYE if draw.random() < 0.5 else None)
    if draw.random() < 0.25:
        network.timeline.add("reboots", author.index)
        author.pens.cut_power()
    if draw.random() < 0.5:
        network.timeline.add("loses its store", author.index)
        author.disk.wipe()
    else:
        network.timeline.add("returns to an old copy", author.index)
        await author.disk.restore_backup(network.genesis, author.keypair.peer_id)
    network.lines.heal()
    await network.start(author, contacts=[third.address])
    await _place_at(network, author, holder=third)
    await network.start(holder, contacts=[third.address])


async def twins(network):
    """A regular's folder is copied, and the two sign on either side of a partition. They meet, and
    may both sign again. The copy is then retired, and the original goes on without a restart.
    """
    draw = network.draw
    machine, companion, third = await _three_dialable(network)
    await network.stop(machine)
    twin = await network.new_twin(machine)
    network.timeline.add(f"is a copy of peer {machine.index}, and is cut off", twin.index)
    network.lines.partition([twin.address, companion.address])
    await network.start(twin, contacts=[companion.address])
    await network.start(machine, contacts=[third.address])
    for _ in range(2):
        await _place_at(network, twin, holder=companion)
        await _place_at(network, machine, holder=third)
    network.lines.heal()
    await trio.sleep(draw.choice([0, 5, 30]))
    if draw.random() < 0.5:
        await _place_at(network, twin, holder=machine)
        await _place_at(network, machine, holder=twin)
    await network.retire(twin)


async def _three_dialable(network):
    while len(addresses(network.regulars)) < 3:
        await join(network, is_dialable=True)
    await trio.sleep(SPREAD_S)
    return network.draw.sample([each for each in network.regulars if each.is_dialable], 3)


async def _place_at(network, machine, *, holder):
    """Place an order, and expect it to last once the holder has stored it."""
    with trio.move_on_after(2 * LIMIT_S) as limit:
        await machine.peer.wait_until_caught_up()
        order_id = await network.judge.place(machine)
        while holder.peer.order(order_id) is None:
            await trio.sleep(POLL_S)
    require(not limit.cancelled_caught, EQUAL_BOOKS, f"peer {machine.index} cannot place an order")
    await _persist()
    network.judge.expect(order_id)


async def many_keys(network):
    """A regular returns with the orders of many past visitors, and then a newcomer joins. The
    orders are written into its store, because real visits would cost too much.
    """
    machine = network.draw.choice(network.regulars)
    await network.stop(machine, Ending.GOODBYE)
    entries = [entry for _ in range(PAST_KEYS) for entry in _past_visit(network)]
    async with machine.disk.open(network.genesis, machine.keypair.peer_id) as store:
        await store.write(Write(entries=entries))
    await network.start(machine)
    for entry in entries:
        network.judge.expect(gb.OrderId(MARKET, entry.author, entry.seq, 0))
    await network.judge.check(network.regulars)
    await _add_regular(network, staying=network.regulars)


async def _add_regular(network, *, staying):
    nat_share = 0.1 if network.world.size >= LARGE else 0.4  # two behind NAT cannot link
    is_dialable = len(addresses(staying)) < 2 or network.draw.random() >= nat_share
    await join(network, is_dialable=is_dialable)


async def join(network, *, is_dialable):
    newcomer = network.new_machine(network.regulars, is_dialable=is_dialable)
    network.regulars.append(newcomer)
    await network.start(newcomer)
    await network.judge.check_join(newcomer)
    return newcomer


async def _persist():
    """Wait until the stores have what the peers have received."""
    await trio.sleep(1)


async def _absence(network, *absent, for_weeks):
    if for_weeks:
        await pass_weeks(network)
    await _visits(network, network.others(*absent), network.draw.choice([0, 0, 3]))
    await trio.sleep(weighted(network.draw, ABSENCES_S) * network.draw.uniform(0.7, 1.3))


async def pass_weeks(network):
    """Wait until the addresses of the absent have lapsed, skip weeks, and let each fail again."""
    config = network.world.config
    backoff_s = config.dial_backoff_limit_us / 1e6
    await trio.sleep(config.forget_after_failures * backoff_s)
    network.skip(network.draw.uniform(1.1, 6) * WEEK_S)
    await trio.sleep(2 * backoff_s)


async def _visits(network, among, count):
    """Let visitors come to the regulars ``among``. Some of their stays overlap."""
    draw = network.draw
    if not addresses(among):
        return
    guests = [network.new_machine(among, is_dialable=draw.random() < 0.67) for _ in range(count)]
    async with trio.open_nursery() as nursery:
        for visitor in guests:
            await network.start(visitor)
            stay_s, ending = draw.choice([0, 1, 4]), draw.choice(list(Ending))
            nursery.start_soon(_visit, network, visitor, among, stay_s, ending)
            await trio.sleep(draw.uniform(0, 5))
    for visitor in guests:
        network.free(visitor.address)


async def _visit(network, visitor, among, stay_s, ending):
    """A visitor's order must last if a regular has it, or is linked when the visitor shuts down."""
    with trio.move_on_after(PATIENCE_S):
        await visitor.peer.wait_until_caught_up()
        order_id = await network.judge.place(visitor)
        await trio.sleep(stay_s)
        is_linked = any(regular.peer.peer_id in visitor.peer.peers() for regular in among)
        has_arrived = any(regular.peer.order(order_id) for regular in among)
        if has_arrived or (is_linked and ending is Ending.GOODBYE):
            network.judge.expect(order_id)
    await network.stop(visitor, ending)
    network.counts["visits"] += 1


def _past_visit(network):
    key, genesis, prev = network.new_key(), network.genesis, NO_ENTRY
    payload = encode_payload(to_instructions(RESTING, genesis, key.peer_id))
    for seq in range(3):
        fields = {"seq": seq, "prev": prev, "hlc": hlc_at(EPOCH_S * 1_000 + seq)}
        entry = sign_entry(key, network_id=genesis.network_id, payload=payload, **fields)
        prev = entry.id
        yield entry
