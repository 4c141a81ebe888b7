"""Confines these tests to loopback, since some ask a service to listen at a wildcard address or at
one that this machine does not have.
"""

from collections.abc import Iterator

import pytest
from support.loopback import loopback_only


@pytest.fixture(autouse=True)
def confined_to_loopback() -> Iterator[None]:
    with loopback_only():
        yield
