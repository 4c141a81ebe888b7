"""The library passes the vectors in docs/reference/vectors/. Add cases, but never change one."""

from collections.abc import Sequence
from typing import Any

import cbor2
import pytest
from compatibility.vectors.files import REJECTIONS, market_state, read, to_json
from reference.authors import GENESIS, TestAuthor
from reference.replay import naive_replay

from gossipbook.book.annotated import decode_entry
from gossipbook.book.payload import Instruction, encode_payload
from gossipbook.errors import EncodingError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import is_valid_peer_id, verify
from gossipbook.log.entry import KIND_ANNOTATED, KIND_APPROVAL, KIND_COMMANDS
from gossipbook.log.seal import NO_SEAL, Seal, SealedLog, UpgradeSeal
from gossipbook.replica.approval_payload import encode_listing
from gossipbook.replica.replica import Replica
from gossipbook.storage.restoring import new_replica
from gossipbook.util.ed25519_vectors import SIGNATURES

MATCHING, PAYLOADS, LABELS = read("matching"), read("payloads"), read("labels")
NAMES = {bytes.fromhex(key): name for name, key in MATCHING["keys"].items()}
KEY_NUMBERS = {"alice": 1, "bob": 2, "carol": 3}
WITNESS_KEY_NUMBER = 4
LATER_MS = 2**42


def each_case(cases: list[dict[str, Any]]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("case", cases, ids=lambda case: case["name"])


@each_case(MATCHING["cases"])
def test_entries_give_the_published_outcomes_trades_and_roots(case: dict[str, Any]) -> None:
    replica = replayed(case)
    markets = replica.genesis.markets
    assert [market_state(replica, market, NAMES) for market in markets] == case["markets"]
    assert replica.book_root().hex() == case["root"]
    for entry in case["entries"]:
        commands = commands_in(entry["kind"], entry["payload"], len(replica.genesis.revisions))
        assert entry["commands"] == as_arrays(commands)


@each_case([case for case in MATCHING["cases"] if case["revisions"] or "patient" in case["name"]])
def test_reference_model_confirms_a_case_with_a_witness(case: dict[str, Any]) -> None:
    replica = replayed(case)
    seals = [seal for seal, _ in replica.seals]
    models = naive_replay(replica.genesis, replica.merged_entries(), until_ms=LATER_MS, seals=seals)
    roots = [market["root"] for market in case["markets"]]
    assert [model.root().hex() for model in models.values()] == roots


def test_vectors_cover_every_outcome_and_self_trade_policy() -> None:
    outcomes, policies = set(), set()
    for case in MATCHING["cases"]:
        outcomes |= {byte for market in case["markets"] for _, byte in market["outcomes"]}
        policies.add(Genesis.decode(bytes.fromhex(case["genesis"])).markets[0].self_trade)
    assert outcomes == {*range(5), *REJECTIONS.values()}
    assert policies == {"allow", "cancel-resting", "cancel-incoming", "cancel-both"}


@each_case(PAYLOADS["cases"])
def test_payload_has_the_published_commands(case: dict[str, Any]) -> None:
    commands = commands_in(KIND_COMMANDS, case["payload"], PAYLOADS["market_count"])
    assert as_arrays(commands) == case["commands"]


@each_case(LABELS["cases"])
def test_annotated_payload_has_the_published_commands_and_labels(case: dict[str, Any]) -> None:
    commands = commands_in(KIND_ANNOTATED, case["payload"], LABELS["market_count"])
    assert as_arrays(commands) == case["commands"]
    assert [command.label.hex() for command in commands] == case["labels"]
    entry = TestAuthor(1).write(kind=KIND_ANNOTATED, payload=bytes.fromhex(case["payload"]))
    models = naive_replay(GENESIS, [entry], until_ms=LATER_MS).values()
    assert sum(model.commands for model in models) == len(commands)


def test_signatures_are_those_of_the_start_up_check_and_have_the_published_results() -> None:
    for case, checked in zip(read("signatures")["cases"], SIGNATURES, strict=True):
        key, message, signature = (
            bytes.fromhex(case[name]) for name in ("key", "message", "signature")
        )
        assert (key, signature) == (checked.key, checked.signature)
        assert verify(key, message, signature) == case["valid"]
        assert is_valid_peer_id(key) == case["prime_order_key"]


def replayed(case: dict[str, Any]) -> Replica:
    """Sign and apply a case's entries one by one, so that the late ones cause rollbacks."""
    genesis = Genesis.decode(bytes.fromhex(case["genesis"]))
    replica = new_replica(genesis)
    for revision in case["revisions"]:
        revise(replica, Market.read(cbor2.loads(bytes.fromhex(revision))))
    authors: dict[tuple[str, int | None], TestAuthor] = {}
    for fields in case["entries"]:
        name, tag = fields["author"], fields.get("tag")
        if (name, tag) not in authors:
            first = TestAuthor(KEY_NUMBERS[name], genesis)
            authors[name, tag] = first if tag is None else first.further(tag - 2**44)
        author, payload = authors[name, tag], bytes.fromhex(fields["payload"])
        entry = author.write(hlc=int(fields["hlc"]), kind=fields["kind"], payload=payload)
        assert entry.seq == fields["seq"]
        assert replica.add([entry], local_ms=LATER_MS).invalid is None
        replica.apply_pending(now_us=0, local_ms=LATER_MS, at_once=True)
    return replica


def revise(replica: Replica, market: Market) -> None:
    """Let the sole witness list a revision in the first seal."""
    genesis = replica.genesis
    witness = TestAuthor(WITNESS_KEY_NUMBER, genesis)
    approval = witness.write(payload=encode_listing(market, genesis), kind=KIND_APPROVAL, hlc=1)
    replica.add([approval], local_ms=LATER_MS)
    seal = Seal.make(genesis.network_id, 1, NO_SEAL, 1, [SealedLog(witness.author, 1, approval.id)])
    replica.seal(
        UpgradeSeal.of(seal, genesis.network_id, *replica.pruned_history.digest_at(0), level=1)
    )
    replica.apply_pending(now_us=0, local_ms=LATER_MS, at_once=True)


def commands_in(kind: int, payload: str, market_count: int) -> Sequence[Instruction]:
    try:
        return decode_entry(kind, bytes.fromhex(payload), market_count).commands
    except EncodingError:
        return []


def as_arrays(commands: Sequence[Instruction]) -> list[Any]:
    return to_json(cbor2.loads(encode_payload(commands))) if commands else []
