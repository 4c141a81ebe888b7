"""Selects the frozen data that CI opens: one release for each distinct format, and the newest.

``conftest.py`` marks the tests of all other data ``release``, so the release check runs them.
"""

from pathlib import Path

from compatibility.previous import PREVIOUS_RELEASE

HERE = Path(__file__).parent

IN_CI = {
    "ec9ea32": ["*"],  # 0.1: store 4, tape 2, network file 1, key file 1
    "5f70b1c": ["*"],  # during 0.2: store 5
    "0339918": ["*"],  # 0.3: store 6, network file 2, listings that end a network, rows of studies
    "9066402d": ["*"],  # 0.4: store 7, tape 3, ledger file 1, network file 3, queries with commits
    "fc74fae8": ["folders.tar.gz", "*.cursors", "backups.tar.gz"],  # 0.5: the first of these
    "17bd2131": ["*"],  # 0.6: store 8, tape 4, network file 4, rows with infinite samples
    "21442d87": ["autopilot.tar.gz"],  # 0.11: placeholder certificates
    "1b56b21b": ["bazaar.tar.gz"],  # 0.12: a dated closing seal
    "bb3447f6": ["bazaar.tar.gz"],  # 0.13: an undated closing seal
    "a6f8d382": ["recoveries.tar.gz"],  # 0.14: recovery marks
    "0aada3ed": ["packed.tar.gz", "forked.tar.gz", "studies.tar.gz"],  # 0.15: caches, warnings
    "437f020c": ["*"],  # 0.16: store 9, tape 5, network file 5
    "bb0747de": ["*"],  # 0.17: store 10, tape 6, network file 6, usage records, families
}
"""The patterns of each release's files that CI opens, with the formats that they introduce."""


def is_in_ci(data: Path) -> bool:
    """Return whether CI opens a release's folder, or a file in it."""
    release = data.relative_to(HERE).parts[0]
    return release == PREVIOUS_RELEASE or any(map(data.match, IN_CI.get(release, ())))
