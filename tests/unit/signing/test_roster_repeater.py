"""A witness repeats the roster after each checkpoint."""

from unittest.mock import Mock

import pytest

from gossipbook.log.entry import KIND_APPROVAL
from gossipbook.replica.statements import Claim, Kind, Statement, encode_statements
from gossipbook.signing.roster_repeater import RosterRepeater

WITNESS = bytes(32)
NAME = Statement(Kind.NAME, WITNESS, Claim(1, b"kim"))


@pytest.mark.parametrize(("begins", "repetitions"), [({}, 0), ({WITNESS: Mock(length=1)}, 1)])
def test_statement_is_repeated_only_if_it_precedes_the_checkpoint(begins, repetitions):
    entries = [Mock(kind=KIND_APPROVAL, payload=encode_statements([NAME]))]
    replica = Mock(
        checkpoints=[Mock(number=1, begins=begins)],
        logs={WITNESS: Mock(length=1, between=lambda start, end: entries[start:end])},
        roster=Mock(has_skipped_history=False, held_statements=lambda: [NAME], own_proposals=list),
    )
    replica.sealed.membership.witnesses = [WITNESS]
    own, outbox = Mock(waiting_approvals=[], unsealed_approvals=[]), Mock(next_token=lambda: 1)
    context = Mock(own_id=WITNESS, replica=replica, outbox=outbox)
    RosterRepeater(context, own=own, head_check=Mock()).after_step()
    assert own.submit.call_count == repetitions
