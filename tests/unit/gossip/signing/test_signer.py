"""The signer: which stored states of a peer's log permit signing, and the order of its writes.

Each test starts the protocol on a stored state, without a network, and checks its outputs.
"""

from collections.abc import Sequence

import pytest
from reference.authors import START_MS, TestAuthor, at, buy
from support.own_log import WITNESSED as GENESIS

from gossipbook.errors import (
    GossipbookError,
    OwnHeadUnconfirmed,
    WriteRolledBack,
    WriteUndecided,
)
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import (
    Address,
    Input,
    LinkUp,
    Output,
    Persist,
    Persisted,
    PersistFailed,
    PersistUndecided,
    Received,
    Refused,
    Submit,
    Submitted,
    TimerFired,
    Verified,
    Verify,
)
from gossipbook.gossip.signing.start import Start
from gossipbook.log.clock import Instant
from gossipbook.log.entry import NO_ENTRY, Entry, encode_run, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.verification import Verifier
from gossipbook.peer.core.machine import GossipProtocol, StoredState
from gossipbook.randomness import SeededRandom

OWN = TestAuthor(1, GENESIS)
OTHER_PEER = (TestAuthor(2, GENESIS).author, Address(b"somebody:7000"))
CONFIRM_US = 5_000_000


def own_log(length: int) -> list[Entry]:
    author = TestAuthor(1, GENESIS)
    return [author.write(hlc=at(step)) for step in range(length)]


class Peer:
    """A protocol state machine with a manual clock, which records all its outputs."""

    def __init__(
        self, stored: StoredState, *, alone: bool | None = None, bootstrap: Sequence[bytes] = ()
    ) -> None:
        self.stored = stored
        self.now_us = 0
        self.protocol = GossipProtocol(
            GENESIS,
            OWN.keypair,
            random=SeededRandom(1),
            stored=stored,
            start=Start(alone=alone),
            bootstrap=[Address(address) for address in bootstrap],
        )
        self.out: list[Output] = self.protocol.start(self._now())

    def _now(self) -> Instant:
        return Instant(self.now_us, START_MS * 1_000 + 60_000_000 + self.now_us)

    def handle(self, event: Input) -> list[Output]:
        outputs = self.protocol.handle(event, self._now())
        self.out += outputs
        return outputs

    def submit(self, token: int = 1) -> list[Output]:
        return self.handle(Submit(token, (buy(1),)))

    def wait(self, microseconds: int) -> list[Output]:
        self.now_us += microseconds
        return self.handle(TimerFired())

    def receive(self, *entries: Entry) -> None:
        """Deliver entries on link 1, and verify their signatures."""
        for verify in self.handle(Received(1, encode_message(News((encode_run(entries),))))):
            if isinstance(verify, Verify):
                self.handle(Verified(verify.token, list(Verifier().check(verify.entries))))

    def check_disk(self) -> None:
        """Assert that the writes so far, in order, form a gapless hash chain for each author."""
        ends = {entry.author: (entry.seq + 1, entry.id) for entry in self.stored.entries}
        for output in self.out:
            for entry in output.write.entries if isinstance(output, Persist) else ():
                assert (entry.seq, entry.prev) == ends.get(entry.author, (0, NO_ENTRY))
                ends[entry.author] = (entry.seq + 1, entry.id)


def signed(outputs: Sequence[Output]) -> list[int]:
    """Return the sequence numbers of the newly signed entries that these outputs persist."""
    return [
        entry.seq
        for output in outputs
        if isinstance(output, Persist)
        for entry in output.write.entries
        if entry.author == OWN.author
    ]


def own_write(outputs: Sequence[Output]) -> Persist:
    (persist,) = [item for item in outputs if isinstance(item, Persist) and item.write.signed]
    return persist


def refused(outputs: Sequence[Output]) -> list[type[GossipbookError]]:
    return [type(output.error) for output in outputs if isinstance(output, Refused)]


COMPLETE = StoredState(own_log(5), own_length=5)
TRUNCATED = StoredState(own_log(3), own_length=5)
ENTRIES_LOST = StoredState((), own_length=5)
SUSPECT = StoredState(own_log(5), own_length=5, own_suspect=True)
WITH_KNOWN_PEERS = StoredState(own_log(5), own_length=5, peers=dict([OTHER_PEER]))


@pytest.mark.parametrize(
    ("stored", "alone", "bootstrap", "seq"),
    [
        (StoredState(), None, [], 0),
        (StoredState(), None, [b"x:1"], None),
        (StoredState(), True, [b"x:1"], 0),
        (COMPLETE, None, [], 5),
        (COMPLETE, None, [b"x:1"], None),
        (StoredState(), False, [], None),
        (COMPLETE, False, [], None),
        (COMPLETE, True, [b"x:1"], 5),
        (WITH_KNOWN_PEERS, None, [], None),
        (WITH_KNOWN_PEERS, True, [], 5),
        (TRUNCATED, None, [], None),
        (TRUNCATED, True, [], None),
        (ENTRIES_LOST, None, [], None),
        (ENTRIES_LOST, True, [], None),
        (SUSPECT, None, [], None),
        (SUSPECT, True, [b"x:1"], None),
    ],
)
def test_need_for_head_check_depends_on_stored_state_and_options(
    stored: StoredState, alone: bool | None, bootstrap: list[bytes], seq: int | None
) -> None:
    """``seq`` is the sequence number of the first entry signed, or None if the submission waits and
    then fails.
    """
    peer = Peer(stored, alone=alone, bootstrap=bootstrap)
    outputs = peer.submit()
    assert signed(outputs) == ([] if seq is None else [seq])
    assert refused(peer.wait(CONFIRM_US - 1)) == []
    expected = [OwnHeadUnconfirmed] if seq is None else []
    assert refused(peer.wait(1)) == expected
    assert peer.protocol.replica.head(OWN.author).length == len(stored.entries), (
        "the log is readable"
    )


