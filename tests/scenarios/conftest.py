"""Every scenario on a simulated cluster runs twice: without witnesses, and with them."""

import pytest
from support import scenario


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "cluster_of" in vars(metafunc.module):
        both = [0, pytest.param(4, marks=pytest.mark.long)]
        names = ["no witnesses", "witnesses"]
        metafunc.parametrize("witnesses", both, ids=names, indirect=True)


@pytest.fixture(autouse=True)
def witnesses(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> int:
    """The default witness count of this test's clusters, capped at their number of peers."""
    count: int = getattr(request, "param", 0)
    monkeypatch.setattr(scenario, "WITNESSES", count)
    return count
