"""Reports why a long-running command could not start: one sentence, and an exit status from which
a service manager can decide whether to restart it."""

from collections.abc import Iterator
from contextlib import contextmanager

import click

from gossipbook.errors import StoreError, UsageError
from gossipbook.storage.sqlite.files import is_transient


class PermanentFailure(click.ClickException):
    """An option, an address or a file is wrong."""

    exit_code = 2


class TransientFailure(click.ClickException):
    """The same command may succeed later."""

    exit_code = 75  # EX_TEMPFAIL of sysexits.h


@contextmanager
def report_start_failure() -> Iterator[None]:
    """Convert the library's errors into click's, without the usage text."""
    try:
        yield
    except StoreError as error:
        failure = TransientFailure if is_transient(error) else PermanentFailure
        raise failure(str(error)) from None
    except UsageError as error:
        raise PermanentFailure(str(error)) from None
