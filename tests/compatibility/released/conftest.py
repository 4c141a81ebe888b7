"""Treats a test according to the release whose frozen data it has as a parameter."""

from pathlib import Path

import pytest
from compatibility.released.legacy_roots import WITH_LEGACY_ROOTS, use_legacy_roots
from compatibility.released.selection import HERE, is_in_ci


@pytest.hookimpl(tryfirst=True)  # before the option -m reads the marks
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leave the data that ``selection.py`` does not select to the release check."""
    for item in items:
        if not all(map(is_in_ci, frozen_data_of(item))):
            item.add_marker(pytest.mark.long)
            item.add_marker(pytest.mark.release)


@pytest.fixture
def roots_of_the_release(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Compute book roots as the release did, so that they can be compared with its records."""
    (release,) = {data.relative_to(HERE).parts[0] for data in frozen_data_of(request.node)}
    if release in WITH_LEGACY_ROOTS:
        use_legacy_roots(monkeypatch)


def frozen_data_of(item: pytest.Item) -> list[Path]:
    """Return those parameters of a test that are a release's folder, or a file in one."""
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return [value for value in parameters if isinstance(value, Path) and HERE in value.parents]
