"""Leaves the frozen data that ``selection.py`` does not select to the release check."""

from pathlib import Path

import pytest
from compatibility.released.selection import HERE, is_in_ci


@pytest.hookimpl(tryfirst=True)  # before the option -m reads the marks
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if not all(map(is_in_ci, frozen_data_of(item))):
            item.add_marker(pytest.mark.long)
            item.add_marker(pytest.mark.soak)


def frozen_data_of(item: pytest.Item) -> list[Path]:
    """Return those parameters of a test that are a release's folder, or a file in one."""
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return [value for value in parameters if isinstance(value, Path) and HERE in value.parents]
