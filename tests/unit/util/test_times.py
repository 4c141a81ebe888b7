"""The parser of typed times: what it reads, what it refuses, and that it reads our own output."""

import re
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.cli.common.terms import format_time
from gossipbook.services.json_fields import exact
from gossipbook.util.times import parse_hours, parse_time, restore_plus

HALF_PAST_FOUR = datetime(2030, 1, 31, 16, 30, tzinfo=UTC)  # the Thursday of week 5
NO_FORM = "a form that has only one meaning"
MINUTES = st.integers(0, 840) | st.sampled_from([*range(-660, 0, 60), -150, -210, -570])
OFFSETS = MINUTES.map(lambda minutes: timezone(timedelta(minutes=minutes)))
TIMES = st.datetimes(datetime(1000, 1, 2), datetime(9999, 12, 30), timezones=OFFSETS)


@pytest.mark.parametrize(
    "text",
    [
        *("2030-01-31T16:30:00Z", "2030-01-31t16:30z", "2030-01-31 16:30:00 UTC"),
        *("2030-01-31 16:30 gmt", "2030-01-31T17:30+01:00", "2030-01-31 17:30:00 +0100"),
        *("2030-01-31T17:30+01", "2030-01-31 17:30 UTC+1", "2030-01-31T22+05:30"),
        *("2030-01-31T11:30\u221205:00", "2030-1-31 9:30-7", "2030/01/31, 16:30:00,000-00:00"),
        *("20300131T173000+0100", "2030-W05-4T16:30Z", "2030W054T1630Z", "2030-01-31_16:30Z"),
        *(" 2030-01-31\u00a016:30:00.000000999Z\n", "2030-01-31T24:00+07:30"),
        *("2030-01-31T04:30-12:00", "2030-01-31 1730 +01:00", "2030-01-31 24 +0730"),
    ],
)
def test_ordinary_spelling_is_read(text):
    assert parse_time(text) == parse_time(text, require_zone=True) == HALF_PAST_FOUR


@pytest.mark.parametrize(
    ("text", "fields", "missing"),
    [
        ("2030-01-31", (2030, 1, 31), "time of day"),
        ("20300131 UTC", (2030, 1, 31), "time of day"),
        ("2030-W05", (2030, 1, 28), "time of day"),
        ("0001-01-01", (1, 1, 1), "time of day"),
        ("2030-01-31T16", (2030, 1, 31, 16), "time zone"),
        ("9999-12-31 23:59:59.5", (9999, 12, 31, 23, 59, 59, 500_000), "time zone"),
    ],
)
def test_time_without_zone_is_in_utc_unless_a_zone_is_required(text, fields, missing):
    assert parse_time(text) == datetime(*fields, tzinfo=UTC)
    with pytest.raises(gb.UsageError, match=f"it has no {missing}"):
        parse_time(text, require_zone=True)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("2030-01-31T17.30+01:00", "17.30 could mean a fraction of an hour"),
        ("2030-01-31 17,5", "17,5 could mean a fraction of an hour"),
        ("2030-01-31 9.30", "9.30 could mean a fraction of an hour"),
        ("2030-01-31T17.30.00Z", "17.30 could mean a fraction of an hour"),
        ("2030-01-31 09-15", NO_FORM),
        ("2030-01-31T17:30.5Z", NO_FORM),
        ("2030-01-31T1730.5Z", NO_FORM),
        ("01/02/2026", "order of day, month and year"),
        ("31.1.2026 17:30", "order of day, month and year"),
        ("26-01-02", "order of day, month and year"),
        ("2030-01-31 17:30 IST", "the zone name IST"),
        ("2030-01-31 17:30 Europe/Berlin", "the zone name EUROPE/BERLIN"),
        ("2030-01-31 5:30 p.m.", "24-hour clock"),
        ("2030-01-31 5pm", "24-hour clock"),
        ("2030-01-31+01:00", NO_FORM),
        ("2030-01-31-12:00", NO_FORM),
        ("2030-01-31 17 05", NO_FORM),
        ("2030-01-31 12:00 13:00", NO_FORM),
        ("2030-01-31T17:30+5.5", NO_FORM),
        ("2030-01-31T16:49:32+00:19:32", NO_FORM),
        ("2030-01-31T17:30+530", NO_FORM),
        ("2030-01-31T17:30Z+01:00", NO_FORM),
        ("2030-01-31T17:30+14:01", "no zone has the offset +14:01"),
        ("2030-01-31 09:00-17:00", "a range of hours"),
        ("2030-01-31T0900-1300", "a range of hours"),
        ("2030-01-31 9:00-9:45", "a range of hours"),
        ("2030-01-31 09:00-12:00", "a range of hours"),
        ("2030-01-31T17:30+01:60", NO_FORM),
        ("2030-01-31T23:59:60Z", "does not exist"),
        ("2030-01-31T24:01", "does not exist"),
        ("2030-01-31T17:3", NO_FORM),
        ("2030-01-31.5", NO_FORM),
        ("2030-01-31T173", NO_FORM),
        ("2030-01-31T17:30:00:5", NO_FORM),
        ("2030-02-29", "does not exist"),
        ("2030-31-01", "does not exist"),
        ("2030-W53", "does not exist"),
        ("2030-01", NO_FORM),
        ("1896107400", "does not begin with a date"),
        ("0000-01-01", "does not exist"),
        ("20300-01-31", "does not begin with a date"),
        ("0001-01-01T00:00+01:00", "outside the years 1 to 9999"),
        ("9999-12-31T24:00", "outside the years 1 to 9999"),
        ("\uff12\uff10\uff13\uff10-01-31", "does not begin with a date"),
        ("", "does not begin with a date"),
        ("2030-01-31T17:30:00." + "0" * 100, "more than 100 characters"),
    ],
)
def test_ambiguous_or_impossible_time_is_refused_with_cause_and_example(text, cause):
    with pytest.raises(gb.UsageError, match=f"{re.escape(cause)}.*; write 2030-01-31T17:30"):
        parse_time(text)


