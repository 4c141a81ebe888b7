"""Some tests ask a service to listen at a wildcard or a foreign address: confine it to loopback."""

from collections.abc import Iterator

import pytest
from support.loopback import loopback_only


@pytest.fixture(autouse=True)
def confined_to_loopback() -> Iterator[None]:
    with loopback_only():
        yield
