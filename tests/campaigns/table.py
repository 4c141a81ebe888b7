"""The table of campaigns.

A campaign is a function from a seed to counts, which raises if a guarantee fails. Its keyword
parameters name the options of ``python -m tests.campaigns`` that it takes.

A campaign that has networks without witnesses also has a row ``NAME-tiny``. That plays only such
networks, with the tiny windows of ``support/tiny_windows.py``, so that they pack their history.
"""

from collections import Counter
from collections.abc import Callable
from pkgutil import resolve_name
from typing import NamedTuple


class Campaign(NamedTuple):
    function: str
    summary: str
    unit: str = "seeds"
    """The count that ``--count`` limits."""

    @property
    def play(self) -> Callable[..., Counter[str]]:
        return resolve_name(f"campaigns.{self.function}")


TINY_SUMMARY = "the same without witnesses, and with tiny windows"
SIMULATOR = {
    "schedules": Campaign("simulated.schedules:play_schedules", "100 fault schedules per seed"),
    "schedules-tiny": Campaign("simulated.schedules:play_tiny", TINY_SUMMARY),
    "witnesses": Campaign("simulated.witnesses:play_scenario", "Byzantine and failing witnesses"),
    "members": Campaign("simulated.witnesses:play_changing_scenario", "changing members"),
    "lost-stores": Campaign("simulated.witnesses:play_store_loss_scenario", "forgotten votes"),
    "lost-quorums": Campaign("simulated.lost_quorums:play_seed", "all witnesses lose their stores"),
    "skipped-seals": Campaign("simulated.skipped_seals:play_seed", "state sync during a recovery"),
    "last-words": Campaign("simulated.last_words:play_with_last_words", "continuation at any time"),
    "listings": Campaign("simulated.listings:play_listing_scenario", "listings, then continuation"),
    "ledger": Campaign("simulated.ledger:play_ledger_scenario", "market changes and the ledger"),
}
IN_PROCESS = SIMULATOR | {
    "black-box": Campaign("blackbox.run:play_cases", "100 schedules on real peers per seed"),
    "black-box-tiny": Campaign("blackbox.run:play_tiny", TINY_SUMMARY),
    "black-box-funds": Campaign("blackbox.run:play_cases_with_funds", "50 with funds per seed"),
    "black-box-patient": Campaign("blackbox.run:play_patient_cases", "50 with a patient market"),
    "black-box-markets": Campaign("blackbox.round_markets:play_cases", "50 with a market a round"),
    "black-box-levels": Campaign("blackbox.run:play_governed_cases", "50 with governance per seed"),
    "folders": Campaign("folders.campaign:play_random_story", "folders are copied, lost, restored"),
    "folders-short": Campaign(
        "folders.campaign:play_short_story", "6,005 seeds: up to three steps"
    ),
    "autopilot": Campaign("autopilot.campaign:play_story", "volunteers come and go, for days"),
    "open": Campaign("open.campaign:play_life", "an open network outlives its first peers"),
    "open-tiny": Campaign("open.campaign:play_tiny", TINY_SUMMARY),
    "repeats": Campaign("simulated.repeats:play_history", "a key's logs repeat each other's calls"),
    "byzantine": Campaign("byzantine.campaign:play_case", "one peer's messages are rewritten"),
    "further-logs": Campaign("byzantine.further_logs:play_seed", "a liar begins many logs"),
    "requests": Campaign("byzantine.requester:play_seed", "a member floods the autopilot"),
}
CAMPAIGNS = IN_PROCESS | {
    "measures": Campaign("measures.campaign:play_seed", "the measures of a study are recounted"),
    "measures-tiny": Campaign("measures.campaign:play_tiny", TINY_SUMMARY),
    "differential": Campaign("differential.campaign:play_seed", "a program on two releases"),
    "fuzz": Campaign("fuzz.campaign:fuzz", "coverage-guided fuzzing; counts inputs", "inputs"),
    "fuzz-tiny": Campaign("fuzz.packing:play_tiny", "20 drawn scripts per seed, with tiny windows"),
    "crash": Campaign("crash.campaign:play_trial", "a peer is killed; counts kills", "kills"),
    "crash-tiny": Campaign("crash.campaign:play_tiny_trial", TINY_SUMMARY, "kills"),
    "crash-scripts": Campaign("crash.campaign:play_scripts", "20 seeds fail every disk call"),
    "crash-scripts-tiny": Campaign("crash.campaign:play_tiny_scripts", TINY_SUMMARY),
    "stops": Campaign("stops.campaign:play_sweep", "each step of a start or a command is stopped"),
    "stops-tiny": Campaign("stops.campaign:play_tiny", TINY_SUMMARY),
    "network": Campaign("e2e.year:play_network", "five processes under link faults and kills"),
    "network-tiny": Campaign("e2e.year:play_tiny_network", TINY_SUMMARY),
    "year": Campaign("e2e.year:play_year", "an upgrade, then incidents that need an operator"),
}
GROUPS = {"simulator": SIMULATOR, "in-process": IN_PROCESS}

USUAL_RELEASE_OPTIONS = "--minutes 0.25"
RELEASE_OPTIONS = {
    "open": "--minutes 15",  # the README's network
    "year": "--minutes 5",
    "network": "--minutes 2",
    "autopilot": "--minutes 2",
    "measures": "--minutes 1",
    "byzantine": "--minutes 1",
    "fuzz": "--count 150000",
    "crash": "--count 100",
    "repeats": "--count 2000",
    "schedules": "--count 1 --size 25",
    "black-box": "--count 1 --size 40",  # with fewer than 25 cases, none has a runaway bot
    **{name: "--count 1 --size 10" for name in CAMPAIGNS if name.startswith("black-box-")},
    # Three seeds have all sizes of tiny windows.
    "schedules-tiny": "--count 3 --size 10",
    "black-box-tiny": "--count 3 --size 10",
    "open-tiny": "--minutes 3",
    "measures-tiny": "--minutes 1",
    "fuzz-tiny": "--minutes 1",
    "crash-tiny": "--count 60",
    "network-tiny": "--minutes 1",
}
"""How much of a campaign the release check plays. One that is not listed gets the usual options.
Any time limit allows one whole seed.
"""
