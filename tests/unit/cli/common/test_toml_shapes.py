"""A value of the wrong type, for any key of a network's TOML file, is refused with a message."""

import re
from pathlib import Path
from random import Random

import pytest

import gossipbook as gb
from gossipbook.cli.common.genesis_toml import read_toml
from gossipbook.cli.prompt.names import read_names

KEY = gb.Keypair.from_seed(bytes(32)).peer_id.hex()
TOML = f"""\
name = "d"
start = 2026-01-01T00:00:00Z
witnesses = ["alice"]
quorum = "majority"
checkpoint_every = 100
members.alice = "{KEY}"
[[markets]]
symbol = "TEA"
tick_size = "0.01"
lot_size = 1
self_trade = "allow"
funds.quantity = 5
funds.cash = "5.00"
member_funds.alice.cash = 1
opens = 2030-01-31T09:00:00Z
closes = 2030-01-31T10:00:00Z
"""
KEYS = [
    *re.findall(r"(?m)^(\S+) =", TOML),
    *("members", "markets", "funds", "member_funds", "member_funds.alice"),
]
WRONG_EVERYWHERE = ['[["alice"]]', "[{ a = 1 }]", "{ a = [] }", "[1.5]", "true", "nan", "09:00:00"]
VALUES = [
    *WRONG_EVERYWHERE,
    *("[]", "{}", '""', "-1", "0", "1.95e-10", '"1e999999999"', '"\\u0000"', "2030-01-31"),
    *("0001-01-01T00:00:00+14:00", "9999-12-31T23:59:59-14:00", "9" * 30, "0x" + "f" * 5_000),
]


def with_value(key: str, value: str) -> str:
    if key == "markets":
        return f"{TOML.partition('[[markets]]')[0]}markets = {value}"
    return re.sub(rf"(?m)(^{re.escape(key)}(\.\S+)? = .*\n)+", lambda _: f"{key} = {value}\n", TOML)


def refusal(path: Path, text: str) -> str | None:
    path.write_text(text, "utf-8")
    try:
        read_toml(str(path))
    except gb.UsageError as error:
        assert str(error).startswith(f"{path}: ")
        return str(error).removeprefix(f"{path}: ")
    return None


@pytest.mark.parametrize("key", KEYS)
def test_value_of_wrong_type_is_refused_naming_its_toml_key(key: str, tmp_path: Path) -> None:
    for value in VALUES:
        message = refusal(tmp_path / "m.toml", with_value(key, value))
        if value == "1.95e-10" and key.endswith(("size", "quantity", "cash")):
            assert 'write it in quotes: "0.000000000195"' in str(message)
        if value in WRONG_EVERYWHERE:
            assert message and key.split(".")[0].removesuffix("s") in message, value


@pytest.mark.parametrize(
    "line", ["members = " + "[" * 2_000 + "]" * 2_000, "members" + ".a" * 1_100 + " = 1"], ids=len
)
def test_deep_nesting_is_refused(line: str, tmp_path: Path) -> None:
    assert "nested more than 32 deep" in str(refusal(tmp_path / "me.db.names", line))
    with pytest.raises(gb.UsageError, match="nested more than 32 deep"):
        read_names(str(tmp_path / "me.db"))


@pytest.mark.long
def test_mutated_toml_is_read_or_refused(tmp_path: Path) -> None:
    random, accepted = Random(37), 0
    for _ in range(200):
        lines = TOML.splitlines()
        for _ in range(random.randint(1, 2)):
            key = random.choice(KEYS)
            new = [f"{key} = {random.choice(VALUES)}", f"[{key}]", f"[[{key}]]", ""]
            lines[random.randrange(len(lines))] = random.choice(new)
        accepted += refusal(tmp_path / "m.toml", "\n".join(lines)) is None
    assert 5 < accepted < 100  # both outcomes are exercised
