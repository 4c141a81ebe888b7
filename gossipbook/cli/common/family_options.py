"""The options with which `gossipbook peer` and `start` define a family of markets."""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import timedelta
from typing import Any

import click

import gossipbook as gb
from gossipbook.genesis.family import family_symbol_of
from gossipbook.util.times import format_duration, parse_duration


def check_families(context: object, param: object, given: str | tuple[str, ...] | None) -> object:
    """Validate ``--family``, before the other words of an expanded star cause another error."""
    for symbol in [given] if isinstance(given, str) else given or ():
        if symbol != family_symbol_of(symbol):
            raise click.UsageError(
                f"--family {symbol} does not end with /*; write --family 'ITEM/*', or --family '*' "
                "for any symbol, in quotes, or the shell replaces the star with names of files"
            )
    return given


def _read_duration(context: object, param: object, text: str | None) -> timedelta | None:
    return None if text is None else parse_duration(text, or_zero=True)


def slot_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that a command receives as the fields of ``SlotOptions``."""
    options = (
        click.option(
            "--every",
            metavar="DURATION",
            callback=_read_duration,
            help="With --family: its markets are slots, and one closes in each such period.",
        ),
        click.option(
            "--ahead", type=int, metavar="N", help="With --every: the open slots. Default: 1."
        ),
        click.option(
            "--offset",
            metavar="DURATION",
            callback=_read_duration,
            help="With --every: slots close this much later. Daily ones otherwise at 00:00 UTC.",
        ),
    )
    for option in reversed(options):
        command = option(command)
    return command


@dataclass(frozen=True, slots=True)
class SlotOptions:
    """The values of ``slot_options``, which apply to each ``--family``."""

    every: timedelta | None = None
    ahead: int | None = None
    offset: timedelta | None = None

    @staticmethod
    def of(market: gb.Market) -> SlotOptions:
        return SlotOptions(market.every, market.ahead, market.offset)

    def refuse_without_family(self) -> None:
        """Raise click's UsageError if any of these options is given."""
        if self != SlotOptions():
            raise click.UsageError("--every, --ahead and --offset need --family 'PREFIX/*'")

    def terms(self) -> dict[str, Any]:
        """Return the arguments of ``Market`` that make it a family."""
        return {"family": True, **asdict(self)}

    def words(self) -> list[str]:
        """Return the options that differ from their defaults."""
        words = ["--every", format_duration(self.every)] if self.every else []
        if self.ahead not in (None, 1):
            words += ["--ahead", str(self.ahead)]
        if self.offset:
            words += ["--offset", format_duration(self.offset)]
        return words
