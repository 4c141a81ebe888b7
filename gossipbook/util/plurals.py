"""The number of a noun in a message."""


def plural(noun: str, count: int) -> str:
    """Return a regular noun as it follows ``count``: "link" for 1, and otherwise "links"."""
    return noun if count == 1 else f"{noun}s"