@given(TIMES, st.sampled_from("T _"), st.sampled_from(["hours", "minutes", "milliseconds", "auto"]))
def test_iso_8601_means_what_it_means_to_python(time, separator, precision):
    text = time.isoformat(separator, precision)
    compact = text[:10].replace("-", "") + text[10:].replace(":", "")
    assert parse_time(text) == parse_time(compact) == datetime.fromisoformat(text)


@pytest.mark.long
@given(TIMES, st.sampled_from(["minutes", "seconds", "auto"]))
def test_plus_that_a_url_turned_into_a_space_is_restored(time, precision):
    text = time.isoformat(" ", precision)
    assert parse_time(restore_plus(text.replace("+", " "))) == datetime.fromisoformat(text)
    assert restore_plus(text[:-6]) == text[:-6]


def test_every_time_that_gossipbook_prints_is_read_back():
    sources = "".join(path.read_text() for path in Path(gb.__file__).parent.rglob("*.py"))
    layouts = set(re.findall(r":(%Y[^}]*%S)\}( UTC)?", sources))
    assert layouts
    time = HALF_PAST_FOUR + timedelta(seconds=7)
    for layout, zone in layouts:
        assert parse_time(f"{time:{layout}}{zone}", require_zone=bool(zone)) == time
    for printed in (time, time + timedelta(milliseconds=120)):
        for write in (exact, format_time, str):
            assert parse_time(write(printed), require_zone=True) == printed


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("+30s", 30), ("+5M", 300), ("+1.5h", 5_400), ("+1d", 86_400), ("+0.001s", 1)],
)
def test_hours_from_now_are_rounded_up_to_a_second(text: str, seconds: int) -> None:
    assert parse_hours(text, now=HALF_PAST_FOUR) == HALF_PAST_FOUR + timedelta(seconds=seconds)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *[(text, "one positive number") for text in ("15m", "-5m", "+5", "+0s", "+1h30m", "5 min")],
        ("+999999999d", "after the year 9999"),
        ("2030-01-31T16:30", "no time zone"),
    ],
)
def test_invalid_hours_are_refused_with_the_cause(text: str, cause: str) -> None:
    with pytest.raises(gb.UsageError, match=cause):
        parse_hours(text, now=HALF_PAST_FOUR)
