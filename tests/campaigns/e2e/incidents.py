"""Incidents for the end-to-end harness, resolved only by following the product's own advice.

Each incident injects a fault, reads the diagnostics, and runs the commands that they suggest. If
the expected remedy is not printed, it raises ``NoAdvice`` with the output. Incidents start after
all peers are upgraded, so the patterns match only the current version's messages.
"""

import re
import shutil
import subprocess
from collections.abc import Awaitable, Callable
from random import Random
from typing import TypeAlias

import trio
from campaigns.e2e.club import Club, ask_as_text
from campaigns.e2e.conditions import Condition
from campaigns.e2e.folder_market import FolderMarket
from campaigns.e2e.machines import Machine

import gossipbook as gb
from gossipbook.cli.demo.processes import ProcessFailed

Incident: TypeAlias = Callable[[Club, Random], Awaitable[None]]

REPORTED_WITHIN_S = 30.0
"""The time within which a fault must be reported."""
POLL_S = 0.5
SMALL_DISK_BYTES = 24 << 20


class NoAdvice(AssertionError):
    """The product's output contains no working remedy for a fault."""


def advice(pattern: str, text: str) -> re.Match[str]:
    """Return the match of a remedy in the text, ignoring line breaks. Raises ``NoAdvice``."""
    if found := re.search(pattern, " ".join(text.split())):
        print(f"{'':11}read: {found[0]:.120}")
        return found
    raise NoAdvice(f"no match for {pattern!r} in the output:\n{text}")


async def until_printed(pattern: str, read: Callable[[], Awaitable[str]]) -> re.Match[str]:
    """Poll ``read`` until its output contains the remedy, and return the match."""
    text = ""
    with trio.move_on_after(REPORTED_WITHIN_S):
        while not re.search(pattern, " ".join((text := await read()).split())):
            await trio.sleep(POLL_S)
    return advice(pattern, text)


async def prepare_for_loss(club: Club, machine: Machine) -> None:
    """Prepare for the loss of a disk or key: stop the trader, let its latest order replicate, and
    record the state of its orders.
    """
    club.stop_trading(machine)
    await trio.sleep(1.0)
    await club.sweep(machine)
    club.history.lost_stores.add((await machine.ask("whoami"))["peer_id"])


async def start_with_empty_store(club: Club, machine: Machine) -> None:
    """Start a peer with an empty store, and wait until it is linked or refused as a non-member.

    Its network file lacks the markets that were listed after the genesis.
    """
    await club.start(machine, "--rejoin")

    async def read() -> str:
        links = (await machine.ask("status"))["links"]
        return f"{links} links\n{machine.peer.logged()}"

    await until_printed("[1-9] links|does not count this one as a member", read)


# ---------------------------------------------------------------- processes and disks


async def killed(club: Club, random: Random) -> None:
    """Kill one or two processes with SIGKILL, and restart them."""
    victims = random.sample(club.machines, random.randint(1, 2))
    for machine in victims:
        await machine.kill()
    await trio.sleep(random.uniform(0.0, 5.0))
    for machine in victims:
        await club.start(machine)


async def disk_lost(club: Club, random: Random) -> None:
    """Erase a disk, and restart its peer with ``--rejoin``."""
    machine = random.choice(club.machines)
    await prepare_for_loss(club, machine)
    await machine.kill()
    machine.lose_disk()
    await start_with_empty_store(club, machine)
    club.trade(machine)


