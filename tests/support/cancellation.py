"""Exhaustive cancellation testing: cancels an operation after each possible scheduler step.

In one step, a trio task runs until its next checkpoint. ``cancelled_after(k, operate)`` runs an
operation and cancels it once all tasks together have taken k more steps. A test that tries k = 0,
1, 2, ... until the operation completes has cancelled it in every reachable state. That includes
states caused by another task's progress, such as a store that has finished a write before the
caller is notified.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio


@dataclass
class Attempt[T]:
    """One run of an operation under ``cancelled_after``."""

    was_interrupted: bool
    """Whether the cancellation arrived before the operation finished."""
    cancelled: bool
    """Whether the operation raised ``Cancelled``."""
    result: T | None
    """The operation's return value, if any."""
    error: Exception | None
    """The exception that the operation raised, if any."""
    situation: object
    """The result of ``where`` at the moment of cancellation."""


async def cancelled_after[T](
    step_count: int,
    operate: Callable[[], Awaitable[T]],
    *,
    where: Callable[[], object] | None = None,
) -> Attempt[T]:
    """Run ``operate``, and cancel it after ``step_count`` steps (0: before it starts).

    ``where`` describes the state at that moment. By default it returns the number of steps that the
    operation's own task has taken.
    """
    attempt: Attempt[T] = Attempt(False, False, None, None, None)
    with trio.CancelScope() as scope:
        canceller = _StepCanceller(step_count, scope, attempt, where)
        trio.lowlevel.add_instrument(canceller)
        try:
            canceller.cancel_if_due()
            attempt.result = await operate()
        except trio.Cancelled:
            attempt.cancelled = True
            raise
        except Exception as error:
            attempt.error = error
        finally:
            trio.lowlevel.remove_instrument(canceller)
    attempt.cancelled |= scope.cancelled_caught  # a nursery may wrap it in an exception group
    return attempt


class _StepCanceller(trio.abc.Instrument):
    """An instrument that cancels a scope after a given number of scheduler steps."""

    def __init__[T](
        self,
        step_count: int,
        scope: trio.CancelScope,
        attempt: Attempt[T],
        where: Callable[[], object] | None,
    ) -> None:
        self._steps_left = step_count
        self._scope = scope
        self._attempt = attempt
        self._where = where or (lambda: self._own_steps)
        self._task = trio.lowlevel.current_task()
        self._own_steps = 0

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        self._own_steps += task is self._task
        self._steps_left -= 1
        self.cancel_if_due()

    def cancel_if_due(self) -> None:
        if self._steps_left == 0:
            self._attempt.was_interrupted = True
            self._attempt.situation = self._where()
            self._scope.cancel()
