"""What befalls the machines of a club, and operators who do what they read, and nothing else.

Each mishap causes its trouble, asks the product what is wrong, and types what that says. If nothing
helpful is said, it raises ``NoAdvice`` with all that was printed.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Awaitable, Callable
from random import Random
from typing import TypeAlias

import trio
from e2e.club import Club, say
from e2e.conditions import Way
from e2e.machines import Machine

import gossipbook as gb
from gossipbook.cli.demo.processes import ProcessFailed

Mishap: TypeAlias = Callable[[Club, Random], Awaitable[None]]

SOON_S = 30.0
"""Within this time trouble has to show."""
LOOK_S = 0.5
SMALL_DISK_BYTES = 24 << 20


class NoAdvice(AssertionError):
    """Something is wrong, and nothing that the product says helps."""


def advice(pattern: str, text: str) -> re.Match[str]:
    """The words that say what to do."""
    if found := re.search(pattern, " ".join(text.split())):
        print(f"{'':11}read: {found[0]:.120}")
        return found
    raise NoAdvice(f"nothing says {pattern!r}. Printed was:\n{text}")


async def until_said(pattern: str, read: Callable[[], Awaitable[str]]) -> re.Match[str]:
    """The advice, once it is printed."""
    text = ""
    with trio.move_on_after(SOON_S):
        while not re.search(pattern, " ".join((text := await read()).split())):
            await trio.sleep(LOOK_S)
    return advice(pattern, text)


async def rest(club: Club, machine: Machine) -> None:
    """Before a disk or a key is lost, let its user pause until others have the latest order, and
    look once more at how the orders stand."""
    club.retire(machine)
    await trio.sleep(1.0)
    await club.sweep(machine)
    club.ledger.forgetful.add((await machine.ask("whoami"))["peer_id"])


async def begin_anew(club: Club, machine: Machine) -> None:
    """Start a peer with an empty store, and a network file that lacks the markets listed since."""
    await club.start(machine)

    async def read() -> str:
        links = (await machine.ask("status"))["links"]
        return f"{links} links\n{machine.peer.logged()}"

    await until_said("[1-9] links|does not count this one as a member", read)


# ---------------------------------------------------------------- processes and disks


async def killed(club: Club, random: Random) -> None:
    """kill -9 of one or two processes, which are started again."""
    victims = random.sample(club.machines, random.randint(1, 2))
    for machine in victims:
        await machine.kill()
    await trio.sleep(random.uniform(0.0, 5.0))
    for machine in victims:
        await club.start(machine)


async def disk_lost(club: Club, random: Random) -> None:
    """A disk is replaced, and the same command started again."""
    machine = random.choice(club.machines)
    await rest(club, machine)
    await machine.kill()
    machine.lose_disk()
    await begin_anew(club, machine)
    club.trade(machine)


async def two_disks_lost(club: Club, random: Random) -> None:
    """So many witnesses forget how they voted that nothing can become final."""
    victims = random.sample(club.machines, 2)
    for machine in victims:
        await rest(club, machine)
    for machine in victims:
        await machine.kill()
        machine.lose_disk()
    for machine in victims:
        await begin_anew(club, machine)
        club.trade(machine)
    remember = [machine for machine in club.machines if machine not in victims]
    last_word, go_on = (
        await until_said(
            "`gossipbook (last-word .*?)`.*`gossipbook (continue .*?)`",
            lambda: club.tell(remember[:1]),
        )
    ).groups()
    maker, *others = remember
    for machine in remember:
        await machine.stop()
    words = [await _type(machine, last_word) for machine in others]
    go_on = go_on.removesuffix(" --word ...")
    await _type(maker, go_on, *(f"--word={word}" for word in words))
    for machine in victims:
        await machine.stop()
    file = maker.home / "next.network"
    for machine in (maker, *others, *victims):
        machine.network.write_bytes(file.read_bytes())
        await club.start(machine)
    file.unlink()


async def _type(machine: Machine, command: str, *more: str) -> str:
    """Carry out a command that was read, with this machine's files in it."""
    files = {"STORE": str(machine.store), "KEY": str(machine.key)}
    try:
        return await machine.command(*(files.get(word, word) for word in command.split()), *more)
    except gb.UsageError as error:
        raise NoAdvice(f"`gossipbook {command}` was read somewhere, and fails:\n{error}") from None


