"""Stories of known faults (``campaigns/known_faults.py``)."""

from campaigns.folders.campaign import play
from campaigns.folders.steps import Story


def copy_is_kept_after_its_original_has_become_the_only_member():
    steps = "old_store ann, copy bob, start ann, clock ann, start_copy bob, replace"
    play(Story.parse(f"1 guests, seed 269129135845: {steps}"))
