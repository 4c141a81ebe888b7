"""The encoding of seals and votes, and quorum certificates."""

from collections.abc import Callable

import cbor2
import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.authors import GENESIS, START_MS, TestAuthor

from gossipbook.errors import EncodingError, ProtocolViolation, RemoteError
from gossipbook.identity import PeerId
from gossipbook.log.entry import EntryId
from gossipbook.log.fork import MAX_PROOF_BYTES
from gossipbook.log.seal import (
    ACCEPT,
    FINAL,
    MAX_LOGS,
    MAX_PROOFS,
    MAX_SEAL_BYTES,
    NO_SEAL,
    SKIP,
    FinalSeal,
    Seal,
    SealedLog,
    SealId,
    UpgradeSeal,
    Vote,
    pack_votes,
    quorum_of,
    unpack_votes,
)

NETWORK = GENESIS.network_id
OTHER_NETWORK = bytes(32)
AUTHORS = sorted([TestAuthor(number) for number in range(1, 6)], key=lambda author: author.author)
KEYS = [author.author for author in AUTHORS]
WITNESSES = KEYS[:4]
HEAD = EntryId(b"h" * 32)
LOGS = [SealedLog(KEYS[1], 7, HEAD), SealedLog(KEYS[0], 1, HEAD)]
SEAL = Seal.make(NETWORK, 3, SealId(b"p" * 32), START_MS, LOGS, [b"two", b"one"])


def packed(*logs: SealedLog) -> bytes:
    return b"".join(author + length.to_bytes(8) + head for author, length, head in logs)


FIELDS: list[object] = [3, b"p" * 32, START_MS, packed(LOGS[1], LOGS[0]), b"one", b"two"]


def test_seal_encoding_and_id_match_hand_computed_values() -> None:
    data = cbor2.dumps(FIELDS)
    assert SEAL.encode() == data
    assert SEAL.id == blake3(b"\x11gossipbook/1 seal" + NETWORK + data).digest()
    assert Seal.decode(data, NETWORK) == SEAL
    assert Seal.decode(data, OTHER_NETWORK).id != SEAL.id


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (0, 0),  # number
        (0, b"3"),
        (1, b"p" * 31),  # parent
        (1, 5),
        (2, b""),  # time
        (3, 5),  # logs
        (3, packed(LOGS[0])[:-1]),
        (3, packed(LOGS[0], LOGS[1])),  # not sorted
        (3, packed(LOGS[0], LOGS[0])),
        (3, packed(LOGS[0], LOGS[0]._replace(length=8))),  # one log, twice
        (4, 1),  # proofs
        (4, b"two"),
        (4, b"zwei"),
    ],
)
def test_seal_with_invalid_field_is_rejected(place: int, value: object) -> None:
    fields = list(FIELDS)
    fields[place] = value
    with pytest.raises(ProtocolViolation):
        Seal.decode(cbor2.dumps(fields), NETWORK)


@pytest.mark.parametrize("item", [[], 5, FIELDS[:3], b"seal"])
def test_seal_with_wrong_structure_is_rejected(item: object) -> None:
    with pytest.raises(ProtocolViolation, match=r"a seal must be \[number"):
        Seal.decode(cbor2.dumps(item), NETWORK)


def test_seal_with_too_many_logs_or_fork_proofs_is_rejected() -> None:
    def seal(logs: int, proofs: int) -> bytes:
        heads = [SealedLog(EntryId(at.to_bytes(32)), 1, HEAD) for at in range(logs)]  # type: ignore[arg-type]
        return Seal.make(
            NETWORK, 1, NO_SEAL, 0, heads, [at.to_bytes(2) for at in range(proofs)]
        ).encode()

    assert len(Seal.decode(seal(MAX_LOGS, MAX_PROOFS), NETWORK).logs) == 1_024
    for data in (seal(MAX_LOGS + 1, 0), seal(0, MAX_PROOFS + 1)):
        with pytest.raises(ProtocolViolation, match="up to 1024 logs and 64 proofs"):
            Seal.decode(data, NETWORK)


def test_seal_is_accepted_only_up_to_the_size_limit() -> None:
    def padded(proof_size: int) -> Seal:
        return Seal.make(NETWORK, 1, NO_SEAL, 0, LOGS, [bytes(proof_size)])

    overhead = len(padded(100_000).encode()) - 100_000
    largest, too_large = padded(131_072 - overhead), padded(131_073 - overhead)
    assert len(largest.encode()) == MAX_SEAL_BYTES == len(too_large.encode()) - 1
    assert Seal.decode(largest.encode(), NETWORK) == largest
    with pytest.raises(EncodingError, match="131073 bytes where at most 131072"):
        Seal.decode(too_large.encode(), NETWORK)