async def disk_full(club: Club, random: Random) -> None:
    """A store moves to a small disk, which something else fills."""
    machine = random.choice(club.machines)
    await machine.stop()
    kept = machine.disk.rename(machine.home / "large")
    machine.disk.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_BYTES}", "none", str(machine.disk)]
    is_small = subprocess.run(mount, capture_output=True, check=False).returncode == 0
    try:
        if is_small:
            shutil.copytree(kept, machine.disk, dirs_exist_ok=True)
            await club.start(machine)
            await _fill(club, machine)
        await machine.stop()
    finally:
        if is_small:
            shutil.rmtree(kept)
            shutil.copytree(machine.disk, kept)
            subprocess.run(["umount", str(machine.disk)], check=True)
        machine.disk.rmdir()
        kept.rename(machine.disk)
    await club.start(machine)


async def _fill(club: Club, machine: Machine) -> None:
    ballast = machine.disk / "films"
    with ballast.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            pass
    try:
        await until_said("make room|free disk space", lambda: club.tell([machine]))
    finally:
        ballast.unlink()
    await club.until_well()


# ---------------------------------------------------------------- clocks


async def clock_wrong(club: Club, random: Random) -> None:
    """A clock jumps by seconds or minutes, until somebody reads that it has to be set."""
    machine = random.choice(club.machines)
    ahead_s = random.choice([-1, 1]) * random.choice([3.0, 40.0, 90.0, 600.0])
    machine.set_clock(ahead_s)
    if abs(ahead_s) > 60:
        begin = len(machine.peer.logged())

        async def read() -> str:
            return f"{await club.tell([machine])}\n{machine.peer.logged()[begin:]}"

        try:
            await until_said("set (it|the clock)|NTP", read)
        finally:
            machine.set_clock(0.0)
    else:
        await trio.sleep(5.0)
        machine.set_clock(0.0)


# ---------------------------------------------------------------- the network


SWALLOWED, HELD = Way(swallowed=True), Way(held=True)
SLOW = Way(delay_s=(0.03, 0.12), bytes_per_s=100_000)
BRIEF = Way(delay_s=(0.0, 0.02), lasts_s=(0.1, 1.0))


