"""Checks that each certificate that a correct peer holds would convince another peer."""

from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.log.seal import votes_needed
from gossipbook.sim import Cluster


def check_certificates(cluster: Cluster) -> None:
    verified = set()
    check_checkpoint_certificates(cluster, verified)
    for peer in cluster.correct_peers:
        genesis, checkpoints = peer.network, checkpoints_of(peer.replica)
        for final in peer.final_seals:
            number = final.seal.number
            witnesses = [kept for kept in checkpoints if kept.number < number][-1].witnesses
            assert final in verified or final.is_certified(
                witnesses, votes_needed(genesis, witnesses), genesis.network_id
            ), f"{peer} has an invalid certificate of seal {number}"
            verified.add(final)


def check_checkpoint_certificates(cluster: Cluster, verified: set) -> None:
    """Check the certificates that are not in ``verified``, and add them to it."""
    for peer in cluster.correct_peers:
        if peer.running.finality is None:
            continue
        known = peer.running.finality.checkpoints
        for number, certificate in known.certificates.items():
            if certificate.votes and certificate not in verified:
                # A certificate can arrive before that of an earlier change of witnesses.
                local = {kept.number: kept.signers for kept in checkpoints_of(peer.replica)}
                signers = local.get(number) or known.signers_of(number)
                is_valid = certificate.is_certified(peer.network, signers)
                assert is_valid, f"{peer} has an invalid certificate of checkpoint {number}"
                verified.add(certificate)
