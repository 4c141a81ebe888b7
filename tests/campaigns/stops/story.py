"""The three parts of a story: the past of its case, the runs that are stopped, and the last run,
which repeats the same command and must bring all of Ann's orders to trade exactly once.
"""

from functools import partial

import trio
from campaigns.stops.cases import COMMANDS, NEW_DISKS, PLAIN_COPIES, RECOVERIES, Procedure
from campaigns.stops.judge import QUANTITIES, Fault
from campaigns.stops.steps import Run
from campaigns.stops.world import KEYS, until
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.commands.continuation import continue_with
from gossipbook.cli.commands.store import backup
from gossipbook.replica.checkpoint import CheckpointCertificate

PATIENCE_S = 90
"""Twice the longest wait of a recovery."""
SETTLE_S = 3


class CommandFailed(Exception):
    """A command has exited with an error."""


# ---------------------------------------------------------------- the past


async def live_past(world):
    """Bring a new world to the point at which its procedure begins."""
    procedure = world.case.procedure
    if procedure == Procedure.FIRST:
        return
    world.start(*world.kind.others)
    await trio.sleep(SETTLE_S)
    if procedure == Procedure.JOIN:
        await _prune(world)
        return
    await _trade(world, orders=0)
    world.is_new_network = False
    if procedure in {*RECOVERIES, Procedure.BACKUP} - {Procedure.LOST_PART}:
        await world.crash("cat")
    await _trade(world, orders=1)
    if procedure == Procedure.BACKUP:
        return
    if procedure == Procedure.RESTORED:
        _back_up(world)
    if procedure in PLAIN_COPIES:
        world.ann.save_store(world.ann.folder / "backup")
    if procedure == Procedure.LOST_PART:
        await world.crash("cat")
    await _trade(world, orders=2)
    await world.crash(*world.kind.others)
    if procedure in RECOVERIES:
        _lose_store(world)
    if procedure == Procedure.FOLLOW:
        _continue(world, world.bob)
        _adopt_network(world, world.bob)


async def _trade(world, *, orders):
    world.begin_process()
    async with world.app(orders) as peer:
        await until(lambda: world.bought(final=world.has_witnesses) == sum(QUANTITIES[:orders]))
        if orders:
            await _prune(world)
        if world.kind.has_autopilot:
            await until(lambda: len(peer.membership.witnesses) == 3)
        await trio.sleep(SETTLE_S)
        if world.kind.has_autopilot:
            peer._driver.cut_off()  # so that she keeps her seat


async def _prune(world):
    """If the network prunes, let Bob submit until he has pruned all that is final now."""
    if not world.kind.prunes:
        return
    peer = world.bob.process.peer
    replica = peer.running.replica
    latest_seal = replica.sealed.number
    while replica.checkpoints[0].number <= latest_seal:
        await peer.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1), retry=True)
        await trio.sleep(0.5)


def _lose_store(world):
    """Delete Ann's store, and restore her backup or copy if she has one."""
    world.ann.delete_store()
    if world.case.procedure in NEW_DISKS:
        (world.ann.folder / "me.watermark").unlink()
    if (saved := world.ann.folder / "backup").exists():
        world.ann.restore_store(saved)


# ---------------------------------------------------------------- the runs


async def stopped_run(world, stop):
    """Run Ann's program or command until ``stop``, or else to its end. Return the run."""
    world.start(*world.case.online)
    await trio.sleep(0.5)
    world.begin_process()
    run = Run(world, stop)
    program = _run_command if world.case.procedure in COMMANDS else _run_app
    await _reporting_errors(world, partial(run.play, partial(program, world)))
    return run


async def last_run(world):
    """Repeat the procedure to its end. Return the seconds until all orders had traded."""
    began_s = trio.current_time()
    with trio.move_on_after(PATIENCE_S) as patience:
        await _reporting_errors(world, partial(_finish, world))
    if patience.cancelled_caught:
        world.judge.report(Fault.HANG, f"her last warnings: {world.ann.process.warnings[-2:]}")
    return trio.current_time() - began_s


async def _reporting_errors(world, program):
    try:
        await program()
    except* gb.IdentityForked as errors:
        world.judge.report(Fault.FORK, str(errors.exceptions[0]))
    except* (gb.GossipbookError, CommandFailed) as errors:
        world.judge.report(Fault.REFUSAL, repr(errors.exceptions[0]))


async def _run_app(world):
    with trio.move_on_after(PATIENCE_S if "bob" in world.case.online else world.case.safe_wait_s):
        async with world.app(len(QUANTITIES)):
            await trio.sleep(0.6)


async def _finish(world):
    if world.case.procedure in COMMANDS:
        await _finish_command(world)
    if delay_s := world.case.holders_delay_s:
        await world.crash(*world.kind.holders)
    world.start(*world.kind.holders, after_s=delay_s)
    world.start("cat")
    await trio.sleep(0.1)
    world.begin_process()
    async with world.app(len(QUANTITIES)) as peer:
        try:
            await until(lambda: world.judge.faults or _has_settled(world, peer))
            await trio.sleep(0.5)
        finally:
            if not world.judge.faults:
                world.judge.check_orders(world.bought(final=False))
            world.cut_off_ann()  # a departure would only cost time


def _has_settled(world, peer):
    has_traded = world.bought(final=world.has_witnesses) >= QUANTITIES[-1]
    return has_traded and peer.root == world.bob.process.peer.root


# ---------------------------------------------------------------- the commands


async def _run_command(world):
    if world.case.procedure == Procedure.BACKUP:
        _back_up(world)
    else:
        _continue(world, world.ann)


async def _finish_command(world):
    """Repeat the command, and put its result to use."""
    world.begin_process()
    await _run_command(world)
    if world.case.procedure == Procedure.CONTINUE:
        _adopt_network(world, world.ann)
    else:
        world.start(*world.kind.holders)
        await _trade(world, orders=2)
        _lose_store(world)


def _back_up(world):
    target = world.ann.folder / "backup"
    if not target.exists():  # a backup that has its name must be complete
        _invoke(backup, world.ann.folder / "me.db", target)


def _continue(world, machine):
    arguments = [machine.folder / "me.db"]
    if not world.has_witnesses:
        terms = world.folder / "terms.network"
        terms.unlink(missing_ok=True)
        world.genesis.changed(witnesses=[KEYS["bob"].peer_id]).save(terms)
        arguments.append(terms)
    _invoke(continue_with, *arguments, "--accept-loss", "--output", machine.folder / "next.network")


def _adopt_network(world, founder):
    path = founder.folder / "next.network"
    world.genesis = gb.Genesis.load(path)
    world.checkpoint = CheckpointCertificate.first(world.genesis).name(world.genesis.network_id)
    if world.kind.host:
        for machine in world.machines.values():
            machine.adopt_network(path.read_bytes())


def _invoke(command, *arguments):
    result = CliRunner().invoke(command, list(map(str, arguments)), catch_exceptions=False)
    if result.output.endswith("Aborted!\n"):  # click has caught Ctrl-C
        raise KeyboardInterrupt
    if result.exit_code:
        raise CommandFailed(result.output)
