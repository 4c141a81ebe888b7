"""What a peer without witnesses concludes from its options, its key and its store."""

import pytest
from reference.authors import GENESIS, TestAuthor, at

from gossipbook.errors import UsageError
from gossipbook.gossip.signing.start import KeyUse, Start, StoreState, examine
from gossipbook.replica.stored import NEVER, StoredState
from gossipbook.storage.restoring import restored_for_peer

KEY = TestAuthor(1).author
ENTRIES = [TestAuthor(1).write(hlc=at(0))]
ADDRESSES = {TestAuthor(2).author: b"somebody:7000"}

EMPTY = StoredState()
USED = StoredState(ENTRIES, own_length=1)
BACKUP = StoredState(ENTRIES, own_length=1, own_suspect=True)
REPAIRED = StoredState(own_length=1, damage=["an entry is corrupt"])
# These values are those that release 0.16 has stored.
RECOVERING = StoredState(peers=ADDRESSES, votes_from=NEVER - 2**32 + 5_000)
RECOVERED = StoredState(peers=ADDRESSES, votes_from=NEVER - 4 * 2**32)

OLD_PATH = {"has_key_path": True, "key_use": KeyUse.UNKNOWN}


def findings_of(stored, *, genesis=GENESIS, has_addresses=False, **options):
    replica = restored_for_peer(genesis, stored, None, KEY)
    return examine(Start(**options), KEY, stored, replica, has_addresses=has_addresses)


@pytest.mark.parametrize(
    ("stored", "options", "state", "signs_at_once"),
    [
        (EMPTY, {}, StoreState.NEW, True),
        (EMPTY, {"alone": False}, StoreState.NEW, False),
        (EMPTY, {"has_addresses": True}, StoreState.NEW, False),
        (EMPTY, {"rejoin": True}, StoreState.LOST, False),
        (EMPTY, OLD_PATH, StoreState.LOST, False),
        (EMPTY, OLD_PATH | {"alone": True}, StoreState.NEW, True),
        (StoredState(votes_from=1), OLD_PATH, StoreState.NEW, True),
        (USED, {}, StoreState.INTACT, True),
        (USED, {"rejoin": True}, StoreState.INTACT, False),
        (BACKUP, {}, StoreState.COPIED, False),
        (BACKUP, {"alone": True}, StoreState.COPIED, True),
        (BACKUP, OLD_PATH, StoreState.LOST, False),
        (REPAIRED, {}, StoreState.COPIED, False),
        (RECOVERING, {}, StoreState.COPIED, True),
        (RECOVERING, {"has_addresses": True}, StoreState.COPIED, False),
        (RECOVERING, OLD_PATH, StoreState.LOST, False),
        (RECOVERED, {"rejoin": True}, StoreState.INTACT, False),
    ],
)
def test_state_of_the_store_and_need_for_a_link(stored, options, state, signs_at_once):
    findings = findings_of(stored, **options)
    assert (findings.store, findings.signs_at_once) == (state, signs_at_once)


def test_lost_store_resumes_the_wait_of_an_earlier_release():
    assert findings_of(RECOVERING, rejoin=True).earlier_runs.mark.waited_us == 5_000_000


@pytest.mark.parametrize(("stored", "signs_at_once"), [(EMPTY, False), (USED, True)])
def test_unused_file_waits_for_the_members_that_the_genesis_lists(stored, signs_at_once):
    club = GENESIS.changed(members=[KEY, TestAuthor(2).author])
    stored = StoredState(own_length=stored.own_length)  # the entry is of another network
    assert findings_of(stored, genesis=club, has_store_file=True).signs_at_once == signs_at_once


@pytest.mark.parametrize(
    "options",
    [{"accept_loss": True}, {"alone": True, "accept_loss": True}, {"alone": True, "rejoin": True}],
    ids=str,
)
def test_conflicting_options_are_refused(options):
    with pytest.raises(UsageError, match="--alone"):
        findings_of(EMPTY, **options)
