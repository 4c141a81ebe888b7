"""Wherever a first start or join is killed or cancelled, the same call resumes its folder."""

from functools import partial

import pytest
import trio
from support.cancellation import cancelled_after
from support.programs import run_python
from unit.folder.killed import run

import gossipbook as gb

pytestmark = [pytest.mark.long, pytest.mark.trio]


async def kill_everywhere(directory, *invitation):
    killing = partial(run_python, "-m", "unit.folder.killed", *invitation, cwd=directory)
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
    """Parametrize a test by interruption. CI cancels only after every ``stride`` steps."""
    return pytest.mark.parametrize(
        "interrupt",
        [
            pytest.param(kill_everywhere, id="kill"),
            pytest.param(partial(cancel_everywhere, stride=stride), id="cancel"),
            pytest.param(
                partial(cancel_everywhere, stride=1), id="each step", marks=pytest.mark.soak
            ),
        ],
    )


@every_way(stride=4)
async def test_interrupted_start_is_resumed_without_a_recovery(tmp_path, interrupt):
    await interrupt(tmp_path)
    assert len(await resume_all(tmp_path)) > 10


@every_way(stride=6)
async def test_interrupted_join_is_resumed_with_one_key_and_one_use(tmp_path, interrupt):
    async with gb.start_market(tmp_path / "ann", listen="127.0.0.1:0") as ann:
        invitation = ann.invite(uses=1_000)
        await interrupt(tmp_path, invitation)
        keys = await resume_all(tmp_path, invitation)
        (issued,) = ann._inviter.open_invitations()
        assert len(keys) > 10 and keys == issued.guests == {*ann.membership.members} - {ann.peer_id}
