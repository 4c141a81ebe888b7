"""A version number determines the formats, and so which peers and files are compatible."""

from typing import NamedTuple

import pytest

import gossipbook as gb
from gossipbook import genesis, identity
from gossipbook.book.order_types import ORDER_TYPES, RESTING_TYPES
from gossipbook.book.payload import decode_payload
from gossipbook.errors import EncodingError
from gossipbook.gossip.framework.interface import LINK_VERSION
from gossipbook.storage import tape
from gossipbook.storage.sqlite import ledger_file, schema


class Formats(NamedTuple):
    """The newest version of each format that a release writes."""

    rules: int
    links: int
    store: int
    tape: str
    network_file: str
    key_file: str
    ledger_file: int | None = None


RELEASED = {
    "0.1.0": Formats(3, 1, 4, "2", "1", "1"),
    "0.2.0": Formats(3, 3, 6, "2", "2", "1"),
    "0.3.0": Formats(3, 4, 6, "2", "2", "1"),
    "0.4.0": Formats(3, 4, 7, "3", "3", "1", ledger_file=1),
    "0.5.0": Formats(3, 4, 7, "3", "3", "1", ledger_file=1),
    "0.6.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.7.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.8.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.9.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.10.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.11.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.12.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.13.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.14.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.15.0": Formats(3, 4, 8, "4", "4", "1", ledger_file=1),
    "0.16.0": Formats(3, 5, 9, "5", "5", "1", ledger_file=1),
    "0.17.0": Formats(3, 6, 10, "6", "6", "1", ledger_file=1),
}
"""The formats of each released version. These entries never change."""

UNRELEASED = {
    "0.18.0": Formats(3, 6, 10, "6", "6", "1", ledger_file=1),
}
"""The formats of the version under development. Keep the entry in step with the code, and move it
to ``RELEASED`` at the release.
"""

FORMATS = UNRELEASED | RELEASED


def test_code_writes_the_formats_listed_for_its_version() -> None:
    """If this fails for a released version, raise ``gossipbook.__version__`` and list its formats
    in ``UNRELEASED``.
    """
    assert Formats(
        genesis.RULES,
        LINK_VERSION,
        schema.SCHEMA_VERSION,
        tape.MAGIC.decode().split()[-1],
        genesis.file.FILE_HEADS[-1].split()[-1],
        identity._KEY_FILE_HEAD.split()[-1],
        ledger_file.LEDGER_VERSION,
    ) == FORMATS.get(gb.__version__)


def test_no_version_is_newer_than_the_current_one() -> None:
    assert gb.__version__ == max(FORMATS, key=parse_version)
    assert UNRELEASED.keys() == {gb.__version__} - RELEASED.keys()


def test_patch_versions_share_their_formats() -> None:
    by_minor_version = dict[tuple[int, ...], Formats]()
    for version, formats in FORMATS.items():
        assert by_minor_version.setdefault(parse_version(version)[:2], formats) == formats, version


def test_released_order_types_keep_their_codes_in_payloads_and_checkpoints() -> None:
    assert [order_type.name for order_type in ORDER_TYPES[:4]] == ["gtc", "ioc", "fok", "post"]
    assert RESTING_TYPES[:2] == (0, 3)


def test_payloads_have_only_the_order_types_of_the_released_levels() -> None:
    """Released peers ignore an entry with a fifth type, so matching it would split the network.

    If this fails, do not raise the code: make the new type wait for a new protocol level, and pass
    a released level here (docs/design/changing_rules.md#an-order-type).
    """
    order = bytes.fromhex("81 86 00 00 00 01 01")  # [[limit order, market 0, buy, 1, 1, ...
    assert decode_payload(order + b"\x03", 1)
    with pytest.raises(EncodingError):
        decode_payload(order + b"\x04", 1)


def parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))
