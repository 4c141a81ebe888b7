"""Stories of known faults (``campaigns/known_faults.py``)."""

from campaigns.fuzz import script

FORK_DURING_VOTE = bytes.fromhex(
    "dfceeb367247c80e3b283df5a11860e3e39d830cdfaaf872f1eda4d947919d071de2775c790b53f090e7a458"
    "e6cbd919fcda5ebeee2982a27896e3f3bd625a8b4d89ffb2c6228d01e182ae080ce4778477845b34f1d0cbd6"
    "f38563279e5e523c6674c8a1afca8d16193886fc98bc8391d715e9f1d61de29b44112f029c69041c1903225e"
    "b7d678cd44c63a754302c7bc60629fe1738b3d126b2126082386ec85e19573f9461cb242c06973ce"
)


def fork_is_proven_while_a_vote_awaits_its_write():
    """A witness proposes an entry of its own, whose write is held back. Its key then proves to be
    forked, so the write queue drops that entry, and releases the vote.
    """
    script.play(FORK_DURING_VOTE)