@pytest.mark.parametrize(
    ("stored", "remedy"),
    [
        (TRUNCATED, "Keep the key"),
        (SUSPECT, "Keep the key"),
        (WITH_KNOWN_PEERS, "no answer yet from somebody:7000"),
    ],
)
def test_remedy_in_unconfirmed_head_error_depends_on_stored_state(
    stored: StoredState, remedy: str
) -> None:
    peer = Peer(stored)
    peer.submit()
    (refusal,) = [output for output in peer.wait(CONFIRM_US) if isinstance(output, Refused)]
    assert remedy in str(refusal.error)
    assert "alone=True" not in str(refusal.error), "only the docs suggest this risky option"


def test_stored_proof_of_own_fork_lets_a_submit_time_out() -> None:
    log = own_log(3)
    other = TestAuthor(1, GENESIS)
    other.entries = log[:2]
    branch = other.write(hlc=at(99))
    proof = prove_fork(GENESIS.network_id, signed_header(log[2]), signed_header(branch))
    assert proof is not None
    peer = Peer(StoredState(log, [proof], own_length=3), alone=True)
    assert refused(peer.submit()) == []
    assert refused(peer.wait(6_000_000)) == [OwnHeadUnconfirmed]


def test_failed_write_reuses_sequence_number_but_unknown_outcome_blocks_signing() -> None:
    peer = Peer(COMPLETE)
    persist = own_write(peer.submit(1))
    outputs = peer.handle(PersistUndecided(persist.token, "no answer"))
    assert refused(outputs) == [WriteUndecided]
    assert refused(peer.submit(2)) == [WriteUndecided], "nothing is signed meanwhile"
    peer.handle(PersistFailed(persist.token, "it was not there"))
    again = peer.submit(3)
    assert signed(again) == [5]
    persist = own_write(again)
    outputs = peer.handle(PersistFailed(persist.token, "disk full"))
    assert refused(outputs) == [WriteRolledBack]
    assert signed(peer.submit(4)) == [5]


def test_signing_resumes_once_a_write_with_unknown_outcome_succeeds() -> None:
    peer = Peer(COMPLETE)
    persist = own_write(peer.submit(1))
    peer.handle(PersistUndecided(persist.token, "no answer"))
    assert peer.protocol.replica.head(OWN.author).length == 5
    outputs = peer.handle(Persisted(persist.token))
    assert not [output for output in outputs if isinstance(output, Submitted)], (
        "the submit has already failed"
    )
    assert peer.protocol.replica.head(OWN.author).length == 6
    assert signed(peer.submit(2)) == [6]


# ------------------------------------------------------------------ a key in use elsewhere


def signed_elsewhere(length: int, more: int) -> list[Entry]:
    """Return ``more`` entries that another process signs with our key from seq ``length`` on."""
    author = TestAuthor(1, GENESIS)
    author.entries = own_log(length)
    return [author.write(hlc=at(500 + step)) for step in range(more)]


def peer_with_conflicting_write() -> tuple[Peer, Persist]:
    """Return a peer and its pending write of entry 5. During that write, the peer has received a
    conflicting entry 5 and an entry 6 of its own log.
    """
    peer = Peer(COMPLETE)
    peer.handle(LinkUp(1, OTHER_PEER[0], None, False))
    persist = own_write(peer.submit(1))
    peer.receive(*signed_elsewhere(5, 2))
    assert peer.protocol.replica.head(OWN.author).length == 7
    peer.wait(100_000)
    return peer, persist


def test_fork_during_our_write_persists_the_proof_but_not_both_branches() -> None:
    peer, persist = peer_with_conflicting_write()
    outputs = peer.handle(Persisted(persist.token))
    assert refused(outputs) == [OwnHeadUnconfirmed]
    outputs = peer.wait(100_000)
    peer.check_disk()
    (proof,) = [
        proof for output in outputs if isinstance(output, Persist) for proof in output.write.proofs
    ]
    assert (proof.author, proof.seq) == (OWN.author, 5), "the proof must survive a restart"


def test_other_branch_of_our_log_is_persisted_if_our_write_fails() -> None:
    peer, persist = peer_with_conflicting_write()
    outputs = peer.handle(PersistFailed(persist.token, "disk full"))
    assert refused(outputs) == [WriteRolledBack]
    peer.out.remove(persist)  # this write never reached the disk
    assert signed(peer.wait(2_000_000)) == [5, 6]
    peer.check_disk()
    assert peer.protocol.replica.head(OWN.author).forked_at is None


def test_received_entries_of_own_log_are_persisted_before_next_signed_entry() -> None:
    peer = Peer(StoredState(own_log(3), own_length=3), bootstrap=[b"x:1"])
    peer.handle(LinkUp(1, OTHER_PEER[0], None, False))
    peer.receive(*own_log(5)[3:])
    peer.protocol.own.guard.confirm()
    assert signed(peer.submit(1)) == [3, 4, 5]
    peer.check_disk()


def test_proof_of_another_authors_fork_is_persisted() -> None:
    peer = Peer(StoredState())
    peer.handle(LinkUp(1, OTHER_PEER[0], None, False))
    for step in (1, 2):
        peer.receive(TestAuthor(9, GENESIS).write(hlc=at(step)))
    outputs = peer.wait(GossipConfig().persist_us)
    (proof,) = [
        proof for output in outputs if isinstance(output, Persist) for proof in output.write.proofs
    ]
    assert (proof.author, proof.seq) == (TestAuthor(9, GENESIS).author, 0)
    peer.check_disk()
