"""The task and the result of a crash test's child process, both passed as JSON."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from campaigns.crash.checks import Tally
from campaigns.crash.faulty_io import Fault

FINISHED, VIOLATED = 0, 3
"""The exit codes of a child process."""


@dataclass(frozen=True)
class Task:
    """The scenario that a child process runs, and the faults injected into it."""

    folder: str
    scenario: str
    seed: int
    number: int = 0
    """The index of this process among those that have run in the folder."""
    fault: Fault = field(default_factory=Fault)
    trace: bool = False
    trade_s: float = 1.0
    """The duration of the ``trade`` scenario, unless the process is killed earlier."""
    waves: int = 10
    """The number of waves in a script, each with three concurrent ``submit`` calls."""
    heal_after: int = 3
    """When to remove a persistent disk fault: after this many waves have had a refused ``submit``
    call.
    """
    die_after: str = ""
    """When to kill the process. "failure": after the first wave of ``submit`` calls in which a
    disk call failed. "recovery": after the disk is healed and the peer has had time to recover.
    """
    file_limit_bytes: int = 0
    """The maximum size of any file of the process until the disk is healed, or 0 for no limit."""
    checkpoint_every: int = 0
    """The checkpoint interval in commands, or 0 for a network without witnesses."""
    absent: bool = False
    """Whether the submitter stays offline while the other peers trade."""
    corrupted: bool = False
    """Whether the store was corrupted on purpose."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Task:
        return cls(**{**fields, "fault": Fault(**fields["fault"])})


@dataclass(frozen=True)
class Result:
    """The contents of ``result.json``, written by a process that was not killed."""

    calls: int
    failures: int
    refused_opens: int
    damage: Sequence[str]
    """The corruption that the store reported when it was opened."""
    history_begins: int
    """The number of the oldest retained checkpoint. Earlier history was pruned."""
    chunks: int
    """The number of checkpoint chunks received from other peers."""
    tally: Tally

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Result:
        return cls(**{**fields, "tally": Tally(**fields["tally"])})
