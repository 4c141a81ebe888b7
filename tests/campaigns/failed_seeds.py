"""Reads and extends ``failed_seeds.txt``, the seeds that have ever failed in a search."""

from pathlib import Path

PATH = Path(__file__).with_suffix(".txt")


def read() -> list[str]:
    """Return the arguments of ``python -m tests.campaigns`` that replay each seed."""
    return [line for line in PATH.read_text().splitlines() if line and not line.startswith("#")]


def add(command: str) -> None:
    with PATH.open("a") as file:
        print(command, file=file)