async def two_disks_lost(club: Club, random: Random) -> None:
    """Erase two witnesses' votes so that finality stalls, then continue the network as advised."""
    victims = random.sample(club.machines, 2)
    for machine in victims:
        await prepare_for_loss(club, machine)
    for machine in victims:
        await machine.kill()
        machine.lose_disk()
    for machine in victims:
        await start_with_empty_store(club, machine)
        club.trade(machine)
    intact = [machine for machine in club.machines if machine not in victims]
    last_word, continuation = (
        await until_printed(
            "`gossipbook (last-word .*?)`.*`gossipbook (continue .*?)`",
            lambda: club.diagnostics(intact[:1]),
        )
    ).groups()
    initiator, *others = intact
    for machine in intact:
        await machine.stop()
    words = [await _run_advised(machine, last_word) for machine in others]
    continuation = continuation.removesuffix(" --word ...")
    await _run_advised(initiator, continuation, *(f"--word={word}" for word in words))
    for machine in victims:
        await machine.stop()
    file = initiator.home / "next.network"
    for machine in (initiator, *others, *victims):
        machine.network.write_bytes(file.read_bytes())
        await club.start(machine)
    file.unlink()


async def _run_advised(machine: Machine, command: str, *more: str) -> str:
    """Run a suggested command, with this machine's files in place of STORE and KEY."""
    files = {"STORE": str(machine.store), "KEY": str(machine.key)}
    try:
        return await machine.command(*(files.get(word, word) for word in command.split()), *more)
    except gb.UsageError as error:
        raise NoAdvice(f"`gossipbook {command}` was suggested, but fails:\n{error}") from None


async def disk_full(club: Club, random: Random) -> None:
    """Move a store to a small tmpfs, and fill it up. If mounting fails, only restart the peer."""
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
        await until_printed("make room|free disk space", lambda: club.diagnostics([machine]))
    finally:
        ballast.unlink()
    await club.until_healthy()


# ---------------------------------------------------------------- clocks


async def clock_wrong(club: Club, random: Random) -> None:
    """Shift a machine's clock by seconds or minutes. If it is off by more than a minute, expect the
    peer to advise correcting it.
    """
    machine = random.choice(club.machines)
    ahead_s = random.choice([-1, 1]) * random.choice([3.0, 40.0, 90.0, 600.0])
    machine.set_clock(ahead_s)
    if abs(ahead_s) > 60:
        begin = len(machine.peer.logged())

        async def read() -> str:
            return f"{await club.diagnostics([machine])}\n{machine.peer.logged()[begin:]}"

        try:
            await until_printed("set (it|the clock)|NTP", read)
        finally:
            machine.set_clock(0.0)
    else:
        await trio.sleep(5.0)
        machine.set_clock(0.0)


# ---------------------------------------------------------------- the network


BLACKHOLED, HELD = Condition(blackholed=True), Condition(held=True)
SLOW = Condition(delay_s=(0.03, 0.12), bytes_per_s=100_000)
FLAPPING = Condition(delay_s=(0.0, 0.02), lasts_s=(0.1, 1.0))


