"""Signatures are verified once per process, and only valid ones are cached."""

import gc

from reference.authors import TestAuthor, at, fresh

from gossipbook.log.entry import Entry
from gossipbook.log.verification import UnsharedVerifier, Verifier


def forged(entry: Entry, signature: bytes) -> Entry:
    copy = fresh(entry)
    copy.signature = signature
    return copy


def test_valid_entry_is_verified_once_and_shared() -> None:
    entry = TestAuthor(1).write(hlc=at(1))
    verifier = Verifier()
    copies = [fresh(entry) for _ in range(5)]
    kept = verifier.check(copies)
    assert all(result is copies[0] for result in kept)
    assert verifier.checked_count == 1


def test_results_are_in_input_order() -> None:
    author = TestAuthor(1)
    entries = [author.write(hlc=at(n)) for n in range(3)]
    assert Verifier().check(entries) == entries


def test_verification_stops_at_first_invalid_signature() -> None:
    """A batch of forged entries costs the receiver only one signature check."""
    author = TestAuthor(1)
    good, bad, *others = (author.write(hlc=at(n)) for n in range(50))
    verifier = Verifier()
    kept = verifier.check([good, forged(bad, bytes(64)), *others])
    assert kept == [good, None, *[None] * len(others)]
    assert verifier.checked_count == 2
    assert verifier.check(others) == others, "the skipped entries are still valid"


def test_invalid_signature_is_never_cached() -> None:
    entry = TestAuthor(1).write()
    verifier = Verifier()
    for _ in range(3):
        assert verifier.check([forged(entry, b"s" * 64)]) == [None]
    assert verifier.checked_count == 3


def test_cached_id_with_different_signature_is_verified_again() -> None:
    entry = TestAuthor(1).write()
    verifier = Verifier()
    assert verifier.check([entry]) == [entry]
    assert verifier.check([forged(entry, b"s" * 64)]) == [None]
    assert verifier.check([fresh(entry)]) == [entry]


def test_signature_is_invalid_for_different_author() -> None:
    entry = fresh(TestAuthor(1).write())
    entry.author = TestAuthor(2).author
    assert Verifier().check([entry]) == [None]


def test_cache_drops_unreferenced_entries() -> None:
    verifier = Verifier()
    author = TestAuthor(1)
    verifier.check([fresh(author.write())])
    gc.collect()
    assert len(verifier._verified) == 0
    verifier.check([fresh(author.entries[0])])
    assert verifier.checked_count == 2


def test_unshared_verifier_rejects_a_forgery_and_caches_nothing() -> None:
    entry = TestAuthor(1).write()
    verifier = UnsharedVerifier()
    assert verifier.check([entry, forged(entry, b"s" * 64)]) == [entry, None]
    assert len(verifier._verified) == 0
