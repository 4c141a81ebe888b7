"""Reports why a long-running command could not start.

The exit status lets a service manager decide whether to restart the command.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import click

from gossipbook.errors import StoreError, Unreachable, UsageError
from gossipbook.storage.environment import is_transient


class PermanentFailure(click.ClickException):
    """A failure that a retry cannot fix: an invalid option, address or file."""

    exit_code = 2


class TransientFailure(click.ClickException):
    """A failure after which the same command may succeed later."""

    exit_code = 75  # EX_TEMPFAIL of sysexits.h


@contextmanager
def report_start_failure() -> Iterator[None]:
    """Convert the library's errors into click's, without the usage text."""
    try:
        yield
    except StoreError as error:
        raise failure_for(error, str(error)) from None
    except Unreachable as error:
        raise TransientFailure(str(error)) from None
    except UsageError as error:
        raise PermanentFailure(str(error)) from None


def failure_for(error: Exception, message: str) -> click.ClickException:
    return TransientFailure(message) if is_transient(error) else PermanentFailure(message)