def isolated(condition: Condition) -> Incident:
    """Return an incident that applies this condition between a group and the rest for seconds."""

    async def isolate(club: Club, random: Random) -> None:
        group = random.sample(club.machines, random.randint(1, len(club.machines) // 2))
        club.isolate(group, condition)
        if condition is FLAPPING:
            club.cut(group[0])
        await _wait_and_heal(club, random)

    return isolate


async def one_way_partition(club: Club, random: Random) -> None:
    """Hold back all that one machine sends, while it still receives."""
    machine = random.choice(club.machines)
    for other in club.machines:
        club.conditions.set(HELD, machine.name, other.name)
    await _wait_and_heal(club, random)


async def unreachable(club: Club, random: Random) -> None:
    """Reset a machine's connections, and refuse or ignore new inbound ones."""
    machine = random.choice(club.machines)
    if random.random() < 0.5:
        machine.proxy.refuse()
    else:
        await machine.proxy.drop_syns()
    club.cut(machine)
    await _wait_and_heal(club, random)


async def _wait_and_heal(club: Club, random: Random) -> None:
    """Leave a network fault in place for seconds, perhaps kill and restart peers, then heal it."""
    await trio.sleep(random.uniform(0.5, 4.0))
    if random.random() < 0.5:
        await killed(club, random)
    club.heal()


# ---------------------------------------------------------------- keys and members


async def approve(club: Club, line: str, about: Machine | None = None) -> None:
    """Approve a change at one witness, then run the command that it suggests at other witnesses
    until the change takes effect.

    ``about`` is the machine that the change concerns; it does not approve.
    """
    first, *others = [machine for machine in club.machines if machine is not about]
    text = await ask_as_text(first, line)
    for machine in others:
        if "done" in text:
            return
        has_hint = "counts once it is final" not in text  # a busy machine gives none
        if has_hint:
            line = advice("by witnesses who type `(.*?)`", text)[1]
        text = await ask_as_text(machine, line)
        if not has_hint and "approved" not in text:  # refused, since it has taken effect meanwhile
            await club.until_healthy()
            return
    if "counts once it is final" in text or "waits for the witnesses" in text:  # a busy machine
        await club.until_healthy()
    elif "done" not in text:
        raise NoAdvice(f"all witnesses approved `{line}`, but the last printed:\n{text}")


async def key_lost(club: Club, random: Random) -> None:
    """Delete a key file, then follow the advice to generate a new key and replace the old one."""
    machine = random.choice(club.machines)
    await prepare_for_loss(club, machine)
    key = (await machine.ask("whoami"))["peer_id"]
    await machine.stop()
    machine.key.unlink()
    advice("make one with `gossipbook keygen", await _refusal(club, machine))
    await machine.command("keygen", str(machine.key))
    remedy = advice(
        "give the new one a new store.*`(replace-key .*?)`", await _refusal(club, machine)
    )
    machine.lose_disk()
    await start_with_empty_store(club, machine)
    await approve(club, remedy[1], machine)
    club.history.retire_key(key)
    club.trade(machine)


async def _refusal(club: Club, machine: Machine) -> str:
    """Start a peer that must fail to start, and return its output."""
    try:
        await club.start(machine)
    except ProcessFailed as error:
        return str(error)
    raise NoAdvice(f"{machine.name}'s peer started although it should have failed")


async def same_key_twice(club: Club, random: Random) -> None:
    """Start a second process with the same key and an empty disk, then stop one of the two.

    If the old process is stopped, it later restarts with its outdated store.
    """
    old = random.choice(club.machines)
    new = await club.new_machine(f"{old.name}-new")
    try:
        new.key.write_bytes(old.key.read_bytes())
        new.key.chmod(0o600)
        new.network.write_bytes(old.network.read_bytes())
        await start_with_empty_store(club, new)
        await until_printed(
            "another process uses this key; stop one", lambda: club.diagnostics([new])
        )
        if is_old := random.random() < 0.5:
            await old.stop()
            await until_printed("can sign +yes", lambda: ask_as_text(new, "status"))
            await new.ask("buy 1 95 in TEA")
        await new.stop()
        if is_old:
            await club.start(old)
    finally:
        await new.kill()
        shutil.rmtree(new.home)


async def admitted(club: Club, random: Random) -> None:
    """Admit a new member with the command that its log suggests. Make it a witness, like all."""
    count = len([*club.folder.glob("friend-*.log")])
    machine = await club.new_machine(f"friend-{count + 1}")
    await machine.command("keygen", str(machine.key))
    machine.network.write_bytes(club.machines[0].network.read_bytes())
    club.machines.append(machine)
    await start_with_empty_store(club, machine)
    line = advice("witnesses must type `(.*?)`", machine.peer.logged())[1]
    await approve(club, line, machine)
    await club.until_healthy()
    await approve(club, line.replace("no-witness", "witness"), machine)
    club.trade(machine)


async def removed(club: Club, random: Random) -> None:
    """Remove a member permanently."""
    leaver = random.choice(club.machines)
    key = (await leaver.ask("whoami"))["peer_id"]
    await prepare_for_loss(club, leaver)
    await approve(club, f"remove {key}", leaver)
    club.history.retire_key(key)
    await trio.sleep(2.0)
    await leaver.stop()
    club.machines.remove(leaver)


async def market_listed(club: Club, random: Random) -> None:
    """List a new market while one peer is offline; it returns with the same command and files."""
    symbol, absent = f"TEA-{len(club.symbols)}", random.choice(club.machines)
    await absent.stop()
    await approve(club, f"list {symbol}", absent)
    club.symbols.append(symbol)
    await club.start(absent)


async def units_refined(club: Club, random: Random) -> None:
    """Halve a market's tick size."""
    symbol = random.choice(club.symbols)
    club.ticks[symbol] /= 2
    await approve(club, f"list {symbol} tick {club.ticks[symbol]:f}")


# ---------------------------------------------------------------- member folders


async def handed_over(club: Club, random: Random) -> None:
    """Make another member the sole witness. The next day, it is the first to start."""
    market = club.folder_market
    async with market.day():
        giver, taker = market.witness, random.choice(market.plain_members)
        await _resume_all(market)
        await market.ask(giver, f"admit {taker} witness")
        await _until_witnesses(market, {giver, taker})
        for name in giver, taker:
            await market.ask(name, f"demote {giver}")
        await _until_witnesses(market, {taker})
        market.witness = taker
        await market.stop_all()
        await _resume_all(market)
        await market.trade(*random.sample([*market.running], 2))


async def _until_witnesses(market: FolderMarket, names: set[str]) -> None:
    async def have_all_learned() -> bool:
        for name in market.running:
            members = (await market.ask(name, "members"))["members"]
            if {member["name"] for member in members if "votes" in member} != names:
                return False
        return True

    await market.until(f"the witnesses are {names}", have_all_learned)


async def _resume_all(market: FolderMarket) -> None:
    """Start the witness, which must be able to sign and invite on its own, and then the others."""
    if not await market.run(market.witness):
        logged = market.running[market.witness].logged()
        raise NoAdvice(f"the sole witness {market.witness} cannot resume alone:\n{logged}")
    for name in market.plain_members:
        await market.run(name)


async def laptop_lost(club: Club, random: Random) -> None:
    """Lose a plain member's folder, and then the witness's, of which there is an older copy."""
    market = club.folder_market
    async with market.day():
        folder, copy = market.directory / market.witness, market.directory / "backup"
        shutil.copytree(folder, copy)
        loser = random.choice(market.plain_members)
        await _replace_lost_folder(market, loser)
        await _resume_all(market)
        await market.trade(loser, market.witness)
        await market.stop_all()

        shutil.rmtree(folder)
        copy.rename(folder)
        await market.run(market.witness)
        advice("have them resume their folders", market.running[market.witness].logged())
        for name in sorted(market.plain_members, key=lambda name: name != loser):
            await market.run(name)
        await market.trade(market.witness, loser)


async def _replace_lost_folder(market: FolderMarket, name: str) -> None:
    """Have a member join anew, and a host that is a Python program do what the refusal advises."""
    key = gb.Keypair.load(market.directory / name / "me.key").peer_id
    shutil.rmtree(market.directory / name)
    async with gb.open_folder(market.directory / market.witness) as host:
        funds = host.available("DEMO", key)
        market.commands[name] = "join", host.invite()
        try:
            await market.run(name)
        except ProcessFailed as refusal:
            advised = advice(r"`invite (\S+) lost-key`", str(refusal))[1]
        else:
            raise NoAdvice(f"a second member was admitted as {name}")
        market.commands[name] = "join", host.invite(name=advised, lost_key=True)
        await market.run(name)
        new_key = gb.Keypair.load(market.directory / name / "me.key").peer_id
        assert host.available("DEMO", new_key) == funds, f"{name} has lost funds"
        await market.stop(name)


NETWORK: dict[str, Incident] = {
    "killed": killed,
    "slow": isolated(SLOW),
    "flapping": isolated(FLAPPING),
    "partitioned": isolated(HELD),
    "blackholed": isolated(BLACKHOLED),
    "one_way_partition": one_way_partition,
    "unreachable": unreachable,
}
"""Link and process faults, from which peers recover without an operator."""

INCIDENTS: dict[str, Incident] = NETWORK | {
    incident.__name__: incident
    for incident in (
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
        handed_over,
        laptop_lost,
    )
}
