"""A witness repeats the roster after each checkpoint."""

from unittest.mock import Mock

import pytest

from gossipbook.finality.approvals.own_approvals import OwnApprovals
from gossipbook.finality.approvals.roster_repeater import RosterRepeater
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.log.entry import KIND_APPROVAL
from gossipbook.replica.approval_payload import encode_statements
from gossipbook.replica.replica import Writing
from gossipbook.replica.statements import Claim, Kind, Statement

WITNESS = bytes(32)
NAME = Statement(Kind.NAME, WITNESS, Claim(1, b"kim"))


@pytest.mark.parametrize(("length", "repetitions"), [(0, 0), (1, 1)])
def test_statement_is_repeated_only_if_it_precedes_the_checkpoint(length, repetitions):
    entries = [Mock(kind=KIND_APPROVAL, seq=0, payload=encode_statements([NAME]))]
    log = Mock(first=0, length=1, sealed_length=1, between=lambda start, end: entries[start:end])
    log.author = WITNESS
    replica = Mock(
        checkpoints=[Mock(number=1, begins={WITNESS: Mock(length=length)})],
        genesis=Mock(revisions=(), checkpoint_every=100),
        logs={WITNESS: log},
        log_of=lambda key: log,
        log_id_of=lambda key: key,
        writing=Writing(WITNESS, 0),
        roster=Mock(has_skipped_history=False, held_statements=lambda: [NAME], own_proposals=list),
    )
    replica.__class__ = SealedReplica
    replica.sealed.membership.witnesses = [WITNESS]
    own, approvals = Mock(), OwnApprovals(replica, WITNESS, list)
    context = Mock(own_id=WITNESS, replica=replica, outbox=Mock(next_token=lambda: 1))
    RosterRepeater(context, own=own, approvals=approvals, head_check=Mock()).after_step()
    assert own.submit.call_count == repetitions
