"""The parser for every time that a user types: in options, at the prompt, in TOML and in URLs.

It reads ISO 8601, RFC 3339 and the times that gossipbook prints. Text with more than one plausible
meaning is refused. The standard library's ISO parser is not used: it reads 17.30 as 17:00:00.3, and
the offset in 2026-01-31+01:00 as a time of day, and its grammar differs between Python versions.
"""

import re
from datetime import UTC, date, datetime, timedelta

from gossipbook.errors import UsageError

MAX_TIME_LENGTH = 100  # the longest ordinary spelling has about 40 characters

_DATE = re.compile(
    r"""(?P<year>[0-9]{4})
        (?: (?P<mark>[-/]) (?P<month>[0-9]{1,2}) (?P=mark) (?P<day>[0-9]{1,2})
          | (?P<month_and_day>[0-9]{4})
          | (?P<dash>-?) W (?P<week>[0-9]{2}) (?: (?P=dash) (?P<weekday>[0-9]) )?
        ) (?![0-9])""",
    re.VERBOSE,
)
_CLOCK = re.compile(
    r"""(?: ,?[ ] | [T_] | [/@,.] (?=[0-9]{2}:) )
        (?P<digits> [0-9]{1,2} (?: :[0-9]{2} ){0,2} | (?:[0-9]{2}){2,3} ) (?![0-9:])
        (?: [.,] (?P<fraction>[0-9]+) )?""",
    re.VERBOSE,
)
_OFFSET = re.compile(
    r"""(?:UTC|GMT)? (?P<sign>[-+\u2212])
        (?P<digits> [0-9]{1,2} (?: :[0-9]{2} ){0,2} | (?:[0-9]{2}){2,3} )""",
    re.VERBOSE,
)
_UNITS = {
    "s": timedelta(seconds=1),
    "m": timedelta(minutes=1),
    "h": timedelta(hours=1),
    "d": timedelta(days=1),
}
_UTC_NAMES = ("Z", "UTC", "GMT")
_MAX_OFFSET = timedelta(hours=14)
# Listed one by one, because any other is probably the end of a range, as in 09:00-09:45.
_WESTERN_OFFSETS = {timedelta(hours=hours) for hours in (*range(13), 2.5, 3.5, 4.5, 9.5)}


def parse_time(text: str, *, require_zone: bool = False) -> datetime:
    """Parse a date or a time, and return it in UTC. Raises UsageError with the cause.

    Text without a zone is in UTC, and a date alone means the start of that day. ``require_zone``
    refuses both, for times such as trading hours, where UTC is rarely what is meant.
    """
    try:
        if len(text) > MAX_TIME_LENGTH:
            raise UsageError(f"it has more than {MAX_TIME_LENGTH} characters")
        return _parse(" ".join(text.upper().split()), require_zone)
    except UsageError as error:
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
            time = now + parse_duration(text[1:])
            return time + timedelta(microseconds=-time.microsecond % 1_000_000)
    except UsageError:
        pass
    except OverflowError:
        cause = "it is after the year 9999"
    raise UsageError(f"invalid time {text[:60]!r}: {cause}; write +30s, +5m, +1.5h or +1d")


def parse_duration(text: str) -> timedelta:
    """Parse a positive duration such as 30s, 10m, 2h or 1d. Raises UsageError."""
    match = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)([smhd])", text.lower())
    if match and float(match[1]):
        return float(match[1]) * _UNITS[match[2]]
    raise UsageError(f"{text[:60]!r} is not a duration; write 30s, 10m, 2h or 1d")


def restore_plus(text: str) -> str:
    """Restore the sign of an offset in a URL's query, where an unescaped + arrives as a space."""
    return re.sub(r"(:[0-9]{2}(?:[.,][0-9]{1,20})?) {1,2}([0-9]{2}:?[0-9]{2})$", r"\1+\2", text)


def _parse(text: str, require_zone: bool) -> datetime:
    day = _DATE.match(text)
    if day is None:
        raise UsageError(_why_no_date(text))
    midnight = _read_date(day)
    clock = _CLOCK.match(text, day.end())
    if clock is None:
        _check_date_alone(text[day.end() :].strip(), require_zone)
        return midnight
    time_of_day = _read_clock(clock)
    zone = text[clock.end() :].strip()
    if len(clock["digits"]) <= 2 and re.fullmatch("-[0-9]{1,2}", zone):
        raise UsageError(f"{zone} after an hour could be an offset or minutes")
    if re.fullmatch(r",? (0?[0-9]|1[01]):?[0-9]{2} ?-12(:?00)?", text[day.end() :]):
        raise UsageError("it looks like a range of hours")  # nobody lives at the offset -12:00
    if require_zone and not zone:
        raise UsageError("it has no time zone")
    return midnight + (time_of_day - _read_offset(zone))


