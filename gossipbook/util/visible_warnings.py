"""Warnings that a user must see, although a library is silent until logging is configured."""

import logging

from gossipbook.util.printing import print_to_stderr


def print_if_unconfigured(text: str, logger_name: str = "gossipbook.peer") -> None:
    """Print a warning on stderr, unless the application has configured or disabled logging."""
    logger = logging.getLogger(logger_name)
    handlers = (*logger.handlers, *logging.getLogger("gossipbook").handlers, *logging.root.handlers)
    is_unconfigured = all(isinstance(handler, logging.NullHandler) for handler in handlers)
    if is_unconfigured and logger.isEnabledFor(logging.WARNING):
        print_to_stderr(f"gossipbook: {text}")  # ``warnings`` could raise instead