def isolated(way: Way) -> Mishap:
    """For some seconds some of the friends are linked to the others in this way only."""

    async def isolate(club: Club, random: Random) -> None:
        group = random.sample(club.machines, random.randint(1, len(club.machines) // 2))
        club.isolate(group, way)
        if way is BRIEF:
            club.cut(group[0])
        await _meanwhile(club, random)

    return isolate


async def heard_by_nobody(club: Club, random: Random) -> None:
    """What one machine sends waits; what others send to it arrives."""
    machine = random.choice(club.machines)
    for other in club.machines:
        club.ways.set(HELD, machine.name, other.name)
    await _meanwhile(club, random)


async def not_dialled(club: Club, random: Random) -> None:
    """A machine loses its links, and refuses whoever dials it, or does not answer at all."""
    machine = random.choice(club.machines)
    if random.random() < 0.5:
        machine.proxy.refuse()
    else:
        await machine.proxy.be_deaf()
    club.cut(machine)
    await _meanwhile(club, random)


async def _meanwhile(club: Club, random: Random) -> None:
    """The network stays as it is for seconds, and some processes may be killed and come back."""
    await trio.sleep(random.uniform(0.5, 4.0))
    if random.random() < 0.5:
        await killed(club, random)
    club.heal()


# ---------------------------------------------------------------- keys and members


async def approve(club: Club, line: str, about: Machine | None = None) -> None:
    """A witness types a line, and others the line that its answer names, until it is done. The
    machine that it is ``about`` has no say."""
    first, *others = [machine for machine in club.machines if machine is not about]
    text = await say(first, line)
    for machine in others:
        if "done" in text:
            return
        text = await say(machine, advice("by witnesses who type `(.*?)`", text)[1])
    if "counts once it is final" in text or "waits for the witnesses" in text:  # a busy machine
        await club.until_well()
    elif "done" not in text:
        raise NoAdvice(f"all have typed `{line}`, and the last was told:\n{text}")


async def key_lost(club: Club, random: Random) -> None:
    """A key file is gone when the process starts again: its owner goes on with a new key."""
    machine = random.choice(club.machines)
    await rest(club, machine)
    key = (await machine.ask("whoami"))["peer_id"]
    await machine.stop()
    machine.key.unlink()
    advice("make one with `gossipbook keygen", await _refusal(club, machine))
    await machine.command("keygen", str(machine.key))
    said = advice(
        "give the new one a new store.*`(replace-key .*?)`", await _refusal(club, machine)
    )
    machine.lose_disk()
    await begin_anew(club, machine)
    await approve(club, said[1], machine)
    club.ledger.end_key(key)
    club.trade(machine)


async def _refusal(club: Club, machine: Machine) -> str:
    """What a peer says that does not start."""
    try:
        await club.start(machine)
    except ProcessFailed as said:
        return str(said)
    raise NoAdvice(f"{machine.name}'s peer starts as if nothing had happened")


async def same_key_twice(club: Club, random: Random) -> None:
    """A new machine starts with the key and an empty disk while the old one still runs. One of the
    two is stopped; if it is the old one, it comes back later with its old store."""
    old = random.choice(club.machines)
    new = await club.buy(f"{old.name}-new")
    try:
        new.key.write_bytes(old.key.read_bytes())
        new.key.chmod(0o600)
        new.network.write_bytes(old.network.read_bytes())
        await begin_anew(club, new)
        await until_said("another process uses this key; stop one", lambda: club.tell([new]))
        if is_old := random.random() < 0.5:
            await old.stop()
            await until_said("can sign +yes", lambda: say(new, "status"))
            await new.ask("buy 1 95 in TEA")
        await new.stop()
        if is_old:
            await club.start(old)
    finally:
        await new.kill()
        shutil.rmtree(new.home)


async def admitted(club: Club, random: Random) -> None:
    """One more friend joins."""
    count = len([*club.folder.glob("friend-*.log")])
    machine = await club.buy(f"friend-{count + 1}")
    await machine.command("keygen", str(machine.key))
    machine.network.write_bytes(club.machines[0].network.read_bytes())
    club.machines.append(machine)
    await begin_anew(club, machine)
    line = advice("witnesses must type `(.*?)`", machine.peer.logged())[1]
    await approve(club, line, machine)
    club.trade(machine)


async def removed(club: Club, random: Random) -> None:
    """A friend leaves for good."""
    leaver = random.choice(club.machines)
    key = (await leaver.ask("whoami"))["peer_id"]
    await rest(club, leaver)
    await approve(club, f"remove {key}", leaver)
    club.ledger.end_key(key)
    await trio.sleep(2.0)
    await leaver.stop()
    club.machines.remove(leaver)


async def market_listed(club: Club, random: Random) -> None:
    """The witnesses agree on one more market, and all trade in it. One friend is offline meanwhile,
    and returns with the same command and files."""
    symbol, absent = f"TEA-{len(club.symbols)}", random.choice(club.machines)
    await absent.stop()
    await approve(club, f"list {symbol}", absent)
    club.symbols.append(symbol)
    await club.start(absent)


async def units_refined(club: Club, random: Random) -> None:
    """The witnesses halve a market's tick size."""
    symbol = random.choice(club.symbols)
    club.ticks[symbol] /= 2
    await approve(club, f"list {symbol} tick {club.ticks[symbol]:f}")


NETWORK: dict[str, Mishap] = {
    "killed": killed,
    "slow": isolated(SLOW),
    "brief": isolated(BRIEF),
    "parted": isolated(HELD),
    "swallowed": isolated(SWALLOWED),
    "heard_by_nobody": heard_by_nobody,
    "not_dialled": not_dialled,
}
"""What happens to links and processes. Nobody has to do anything about it."""

MISHAPS: dict[str, Mishap] = NETWORK | {
    mishap.__name__: mishap
    for mishap in (
        disk_lost,
        two_disks_lost,
        disk_full,
        clock_wrong,
        key_lost,
        same_key_twice,
        admitted,
        removed,
        market_listed,
        units_refined,
    )
}