def _why_no_date(text: str) -> str:
    if re.match(r"[0-9]{1,2}[-/.] ?[0-9]{1,2}[-/.]", text):
        return "the order of day, month and year is ambiguous"
    if re.fullmatch(r"[0-9]{9,}(\.[0-9]+)?", text):
        return "a plain number is ambiguous"
    if re.match(r"[-+]?[0-9]{5,}-|[-+][0-9]{4}-", text):
        return "the year is not from 0001 to 9999"
    if re.fullmatch(r"[0-9]{4}([-/][0-9]{1,2})?", text):
        return "the date has no day"
    return "it does not begin with a date as year-month-day"


def _read_date(match: re.Match[str]) -> datetime:
    year = int(match["year"])
    if year == 0:
        raise UsageError("the year is not from 0001 to 9999")
    try:
        if match["week"]:
            day = date.fromisocalendar(year, int(match["week"]), int(match["weekday"] or 1))
        elif match["month_and_day"]:
            day = date(year, *divmod(int(match["month_and_day"]), 100))
        else:
            day = date(year, int(match["month"]), int(match["day"]))
    except ValueError:
        order = "year-week-day" if match["week"] else "year-month-day"
        raise UsageError(f"the date {match[0]} does not exist as {order}") from None
    return datetime(day.year, day.month, day.day, tzinfo=UTC)


def _check_date_alone(rest: str, require_zone: bool) -> None:
    """Check the text after a date that is not followed by a valid time of day."""
    if _OFFSET.fullmatch(rest):
        raise UsageError(f"{rest} after a date could be an offset or a time of day")
    if rest and rest not in _UTC_NAMES:
        raise UsageError(f"{rest!r} is not a time of day as hours:minutes")
    if require_zone:
        raise UsageError("it has no time of day")


def _read_clock(match: re.Match[str]) -> timedelta:
    numbers, fraction = _split(match["digits"]), match["fraction"] or ""
    if fraction and len(numbers) < 3:
        unit = "an hour" if len(numbers) == 1 else "a minute"
        raise UsageError(f"{match[0].lstrip('T_/@,. ')} could mean a fraction of {unit}")
    microseconds = int(fraction[:6].ljust(6, "0"))
    time_of_day = _duration(*numbers) + timedelta(microseconds=microseconds)
    if time_of_day > timedelta(hours=24):
        raise UsageError(f"{match['digits']} is after 24:00")
    return time_of_day


def _read_offset(zone: str) -> timedelta:
    if not zone or zone in _UTC_NAMES:
        return timedelta()
    match = _OFFSET.fullmatch(zone)
    if match is None:
        raise UsageError(_why_no_offset(zone))
    offset = _duration(*_split(match["digits"]))
    if match["sign"] != "+" and offset not in _WESTERN_OFFSETS:
        raise UsageError(f"no time zone has the offset {zone}, and a range of hours is not a time")
    if offset > _MAX_OFFSET:
        raise UsageError(f"no time zone has the offset {zone}")
    return offset if match["sign"] == "+" else -offset


def _why_no_offset(zone: str) -> str:
    if re.match(r"[AP]\.?M\b", zone):
        return "AM and PM are not supported, only the 24-hour clock"
    if re.fullmatch(r"[A-Z]{2,5}|[A-Z]+/[A-Z_/]+", zone):
        return f"the zone name {zone} can stand for more than one offset"
    if re.fullmatch(r"[0-9:]+", zone):
        return f"the offset {zone} has no sign"
    return f"{zone!r} is not a time zone"


def _split(digits: str) -> list[int]:
    """Split hours and optional minutes and seconds, written with or without colons."""
    return [int(number) for number in re.findall("[0-9]{1,2}", digits)]


def _duration(hours: int, minutes: int = 0, seconds: int = 0) -> timedelta:
    if max(minutes, seconds) > 59:
        raise UsageError(f"minutes and seconds end at 59, not {max(minutes, seconds)}")
    return timedelta(hours=hours, minutes=minutes, seconds=seconds)
