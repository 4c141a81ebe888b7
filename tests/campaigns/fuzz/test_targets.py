"""Short runs of each fuzz target: on seeds, mutated seeds, structured input and past failures.

Every seed of the atheris corpus must pass, and so must every input in ``regressions/``.
"""

import json
from base64 import b64encode
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import cbor2
import pytest
from campaigns.fuzz.scenarios import (
    claims_of_a_checkpoint,
    claims_of_divergence,
    ledger_scenarios,
    openings,
    random_scripts,
    scenarios,
)
from campaigns.fuzz.script import play
from campaigns.fuzz.seeds import seeds
from campaigns.fuzz.targets import MAX_BYTES, TARGETS
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.repetition import repeated, soak_except

from gossipbook.transport.framing import framed
from gossipbook.util.encoding import decode

REGRESSIONS = Path(__file__).parent / "regressions"
DECODERS = [name for name in TARGETS if name != "protocol"]

EXAMPLES = 200
SCRIPT_SHARDS = 10


@pytest.mark.long
@pytest.mark.parametrize("name", TARGETS)
def test_seed_inputs_are_valid_and_within_the_size_limit(name: str) -> None:
    found = seeds(name)
    assert len(found) > 2
    assert max(map(len, found)) <= TARGETS[name].max_bytes
    for data in scenarios() if name == "protocol" else found:
        TARGETS[name].run(data)


@pytest.mark.long
@pytest.mark.parametrize("shard", repeated(range(SCRIPT_SHARDS), in_ci=1))
def test_protocol_invariants_hold_for_random_seed_scripts(shard: int) -> None:
    for data in [*random_scripts()][shard::SCRIPT_SHARDS]:
        TARGETS["protocol"].run(data)


@pytest.mark.long
@pytest.mark.release
def test_protocol_invariants_hold_for_repetitive_seed_scripts() -> None:
    for data in openings():
        TARGETS["protocol"].run(data)


@pytest.mark.long
def test_scenarios_reach_their_intended_code_paths() -> None:
    """Scripts are raw bytes, so adding a field to a message can silently change their meaning."""
    sent, divergences = Counter[str](), Counter[str]()
    for data in (*claims_of_divergence(), *claims_of_a_checkpoint()):
        for side in play(data).sides.values():
            sent.update(side.protocol.statistics.sent_count)
            divergences.update(side.protocol.statistics.divergences)
    assert divergences["claimed"] and divergences["unresolved"], "no divergence was claimed"
    assert sent["GetHandovers"], "the claimed checkpoint was not requested"


@pytest.mark.long
def test_ledger_scenarios_cover_block_transfer_and_throttling() -> None:
    sides = [play(data).sides["A"] for data in ledger_scenarios()]
    sent = sum((Counter(side.protocol.statistics.sent_count) for side in sides), Counter[str]())
    assert sent["GetBlock"] and sent["Block"]
    assert any(side.protocol.statistics.throttled_requests for side in sides)
    assert all(side.replica.checkpoints[0].extension for side in sides)


@pytest.mark.parametrize("path", sorted(REGRESSIONS.glob("*/*")), ids=lambda path: path.name)
def test_regression_input_passes(path: Path) -> None:
    TARGETS[path.parent.name].run(path.read_bytes())


# -------------------------------------------------------------------- bytes


@st.composite
def mutated(draw: st.DrawFn, name: str) -> bytes:
    """Draw a seed, or a splice of two, with a few bytes changed, deleted, duplicated or
    inserted."""
    data = bytearray(draw(st.sampled_from(seeds(name))))
    if draw(st.booleans()):
        other = draw(st.sampled_from(seeds(name)))
        data[draw(st.integers(0, len(data))) :] = other[draw(st.integers(0, len(other))) :]
    for _ in range(draw(st.integers(0, 3))):
        at = draw(st.integers(0, len(data)))
        match draw(st.integers(0, 3)):
            case 0:
                data[at : at + 1] = draw(st.binary(min_size=1, max_size=1))
            case 1:
                data[at:at] = draw(st.binary(min_size=1, max_size=9))
            case 2:
                del data[at : at + draw(st.integers(1, 40))]
            case _:
                data[at:at] = data[at : at + 9]
    return bytes(data[: TARGETS[name].max_bytes])


@st.composite
def altered(draw: st.DrawFn, name: str) -> bytes:
    """Draw a seed that is still valid CBOR, with numbers changed, or array items deleted,
    duplicated or inserted. About a third of these are accepted, but almost no ``mutated`` seeds.
    """
    item = cbor2.loads(draw(st.sampled_from([data for data in seeds(name) if _is_array(data)])))
    for _ in range(draw(st.integers(1, 2))):
        inside: list[Any] = draw(st.sampled_from([*_arrays_in(item)]))
        at = draw(st.integers(0, len(inside)))
        match draw(st.integers(0, 4)):
            case 0:
                inside.insert(at, draw(NUMBERS))
            case 1:
                inside[at:at] = inside[at : at + 1]
            case 2:
                del inside[at : at + 1]
            case _ if at < len(inside) and type(inside[at]) is int:
                inside[at] = draw(NUMBERS)
    return cbor2.dumps(item)[: TARGETS[name].max_bytes]


