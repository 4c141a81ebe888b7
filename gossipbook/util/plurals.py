"""The number of a noun in a message."""


def plural(noun: str, count: int) -> str:
    """Return a regular noun as it follows ``count``: "link" for 1, and otherwise "links"."""
    return noun if count == 1 else f"{noun}s"


def counted(count: int, noun: str) -> str:
    """Return a count with its regular noun, such as "2 links"."""
    return f"{count} {plural(noun, count)}"
