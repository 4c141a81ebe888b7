"""Warnings of the simulator and the test kit, which no filter turns into errors.

Many projects test with ``-W error``. An ordinary warning about a call that has always returned
would fail their tests at an upgrade, and one in a decorator would end pytest's whole collection.
"""

import sys
import warnings
from traceback import walk_stack


def advise(text: str, *, stacklevel: int) -> None:
    """Issue a ``UserWarning`` as ``warnings.warn`` does. If a filter raises it, only show it."""
    try:
        warnings.warn(text, stacklevel=stacklevel + 1)
    except UserWarning as warning:
        callers = list(walk_stack(sys._getframe(1)))[:stacklevel]
        frame, line = callers[-1]
        _show(warning, frame.f_code.co_filename, line)


def _show(warning: UserWarning, filename: str, line: int) -> None:
    warnings.showwarning(warning, UserWarning, filename, line)
