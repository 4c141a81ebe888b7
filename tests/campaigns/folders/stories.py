"""Stories of known faults (``campaigns/known_faults.py``)."""

from campaigns.folders.campaign import play
from campaigns.folders.steps import Story


def copy_is_kept_after_its_original_has_become_the_only_member():
    """Bob replaces Ann while a copy of his folder runs. In the end he stops one of the two, chosen
    at random, so the story is played many times.
    """
    for seed in range(20):
        play(Story.parse(f"1 guests, seed {seed}: copy bob, start_copy bob, replace"))
