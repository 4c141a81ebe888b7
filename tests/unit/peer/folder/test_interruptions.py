"""Wherever a call is killed, cancelled or interrupted, the same call resumes its folder."""

import itertools
from functools import partial

import pytest
import trio
from support.cancellation import cancelled_after
from support.interrupts import lines_of, outcome_of_ctrl_c
from support.programs import run_python
from unit.peer.folder.killed import run

import gossipbook as gb

pytestmark = pytest.mark.long


async def kill_everywhere(directory, *invitation):
    killing = partial(run_python, "-m", "unit.peer.folder.killed", *invitation, cwd=directory)
    done = await trio.to_thread.run_sync(killing)
    assert done.returncode == 0, done.stderr


async def cancel_everywhere(directory, *invitation, stride):
    """Cancel at the steps of one whole call, the last first. Each join makes the next ones longer,
    so counting up until one completes might never end.
    """
    counter = StepCounter()
    trio.lowlevel.add_instrument(counter)
    await run(directory / "m", *invitation)
    trio.lowlevel.remove_instrument(counter)
    for step_count in reversed(range(0, counter.count, stride)):
        call = partial(run, directory / f"m{step_count}", *invitation)
        assert (await cancelled_after(step_count, call)).error is None


class StepCounter(trio.abc.Instrument):
    count = 0

    def after_task_step(self, task):
        self.count += 1


async def resume_all(directory, *invitation):
    """Resume each folder, and return their keys."""
    keys, limiter = set(), trio.CapacityLimiter(4)

    async def resume(folder):
        async with limiter:
            with trio.fail_after(60):
                keys.add(await run(folder, *invitation))

    async with trio.open_nursery() as nursery:
        for folder in directory.glob("m*"):
            nursery.start_soon(resume, folder)
    return keys


def every_way(*, stride):
    """Parametrize a test by interruption. CI only cancels, after every ``stride`` steps."""
    return pytest.mark.parametrize(
        "interrupt",
        [
            pytest.param(kill_everywhere, id="kill", marks=pytest.mark.release),
            pytest.param(partial(cancel_everywhere, stride=stride), id="cancel"),
            pytest.param(
                partial(cancel_everywhere, stride=1), id="each step", marks=pytest.mark.soak
            ),
        ],
    )


@pytest.mark.trio
@every_way(stride=4)
async def test_interrupted_start_is_resumed_without_a_recovery(tmp_path, interrupt):
    await interrupt(tmp_path)
    assert len(await resume_all(tmp_path)) > 10


@pytest.mark.release
@pytest.mark.trio
@every_way(stride=6)
async def test_interrupted_join_is_resumed_with_one_key_and_one_use(tmp_path, interrupt):
    async with gb.start_market(tmp_path / "ann", listen="127.0.0.1:0") as ann:
        invitation = ann.invite(uses=1_000)
        await interrupt(tmp_path, invitation)
        keys = await resume_all(tmp_path, invitation)
        (issued,) = ann._inviter.open_invitations()
        assert len(keys) > 10 and keys == issued.guests == {*ann.membership.members} - {ann.peer_id}


async def visit_all(directory, seen):
    """Start, join and reopen. ``seen`` gets the exceptions that the founder's block sees."""
    async with gb.start_market(directory / "ann", listen="127.0.0.1:0") as ann:
        try:
            assert ann.can_submit
            invitation = ann.invite()
            for _ in "join", "return":
                async with gb.join_market(invitation, directory / "bob") as bob:
                    await bob.place(gb.LimitOrder("DEMO", "buy", price=1, quantity=1))
            async with gb.open_folder(directory / "bob"):
                pass
        except BaseException as error:
            seen.add(type(error))
            raise


@pytest.mark.parametrize("stride", [40, pytest.param(1, marks=pytest.mark.soak)])
def test_ctrl_c_at_any_line_is_a_plain_interrupt_and_leaves_folders_that_resume(tmp_path, stride):
    directories, seen = (tmp_path / str(number) for number in itertools.count()), set()
    lines = lines_of(partial(trio.run, visit_all, next(directories), seen), "peer/folder")
    assert len(lines) > 200
    for line, directory in zip(lines[::-stride], directories, strict=False):
        program = partial(trio.run, visit_all, directory, seen)
        assert outcome_of_ctrl_c(program, line) is KeyboardInterrupt, line
        assert seen <= {KeyboardInterrupt}, line
        program()
