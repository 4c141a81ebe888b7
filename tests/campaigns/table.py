"""The table of campaigns.

A campaign has one or more variants, of which each seed chooses one. A variant is a function from a
seed to counts, which raises if a guarantee fails. Its keyword parameters name the options of
``python -m tests.campaigns`` that it takes.

A variant ``tiny`` plays only networks without witnesses, with the tiny windows of
``support/tiny_windows.py``, so that they pack their history.
"""

from collections import Counter
from collections.abc import Callable
from inspect import signature
from pkgutil import resolve_name
from random import Random
from typing import NamedTuple


class Campaign(NamedTuple):
    summary: str
    variants: dict[str, str]
    """The function of each variant, as ``module:name``."""
    unit: str = "seeds"
    """The count that ``--count`` limits."""
    is_replayable: bool = True
    """Whether a failure is replayed from its seed."""

    def variant_of(self, seed: int) -> str:
        # Not a remainder of the seed: the variants use those for choices of their own.
        return Random(f"variant {seed}").choice([*self.variants])

    def function(self, variant: str) -> Callable[..., Counter[str]]:
        return resolve_name(f"campaigns.{self.variants[variant]}")

    def options(self, variant: str) -> list[str]:
        return [*signature(self.function(variant)).parameters]


IN_PROCESS = {
    "schedules": Campaign(
        "100 fault schedules per seed, in the simulator",
        {
            "usual": "simulated.schedules:play_schedules",
            "tiny": "simulated.schedules:play_tiny",
            "families": "simulated.schedules:play_families",
        },
    ),
    "witnesses": Campaign(
        "witnesses lie, fail, change and lose their stores; members fork",
        {
            "usual": "simulated.witnesses:play_scenario",
            "members": "simulated.witnesses:play_changing_scenario",
            "lost-stores": "simulated.witnesses:play_store_loss_scenario",
            "lost-quorums": "simulated.lost_quorums:play_seed",
            "skipped-seals": "simulated.skipped_seals:play_seed",
            "last-words": "simulated.last_words:play_with_last_words",
            "forks": "simulated.forks:play_seed",
        },
    ),
    "ledger": Campaign(
        "markets are listed and changed, and the ledger keeps their trades",
        {
            "usual": "simulated.ledger:play_ledger_scenario",
            "listings": "simulated.listings:play_listing_scenario",
        },
    ),
    "repeats": Campaign(
        "a key's logs repeat each other's calls",
        {
            "usual": "simulated.repeats:play_history",
            "continued": "simulated.continued_repeats:play_continuation",
            "families": "simulated.repeats:play_labelled_history",
            "continued-families": "simulated.continued_repeats:play_labelled_continuation",
        },
    ),
    "black-box": Campaign(
        "50 or 100 schedules per seed, around programs on real peers",
        {
            "usual": "blackbox.run:play_cases",
            "tiny": "blackbox.run:play_tiny",
            "funds": "blackbox.run:play_cases_with_funds",
            "patient": "blackbox.run:play_patient_cases",
            "markets": "blackbox.round_markets:play_cases",
            "levels": "blackbox.run:play_governed_cases",
            "forks": "blackbox.run:play_forking_cases",
            "families": "blackbox.run:play_family_cases",
            "tiny-families": "blackbox.run:play_tiny_families",
        },
    ),
    "folders": Campaign(
        "folders are copied, lost and restored; 6,005 seeds play all short stories",
        {
            "usual": "folders.campaign:play_random_story",
            "short": "folders.campaign:play_short_story",
            "files": "folders.campaign:play_story_of_files",
        },
    ),
    "copies": Campaign(
        "a member signs from several copies of its files", {"usual": "blackbox.copies:play_seed"}
    ),
    "autopilot": Campaign(
        "volunteers come and go, for days", {"usual": "autopilot.campaign:play_story"}
    ),
    "open": Campaign(
        "an open network outlives its first peers",
        {"usual": "open.campaign:play_life", "tiny": "open.campaign:play_tiny"},
    ),
    "byzantine": Campaign(
        "one peer's messages are rewritten, or it signs false labels",
        {"usual": "byzantine.campaign:play_case", "families": "byzantine.labels:play_seed"},
    ),
    "further-logs": Campaign(
        "a liar begins many logs", {"usual": "byzantine.further_logs:play_seed"}
    ),
    "requests": Campaign(
        "a member floods the autopilot", {"usual": "byzantine.requester:play_seed"}
    ),
    "measures": Campaign(
        "the measures of a study are recounted",
        {"usual": "measures.campaign:play_seed", "tiny": "measures.campaign:play_tiny"},
    ),
    "differential": Campaign(
        "a program runs on two releases", {"usual": "differential.campaign:play_seed"}
    ),
    "stops": Campaign(
        "each step of a start or a command is stopped; one case per seed",
        {"usual": "stops.campaign:play_sweep", "tiny": "stops.campaign:play_tiny"},
    ),
    "fuzz-scripts": Campaign(
        "20 drawn scripts of the fuzzer per seed", {"tiny": "fuzz.packing:play_tiny"}
    ),
}
CAMPAIGNS = IN_PROCESS | {
    "fuzz": Campaign(
        "coverage-guided fuzzing; counts inputs",
        {"usual": "fuzz.campaign:fuzz"},
        unit="inputs",
        is_replayable=False,  # a run also depends on the corpus
    ),
    "crash": Campaign(
        "a peer is killed; counts kills",
        {"usual": "crash.campaign:play_trial", "tiny": "crash.campaign:play_tiny_trial"},
        unit="kills",
    ),
    "crash-scripts": Campaign(
        "397 seeds of one variant fail every disk call",
        {"usual": "crash.campaign:play_scripts", "tiny": "crash.campaign:play_tiny_scripts"},
    ),
    "network": Campaign(
        "five processes under link faults and kills",
        {"usual": "e2e.year:play_network", "tiny": "e2e.year:play_tiny_network"},
    ),
    "year": Campaign(
        "an upgrade, then incidents that need an operator", {"usual": "e2e.year:play_year"}
    ),
}
