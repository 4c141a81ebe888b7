"""Names the cause of a syntax error in TOML, where the parser reports only what it expected."""

import re

from gossipbook.errors import UsageError
from gossipbook.util.times import parse_time

EXAMINED_LENGTH = 1_000  # of a line; some of the patterns take quadratic time

_STRING = re.compile(r""" "(?:[^"\\]|\\.)*+" | (?<![0-9])'[^']*+' """, re.VERBOSE)
_TIME = re.compile(r"=\s*([0-9]{1,4}([-/.])[0-9]{1,2}\2[0-9]{1,4}(?:[Tt\s,].*)?|[0-9]{1,2}:.*)$")
_END = r"\s*(?:[,}\]]|$)"  # of a value

_SLIPS = {
    r"[\u201c\u201d\u201e\u2018\u2019]": 'has {}, a typographic quote; write " instead',
    r"\u00a0": "has a no-break space, as copied from a web page; type an ordinary space instead",
    r"[\u200b-\u200f\u2060\ufeff]": "has the invisible character {!a}; delete it",
    r""""|(?<![0-9])'""": "has a quote that is not closed; close it on the same line",
    r"//|/\*|^;": "has {}; begin a comment with #",
    r";$": "ends with a semicolon; delete it",
    r"(?:^|[{,])[\w\s.-]*:": "has a colon after a key; write key = value",
    r"^\[(?!.*\])|^\[\[(?!.*\]\])": "has a heading that is not closed; add the bracket",
    r"^\[*[\w.-]*(?:[^\x00-\x7f]|[\w-] +[\w-]|[@/+]).*[=\]]": (
        "has a key with spaces or special characters; correct it, or put it in quotes"
    ),
    r"=$": "has no value after =; give one, or delete the line",
    r"=\s*([0-9]+(?:[,' \u202f][0-9]+|\.[0-9]+[.,][0-9]+)[0-9.,]*(?<!,))": (
        'has a separator in the number {}; write only digits and a decimal point, as in "1000.50"'
    ),
    r"=\s*(True|False|TRUE|FALSE)\b": "has {}; write it in lower case",
    rf"=\s*(\.[0-9]+|[0-9]+\.|0[0-9]+){_END}": (
        "has the number {}; write it without leading zeros, and with digits around a point"
    ),
    rf"=\s*([$€£¥]\s*[0-9.]+|[1-9][0-9.]*(?:\s*[$€£¥%]| +[A-Za-z]+)){_END}": (
        "has a unit in {}; write only the number"
    ),
    rf"(?:^(?=.*,$)|[=,]|=\s*\[)\s*(?!(?:true|false|[0-9_]+)\b)(\w[\w /-]*?){_END}": (
        'has text without quotes; write "{}"'
    ),
    r"\{[^}]*$|,\s*\}": "has a table in braces; keep it on one line, without a comma at its end",
    r"=\s*0\s*,\s*0\b|=\s*\(": "has several values; put them in square brackets",
    r"=[^\[]*,$": "ends with a comma; delete it",
    r"[=\[,]\s*\w+\s+\w": "lacks a comma or a line break between two items; add it",
}
"""The message for each common mistake, by its pattern; the first match wins. In the line that is
searched, each string is replaced with 0, and the comment is removed.
"""


def explain(error: str, text: str) -> str:
    """Return a message with the line, cause and remedy for the parser's error about ``text``."""
    lines = text.rstrip().split("\n")
    position = re.search(r"\(at line ([0-9]+), column [0-9]+\)$", error)
    number = min(int(position[1]), len(lines)) if position else len(lines)
    line = lines[number - 1][:EXAMINED_LENGTH]
    if re.match("Cannot (overwrite|declare|redefine|mutate)|Duplicate", error):
        cause = (
            "defines a key or table a second time; remove one, or write [[double brackets]] above "
            "each table of a list"
        )
    elif re.match("Unescaped|Invalid hex", error):
        cause = "has a backslash in a string; write it twice, or use 'single quotes'"
    elif error.startswith("Unclosed array") and not re.search(r"=\s*\[.*\]", line):
        cause = "is in a list that lacks a comma or its closing ]; add it"
    else:
        cause = _find_slip(line) or f"cannot be parsed: {error[:200]}"
    return f"invalid TOML: line {number} {cause} (in {line.strip()[:80]!r})"


def _find_slip(line: str) -> str | None:
    bare = _STRING.sub("0", line).partition("#")[0].strip(" \t")
    if time := _TIME.search(bare):
        try:
            parse_time(time[1], require_zone=True)
        except UsageError as error:
            return f"has an {error}, in quotes"
        return f'has a time that is not in the form of TOML; put it in quotes: "{time[1]}"'
    for pattern, message in _SLIPS.items():
        if match := re.search(pattern, bare):
            return message.format(match[match.lastindex or 0][:80])
    return None
