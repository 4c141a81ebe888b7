"""Gives a test the log handlers of a user's program, in place of those that pytest installs.

The fixture ``restored_log_handlers`` undoes that after the test.
"""

import logging


def use_log_handlers(*handlers):
    """Make these the only handlers. With none, the program has not configured logging."""
    logging.root.handlers = [*handlers]
