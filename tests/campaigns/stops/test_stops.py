"""A start or a command that is stopped and repeated is as safe as one that is not stopped."""

from unittest.mock import patch

import pytest
from campaigns.stops import cases, world
from campaigns.stops.campaign import Violation, play_sweep
from support.edits import Edit, plant
from support.repetition import release_except

pytestmark = [
    pytest.mark.long,
    # Ctrl-C right after a file is opened leaves it to the end of the process to close that file.
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]

SAMPLE = (
    "open:first:path:nobody",
    "open:first:keypair:nobody",
    "open:join:path:all",
    "open:restart:path:all",
    "open:lost:path:nobody",
    "open:lost:keypair:cat",
    "open:restored:path:cat",  # a newcomer fetches her entry while she closes, and echoes it
    "listed:lost-part:path:cat",
    "listed:follow:path:all",
    "sole:first:keypair:all",
    "sole:first:keygen:all",
    "sole:lost:path:cat",
    "sole:lost-disk:keypair:cat",
    "club:old-disk:keypair:cat",
    "four:lost:keypair:cat",
    "four:continue:path:nobody",
    "pruned:lost:path:holders",
    "host:backup:folder:nobody",
    "host:restart:folder:all",
    "guest:join:folder:all",
    "guest:lost-part:folder:cat",
    "autopilot:lost:folder:cat",
)
"""The campaign ``stops`` plays all cases."""


@pytest.mark.parametrize("name", release_except(SAMPLE, "open:first:path:nobody"))
def test_stop_at_any_step_is_safe(name):
    assert play_sweep(0, only=name)["stops"] > 0


@pytest.mark.release
def test_sweep_finds_and_replays_a_file_that_is_written_in_place(monkeypatch):
    bug = Edit(
        "founding._create_files",
        "write_file(folder.network, genesis._file_text(), replace=True)",
        "folder.network.write_text(genesis._file_text())",
    )
    plant(bug, monkeypatch)
    with pytest.raises(Violation, match=r"after open market.network\): refused starts") as caught:
        play_sweep(0, only="host:first")
    _, story, *_ = str(caught.value).split("'")
    with pytest.raises(Violation, match="refused starts 1"):
        play_sweep(0, replay=story)


@pytest.mark.parametrize(("kind", "fault"), [("pruned", "forks"), ("sole", "double votes")])
def test_judge_finds_second_signature_if_the_holders_come_too_late(kind, fault):
    """The watermark is lost too. With it, Ann would await the holders however late they come."""
    with (
        patch("campaigns.stops.story.NEW_DISKS", [cases.Procedure.LOST_PART]),
        patch.object(cases.Case, "holders_delay_s", 60),
        pytest.raises(Violation, match=f"{fault} 1"),
    ):
        play_sweep(0, replay=f"{kind}:lost-part:path:cat")


@pytest.mark.parametrize(
    ("quantities", "counts"),
    [((1, 1, 100), "lost orders 1, doubled orders 1"), ((1, 10), "hangs 1")],
)
def test_judge_finds_wrong_trades(monkeypatch, quantities, counts):
    monkeypatch.setattr(world, "QUANTITIES", quantities)
    with pytest.raises(Violation, match=counts):
        play_sweep(0, replay="open:first:keypair:all")
