"""The parser for every time that a user types: in options, at the prompt, in TOML and in URLs.

One strict pattern decides what is a time, and ``fromisoformat`` reads its parts. Alone, that would
read 17.30 as 17:00:00.3, and the offset in 2026-01-31+01:00 as a time of day.
"""

import re
from datetime import UTC, date, datetime, time, timedelta

from gossipbook.errors import UsageError

MAX_TIME_LENGTH = 100  # the longest ordinary spelling has about 40 characters

_TIME = re.compile(
    r"""(?P<date> \d{4} (?: ([-/]) \d\d? \2 \d\d? | \d{4} | -W\d\d (?:-\d)? | W\d{2,3} ) )
        (?: (?: ,?[ ] | [T_] ) (?! \d\d?[ ]?-\d\d?$ )  # 09-15 could be hours and minutes
            (?! (?<=[ ]) (?:0?\d|1[01]):?\d\d [ ]?-12 (?::?00)? $ )  # 09:00-12:00 is a morning
            (?P<clock> \d\d? (?::\d\d)? | \d{4} | (?: \d\d?:\d\d:\d\d | \d{6} ) (?:[.,]\d+)? )
            (?: [ ]? (?:UTC|GMT)? (?P<offset> [-+] (?: \d\d? (?::[0-5]\d)? | \d\d[0-5]\d ) ) )?
        )? (?(offset) | [ ]? (?P<utc> Z | UTC | GMT )? )""",
    re.VERBOSE | re.ASCII,
)
_CAUSES = {
    r"^\d\d?[-/.] ?\d\d?[-/.]": "the order of day, month and year is ambiguous",
    r"^(?![0-9]{4}([-/W]|[0-9]{4}(?!\d)))": "it does not begin with a date as year-month-day",
    r"(?<=[ T])\d\d?[.,]\d+": "{} could mean a fraction of an hour",
    r"(?<=[\d ])[AP]\.?M\b": "{} is not supported, only the 24-hour clock",
    r"(?<=[\d ])(?!UTC|GMT)[A-Z][A-Z_/]+$": "the zone name {} can stand for more than one offset",
    r"\d:?\d\d ?-\d\d:?\d\d$": "it looks like a range of hours",
    r"": "it is not a date, a time of day and a zone in a form that has only one meaning",
}
_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}
# Any other offset to the west is probably the end of a range, as in 09:00-09:45.
_WESTERN_HOURS = {*range(13), 2.5, 3.5, 4.5, 9.5}


def parse_time(text: str, *, require_zone: bool = False) -> datetime:
    """Parse a date or a time, and return it in UTC. Raises UsageError with the cause.

    Text without a zone is in UTC, and a date alone means the start of that day. ``require_zone``
    refuses both, for times such as trading hours, where UTC is rarely what is meant.
    """
    try:
        if len(text) > MAX_TIME_LENGTH:
            raise ValueError(f"it has more than {MAX_TIME_LENGTH} characters")
        return _parse(" ".join(text.upper().replace("\u2212", "-").split()), require_zone)
    except ValueError as error:
        cause = str(error)
    except OverflowError:
        cause = "in UTC, it is outside the years 1 to 9999"
    in_utc = "2030-01-31T16:30:00Z" if require_zone else "2030-01-31 or 2030-01-31T16:30"
    raise UsageError(
        f"invalid time {text[:60]!r}: {cause}; write 2030-01-31T17:30+01:00, or {in_utc} for UTC"
    )


def parse_hours(text: str, *, now: datetime) -> datetime:
    """Parse an opening or closing time: one with a zone, or a duration from ``now``, such as +5m.
    The latter is rounded up to a whole second. Raises UsageError with the cause.
    """
    if not re.fullmatch(r"\+.*|-?[0-9.]+ ?[smhd][a-z]*", text.lower()):
        return parse_time(text, require_zone=True)
    cause = "a time from now is a +, one positive number, and its unit"
    try:
        if text.startswith("+"):
            later = now + parse_duration(text[1:])
            return later + timedelta(microseconds=-later.microsecond % 1_000_000)
    except UsageError:
        pass
    except OverflowError:
        cause = "it is after the year 9999"
    raise UsageError(f"invalid time {text[:60]!r}: {cause}; write +30s, +5m, +1.5h or +1d")


def parse_duration(text: str, *, or_zero: bool = False) -> timedelta:
    """Parse a positive duration such as 30s, 10m, 2h or 1d. Raises UsageError."""
    match = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)([smhd])", text.lower())
    if match and (or_zero or float(match[1])):
        return timedelta(**{_UNITS[match[2]]: float(match[1])})
    raise UsageError(f"{text[:60]!r} is not a duration; write 30s, 10m, 2h or 1d")


def format_duration(duration: timedelta) -> str:
    """Write whole seconds as ``parse_duration`` reads them, in the largest unit that fits."""
    for letter, name in reversed(_UNITS.items()):
        count, rest = divmod(duration, timedelta(**{name: 1}))
        if count and not rest:
            return f"{count}{letter}"
    return f"{duration.total_seconds():g}s"


def restore_plus(text: str) -> str:
    """Restore the sign of an offset in a URL's query, where an unescaped + arrives as a space."""
    return re.sub(r"(:[0-9]{2}(?:[.,][0-9]{1,20})?) {1,2}([0-9]{2}:?[0-9]{2})$", r"\1+\2", text)


def _parse(text: str, require_zone: bool) -> datetime:
    if not (match := _TIME.fullmatch(text)):
        found = next(filter(None, (re.search(pattern, text) for pattern in _CAUSES)))
        raise ValueError(_CAUSES[found.re.pattern].format(found[0]))
    day = match["date"] if "W" in match["date"] else _padded(match["date"].replace("/", "-"))
    clock = _padded(match["clock"] or "0")
    is_end_of_day = re.fullmatch(r"24[:.,0]*", clock)  # which `time` reads as the same day's start
    clock = ("00" if is_end_of_day else clock) + _padded(match["offset"] or "+0")
    try:
        result = datetime.combine(date.fromisoformat(day), time.fromisoformat(clock))
    except ValueError:
        raise ValueError("that date, time of day or offset does not exist") from None
    hours = (result.utcoffset() or timedelta()) / timedelta(hours=1)
    if not (0 <= hours <= 14 or -hours in _WESTERN_HOURS):
        raise ValueError(f"no zone has the offset {match['offset']}; a range of hours is no time")
    if require_zone and not (match["clock"] and (match["offset"] or match["utc"])):
        raise ValueError(f"it has no time {'zone' if match['clock'] else 'of day'}")
    return (result + timedelta(days=1 if is_end_of_day else 0)).astimezone(UTC)


def _padded(text: str) -> str:
    """Give each number of one digit, except a fraction, a leading zero."""
    return re.sub(r"(?<![\d.,])(?=\d(?!\d))", "0", text)
