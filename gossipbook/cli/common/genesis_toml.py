"""Parses the TOML file that describes a network.

Unknown keys are errors: ignoring a misspelt `tick_size` would silently define a different market.
"""

from collections.abc import Sequence
from contextlib import suppress
from difflib import get_close_matches
from typing import Any

import gossipbook as gb
from gossipbook.cli.common.market_toml import MARKET_KEYS, dotted_key, make_market, read_time
from gossipbook.cli.common.output import printable
from gossipbook.genesis.amounts import shorten
from gossipbook.genesis.member_names import composed, name_key, with_composed_names
from gossipbook.genesis.network import WITNESS_TERMS, needs_witnesses
from gossipbook.identity import is_valid_peer_id
from gossipbook.util.toml import read_table

OPTIONS = ("start", "members", "witnesses", *WITNESS_TERMS)


def read_toml(path: str) -> gb.Genesis:
    """Return the network that a TOML file describes. Raises UsageError, prefixed with the path."""
    try:
        return make_genesis(read_table(path))
    except FileNotFoundError:
        raise gb.UsageError(
            f"there is no file {path!r}; `gossipbook genesis --example` prints one to start from"
        ) from None
    except (OSError, ValueError) as error:  # UsageError and decoding errors are ValueErrors
        raise gb.UsageError(f"{path}: {error}") from None


def make_genesis(table: dict[str, Any]) -> gb.Genesis:
    """Return the network that a parsed TOML file describes. Raises UsageError."""
    if misplaced_terms := table.keys() & set(MARKET_KEYS):
        raise gb.UsageError(
            f"{min(misplaced_terms)} belongs to a market; write it below that market's "
            "[[markets]], without a [heading] of its own"
        )
    check_keys("the file", table, required=("name", "markets"), optional=OPTIONS)
    markets, members = table["markets"], table.get("members")
    if not isinstance(markets, list) or not all(isinstance(market, dict) for market in markets):
        raise gb.UsageError("markets is not a list of tables; write [[markets]] above each market")
    for number, market in enumerate(markets, 1):
        if misplaced := market.keys() & {"name", *OPTIONS}:
            raise gb.UsageError(
                f"{min(misplaced)} is below a [[markets]], so it is read as part of that market; "
                "move it above the first [[markets]]"
            )
        check_keys(f"market {number}", market, required=("symbol",), optional=MARKET_KEYS)
    if members in ({}, []):
        raise gb.UsageError("members is empty; add a member, or remove it to let anyone trade")
    if isinstance(members, dict):
        for key in sorted(members.keys() & set(MARKET_KEYS)):
            if not isinstance(members[key], str) or len(members[key]) != 64:
                raise gb.UsageError(f"{key} is below [members]; move it below its [[markets]]")
        options = members.keys() & {"name", *OPTIONS}
        if misplaced := [option for option in options if len(str(members[option])) != 64]:
            raise gb.UsageError(
                f"{min(misplaced)} is below [members], where it would be the name of a member; "
                "move it above the first table"
            )
        members = read_members(members)
    elif isinstance(members, list):
        members = [peer_id(digits) for digits in members]
    elif members is not None:
        raise gb.UsageError(
            f'members is {shorten(members)}; write [members] and below it alice = "ID"'
        )
    start = read_time(table.get("start"), "start")
    named = members if isinstance(members, dict) else {}
    witnesses = table.get("witnesses")
    if witnesses is not None:
        if not isinstance(witnesses, list) or not all(type(name) is str for name in witnesses):
            raise gb.UsageError(
                f"witnesses = {shorten(witnesses)} is not a list of names; write "
                'witnesses = ["alice", "bob"]'
            )
        witnesses = [named.get(composed(name)) or _key_of(name, named) for name in witnesses]
    given = {key: table[key] for key in WITNESS_TERMS if key in table}
    if given and not witnesses:  # also with the default value, which `Genesis` takes for omitted
        raise needs_witnesses(min(given))
    markets = [make_market(market, named) for market in markets]
    name = composed(table["name"])
    return gb.Genesis(name, markets, members, start, witnesses=witnesses, **given)


def _key_of(witness: str, named: dict[str, bytes]) -> bytes:
    """Parse an item of the `witnesses` list as a peer id.

    Raises UsageError if the item looks like a misspelt member name.
    """
    near = get_close_matches(name_key(witness), [name_key(name) for name in named], n=1)
    for name in named:
        if near and name_key(name) == near[0]:
            raise gb.UsageError(
                f"the witness {witness[:80]!r} is not among the members; is it {name}?"
            )
    return peer_id(witness)


def check_keys(
    where: str, table: dict[str, Any], *, required: Sequence[str], optional: Sequence[str]
) -> None:
    """Raise UsageError for an unknown key, or for a missing required one."""
    known = [*required, *optional]
    for key in table:
        if key not in known:
            near = get_close_matches(key, known, n=1)
            hint = f"did you mean {near[0]}?" if near else f"valid keys are {', '.join(known)}"
            raise gb.UsageError(f"{printable(key[:60])} in {where} is unknown; {hint}")
    for key in required:
        if key not in table:
            raise gb.UsageError(f"{where} has no {key}; `gossipbook genesis --example` shows it")


def read_members(table: dict[str, Any]) -> dict[str, bytes]:
    """Return the peer ids in a `[members]` table by name. Raises UsageError."""
    for name, value in table.items():
        if isinstance(value, dict) and value:
            raise gb.UsageError(
                f'members: a name with a dot needs quotes; write "{dotted_key(name, value)}" = "ID"'
            )
    return {name: peer_id(digits) for name, digits in with_composed_names(table).items()}


def peer_id(digits: object) -> bytes:
    """Parse a peer id in hex, as `gossipbook keygen` prints it. Raises UsageError."""
    with suppress(ValueError):
        if is_valid_peer_id(key := bytes.fromhex(str(digits))):
            return key
    raise gb.UsageError(
        f"the member {str(digits)[:80]!r} is not a peer id; write the 64 hex digits that "
        "`gossipbook keygen FILE` printed"
    )
