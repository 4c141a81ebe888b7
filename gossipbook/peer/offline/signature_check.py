"""Verifies the signatures of a store's entries, votes and checkpoints, for `gossipbook audit`."""

from typing import NamedTuple

from gossipbook.errors import BadSignature
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.finality.replica.trust_chain import is_placeholder, proven
from gossipbook.identity import short
from gossipbook.log.entry import signature_is_valid
from gossipbook.peer.offline.stored_peer import StoredPeer
from gossipbook.replica.checkpoint import CheckpointCertificate, unsigned_certificate
from gossipbook.replica.offline import stored_count, stored_entries
from gossipbook.util.progress import Progress, tracked


class StoreFindings(NamedTuple):
    """The result of checking a store. The ledger is checked separately."""

    problems: list[str]
    on_trust: bool
    """Whether the store's first checkpoint was accepted on trust. That is the case if no chain of
    signatures leads from the genesis to that checkpoint's witnesses.
    """


def check_signatures(peer: StoredPeer, *, progress: Progress | None = None) -> StoreFindings:
    """Verify all signatures in the store. The result lists the invalid ones, and the corruption
    that was found when the store was loaded.
    """
    unsigned, on_trust = _check_checkpoints(peer)
    problems = [*peer.loaded.damage, *_bad_signatures(peer, progress), *unsigned]
    for part in peer.before_gaps:
        found = _bad_signatures(part, progress)
        problems += [problem for problem in found if problem not in problems]
    return StoreFindings(problems, on_trust)


def is_complete(peer: StoredPeer) -> bool:
    """Return whether the loaded history starts at the genesis."""
    return checkpoints_of(peer.replica)[0].number == peer.genesis.first_seal


def _bad_signatures(peer: StoredPeer, progress: Progress | None) -> list[str]:
    entries = stored_entries(peer.genesis, peer.loaded)
    total = stored_count(peer.loaded)
    problems = [
        f"log of {short(entry.author)}: entry {entry.seq}: bad signature"
        for entry in tracked(progress, entries, "verifying signatures", total)
        if not signature_is_valid(entry.author, entry.id, entry.signature)
    ]
    for proof in peer.loaded.proofs:
        try:
            proof.check(peer.genesis.network_id)
        except BadSignature as error:
            problems.append(f"fork proof of {short(proof.author)}: {error}")
    problems += [
        f"a vote of {short(vote.witness)} on seal {vote.number}: bad signature"
        for vote in peer.loaded.votes
        if not vote.is_good(peer.genesis.network_id)
    ]
    return problems


def _check_checkpoints(peer: StoredPeer) -> tuple[list[str], bool]:
    """Verify the store's checkpoints. Return the problems found, and whether the first checkpoint
    was accepted on trust.

    A checkpoint given to ``open_peer(checkpoint=...)`` is accepted on trust, because nothing in the
    store proves who its witnesses are.
    """
    genesis = peer.genesis
    known = sorted(row for row in peer.loaded.vouched if not is_placeholder(row))
    chain = proven([CheckpointCertificate.first(genesis), *known], genesis)
    problems = [
        f"checkpoint {signed.number}: a witness's signature is invalid"
        for signed in known
        if not all(
            vote.is_good(genesis.network_id) and vote.value == signed.root(genesis.network_id)
            for vote in signed.votes
        )
    ]
    computed = {
        checkpoint.number: unsigned_certificate(checkpoint)
        for checkpoint in checkpoints_of(peer.replica)
    }
    retained = [signed for signed in known if signed.number in computed]
    problems += [
        f"checkpoint {signed.number}: the witnesses signed a different state"
        for signed in retained
        if signed._replace(votes=()) != computed[signed.number]
    ]
    # A checkpoint certificate also covers all earlier checkpoints.
    if genesis.first_seal not in computed and not any(signed.votes for signed in retained):
        problems.append(f"checkpoint {min(computed)}: the store has no certificate for it")
    return problems, chain[0].number > genesis.first_seal
