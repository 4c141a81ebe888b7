"""The judge passes a member's fork, and each of its checks of forks finds a planted bug."""

import pytest
from oracles.judge import judge
from support.edits import Edit, plant
from support.geneses import with_witness_terms
from support.scenario import GENESIS, limit
from support.store_copies import save, start_from

import gossipbook as gb

pytestmark = pytest.mark.long

HOST, BOB = 0, 1


def fork_and_repeat(*, repeats=True):
    """Bob's calls 1 and 2 are sealed, and call 3 from an old copy is void. He repeats them, and
    restarts once the fork is pruned.
    """
    cluster = gb.sim.Cluster(with_witness_terms(GENESIS, checkpoint_every=4), peers=2, witnesses=1)
    bob, saved = cluster.peers[BOB], save(cluster, BOB)
    for call in 1, 2:
        bob.place(limit(price=call), client_id=call)
    bob.rolled_back = True
    start_from(cluster, BOB, saved, alone=True)
    cluster.submit(BOB, limit(price=3), client_id=3)
    cluster.run_for(3)
    for call in (1, 2, 3) if repeats else ():
        bob.place(limit(price=call), client_id=call)
    for _ in range(6):
        cluster.peers[HOST].place([limit("sell", 9)] * 4)
    cluster.run_for(3)
    cluster.crash(BOB)
    cluster.restart(BOB)
    cluster.run_until_converged()
    return cluster


def test_fork_of_a_member_passes():
    cluster = fork_and_repeat()
    bob = cluster.peers[BOB]
    assert judge(cluster).of(bob).key_logs.fork_counts == {bob.peer_id: 1}
    assert sorted(order.price for order in bob.orders()) == [1, 2, 3]


BUGS = {
    "passes for final": Edit("LostEntries.restore", ..., "return"),
    "has not reported": Edit("VoidReports._report", ..., "return"),
    "count twice": Edit("OwnLog.take_repeated", ..., "return [], []"),
    "wrong closed keys": Edit("generations.may_have_next", ..., "return False"),
}


@pytest.mark.parametrize("message", BUGS)
def test_planted_bug_is_reported(message, monkeypatch):
    plant(BUGS[message], monkeypatch)
    cluster = fork_and_repeat(repeats=message == "count twice")
    with pytest.raises(AssertionError, match=message):
        judge(cluster)
