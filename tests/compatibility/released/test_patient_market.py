"""The folders of a release's patient market keep an unsent order, which counts after the close.

``write_patient_market.py`` describes them.
"""

from pathlib import Path
from typing import Any

import pytest
from compatibility.released.contents import differences
from compatibility.released.stores import HERE, named, read_json, unpack_tar
from compatibility.released.write_patient_market import MEMBERS, meet_and_halt, read_alone
from support.virtual_time import virtual_time

pytestmark = virtual_time


@pytest.fixture(params=sorted(HERE.glob("*/patient.tar.gz")), ids=named)
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """What a release read from its folders, which are unpacked into ``tmp_path``."""
    unpack_tar(request.param, tmp_path)
    return read_json(request.param.with_name("patient.json"))


@pytest.mark.parametrize("name", MEMBERS)
async def test_folder_opens_with_its_state_and_only_bobs_has_the_order(name, recorded, tmp_path):
    unsent = recorded["unsent"]
    for _ in "first start", "restart":
        found = await read_alone(tmp_path, name, unsent)
        assert differences(recorded["alone"][name], found) == []
        assert (found["peer"]["orders"][unsent] is not None) == (name == "bob")


@pytest.mark.long
async def test_unsent_order_counts_at_a_meeting_after_the_close(recorded, tmp_path):
    results = await meet_and_halt(tmp_path, recorded["unsent"], is_copy=True)
    assert differences(recorded["met"], results) == []
    assert {result["unsent"] for result in results.values()} == {"filled"}
    bills = {name: result["bill"] for name, result in results.items()}
    assert bills == {"ann": [-4, 200], "bob": [3, -150], "cat": [1, -50]}