NUMBERS = st.one_of(st.integers(0, 9), st.integers(0, (1 << 63) - 1))


def _is_array(data: bytes) -> bool:
    return data[0] >> 5 == 4


def _arrays_in(item: object) -> Iterator[list[Any]]:
    if isinstance(item, list):
        yield item
        for inner in item:
            yield from _arrays_in(inner)


JSON = st.one_of(
    st.integers(0, 99),
    st.decimals("0.001", "1e12", places=3).map(str),
    st.sampled_from(("1e400", "-1", "ioc", "market", True, None, [], {})),
    st.floats(),
    st.text(max_size=4),
)
TERM_WORDS = st.sampled_from(("0", "1", "3", "-1", "0.5", "1e400", "9" * 20, "NaN"))
STRUCTURED: dict[str, st.SearchStrategy[bytes]] = {
    "framing": st.builds(
        lambda head, frames, rest: head + framed(frames) + rest,
        st.binary(min_size=2, max_size=40),
        st.lists(st.binary(max_size=80), max_size=6),
        st.binary(max_size=8),
    ),
    "invitation": st.from_regex(r"[a-z.:\[\]/]{0,9}:\d{1,5}/[a-zA-Z0-9=]{32}").map(str.encode),
    "address": st.builds(
        lambda host, port: f"{host}:{port}".encode(),
        st.one_of(st.ip_addresses().map(str), st.text(max_size=20), st.just("[::1]")),
        st.one_of(st.integers(-1, 70_000).map(str), st.text(max_size=6)),
    ),
    "tape": mutated("tape"),
    "salvage": mutated("salvage"),
    "holdings": st.lists(st.binary(min_size=128, max_size=128), max_size=3).map(
        lambda rows: b"".join(sorted(rows))
    ),
    "revisions": st.lists(
        st.builds(
            "revision {} {} {} {}".format,
            st.sampled_from(("AAA", "BBB", "aaa", "?", "*", "CPU/*")),
            *[st.sampled_from(("1", "0.01", "3", "1e400", "0", "NaN"))] * 2,
            st.sampled_from(("allow", "cancel-both", "never")),
        )
        | st.builds("hours {} {}".format, TERM_WORDS, TERM_WORDS)
        | st.builds("family {} {} {}".format, *[TERM_WORDS | st.just("60000")] * 3)
        | st.builds("max-open-orders {}".format, TERM_WORDS)
        | st.builds("funds {} {} {}".format, st.sampled_from(("*", "00")), TERM_WORDS, TERM_WORDS),
        max_size=4,
    ).map(lambda lines: "\n".join(lines).encode()),
    "row": st.binary(min_size=20, max_size=120),
    "word": st.binary(min_size=170, max_size=174).map(b64encode),
    "time": st.from_regex(
        r"20[0-9]{2}-0[1-9]-[12][0-9][T _][01][0-9]([:.]?[0-6][0-9]){0,3}(Z|[-+ ][0-9:.]{1,8})?",
        fullmatch=True,
    ).map(str.encode),
    "toml": st.lists(st.sampled_from([*"\"'\\#\n=,[]{}1", '"""', "'''", "a = ", "a." * 20])).map(
        lambda pieces: "".join(["a = ", *pieces]).encode()
    ),
    "web_order": st.fixed_dictionaries(
        {"market": st.just("TEA"), "side": st.just("buy"), "quantity": JSON, "price": JSON},
        optional=dict.fromkeys(("time_in_force", "post_only", "expires_s", "type"), JSON),
    ).map(lambda fields: json.dumps(fields).encode()),
}


@pytest.mark.long
@pytest.mark.parametrize("max_examples", soak_except([40, 200], 40))
@pytest.mark.parametrize("name", DECODERS)
def test_decoder_invariants_hold_for_arbitrary_input(name: str, max_examples: int) -> None:
    structured = STRUCTURED[name] if name in STRUCTURED else altered(name)

    @settings(max_examples=max_examples)
    @given(mutated(name) | structured | st.binary(max_size=60))
    @example(b"")
    def run(data: bytes) -> None:
        TARGETS[name].run(data)

    run()


@pytest.mark.long
@pytest.mark.release
@settings(max_examples=EXAMPLES // 2)
@given(st.one_of(mutated("protocol"), st.binary(min_size=2, max_size=120)))
def test_protocol_invariants_hold_for_arbitrary_scripts(data: bytes) -> None:
    TARGETS["protocol"].run(data)


@pytest.mark.long
def test_many_empty_arrays_stay_within_memory_limit() -> None:
    count = 100_000
    data = b"\x9a" + count.to_bytes(4, "big") + b"\x80" * count
    assert decode(data, max_size=MAX_BYTES) == [[]] * count
    TARGETS["encoding"].run(data)