def test_upgrade_seal_with_maximum_logs_and_proofs_fits_size_limit() -> None:
    """If the largest upgrade seal did not fit, an honest leader could propose a seal that no peer
    decodes.
    """
    largest = (1 << 63) - 1
    logs = [SealedLog(PeerId(number.to_bytes(32)), largest, HEAD) for number in range(MAX_LOGS)]
    proofs = [number.to_bytes(MAX_PROOF_BYTES) for number in range(MAX_PROOFS)]
    seal = Seal.make(NETWORK, largest, NO_SEAL, largest, logs, proofs)
    upgrade = UpgradeSeal.of(seal, NETWORK, largest, bytes(32), level=1)
    assert Seal.decode(upgrade.encode(), NETWORK) == upgrade


@pytest.mark.long
@settings(max_examples=300)
@given(st.binary(max_size=200))
def test_random_bytes_raise_remote_error(data: bytes) -> None:
    for read in (lambda: Seal.decode(data, NETWORK), lambda: unpack_votes(data + b"!")):
        with pytest.raises(RemoteError):
            read()


# Votes


def vote(at: int, kind: int = FINAL, value: SealId = SEAL.id, *, view: int = 2) -> Vote:
    author = AUTHORS[at]
    return Vote(3, view, kind, value, author.author).signed_by(author.keypair, NETWORK)


VOTES = vote(0, ACCEPT), vote(1, FINAL), vote(2, SKIP, NO_SEAL)


def test_votes_round_trip_in_141_bytes_each() -> None:
    data = pack_votes(VOTES)
    assert len(data) == 3 * 141
    assert unpack_votes(data) == VOTES
    for wrong in (data[:-1], data + b"!", data[:140]):
        with pytest.raises(ProtocolViolation, match="141 bytes"):
            unpack_votes(wrong)


@pytest.mark.parametrize(
    "changed",
    [
        {"kind": 4},
        {"kind": SKIP},  # with a seal
        {"value": NO_SEAL},  # a FINAL vote without a seal
        {"number": 0},
    ],
)
def test_vote_with_invalid_field_is_rejected(changed: dict[str, object]) -> None:
    with pytest.raises(ProtocolViolation):
        unpack_votes(pack_votes([VOTES[1]._replace(**changed)]))  # type: ignore[arg-type]


def test_vote_signature_covers_every_field_and_network_id() -> None:
    good = vote(1)
    assert good.is_good(NETWORK) and not good.is_good(OTHER_NETWORK)
    for changed in (
        {"number": 4},
        {"view": 3},
        {"kind": ACCEPT},
        {"value": SealId(b"x" * 32)},
        {"witness": KEYS[0]},
        {"signature": bytes(64)},
    ):
        assert not good._replace(**changed).is_good(NETWORK)  # type: ignore[arg-type]


# Certificates


def certified(*votes: Vote) -> bool:
    return FinalSeal(SEAL, votes).is_certified(WITNESSES, 3, NETWORK)


def test_quorum_of_final_votes_certifies_seal() -> None:
    assert certified(vote(0), vote(1), vote(2))
    assert certified(vote(3), vote(2), vote(1), vote(0))


@pytest.mark.parametrize(
    "third",
    [
        lambda: vote(1),  # a witness counts once
        lambda: vote(4),  # not a current witness
        lambda: vote(2, view=1),  # in another view
        lambda: vote(2, ACCEPT),
        lambda: vote(2, SKIP, NO_SEAL),
        lambda: vote(2, value=SealId(b"x" * 32)),
        lambda: vote(2)._replace(signature=vote(1).signature),
        lambda: vote(2)._replace(number=4),
    ],
    ids=["doubled", "former", "view", "accepts", "skips", "another seal", "forged", "number"],
)
def test_invalid_vote_does_not_count_towards_quorum(third: Callable[[], Vote]) -> None:
    assert not certified(vote(0), vote(1), third())


def test_two_quorums_share_an_honest_witness() -> None:
    """Two quorums share an honest witness if fewer than a third of the witnesses are Byzantine.
    Majority quorums may share only one witness, so they tolerate no Byzantine witness.
    """
    assert [quorum_of(count) for count in (1, 2, 3, 4, 5, 6, 7, 10, 31)] == [
        *(1, 2, 3, 3, 4, 5, 5, 7, 21)
    ]
    for count in range(1, 32):
        byzantine = (count - 1) // 3
        assert 2 * quorum_of(count) - count > byzantine
        assert quorum_of(count) <= count - byzantine  # the honest witnesses alone form a quorum
        assert 2 * quorum_of(count, majority=True) - count in (1, 2)
