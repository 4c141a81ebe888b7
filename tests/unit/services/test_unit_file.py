"""The systemd unit file is valid, and uses only options that exist."""

import re
import shlex
import subprocess
import sys
from pathlib import Path
from shutil import which

import pytest

from gossipbook.cli.commands.peer import peer

UNIT = Path(__file__).parents[3] / "docs" / "systemd" / "gossipbook@.service"


def test_unit_file_starts_a_peer_with_valid_options() -> None:
    (line,) = re.findall(r"^ExecStart=(.*)$", UNIT.read_text(), re.MULTILINE)
    program, command, *options = shlex.split(line.replace("%i", "demo"))
    assert (Path(program).name, command, options.pop()) == ("gossipbook", "peer", "$OPTIONS")
    given = peer.make_context("peer", options).params
    assert given["serve"] and (given["store"], given["key"]) == ("demo.db", "demo.key")


@pytest.mark.skipif(which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_unit_file_passes_systemd_analyze(tmp_path: Path) -> None:
    text = re.sub(r"^ExecStart=\S+", f"ExecStart={sys.executable}", UNIT.read_text(), flags=re.M)
    (tmp_path / UNIT.name).write_text(text)
    call = ["systemd-analyze", "verify", str(tmp_path / "gossipbook@demo.service")]
    checked = subprocess.run(call, capture_output=True, text=True, timeout=60)
    about_us = [line for line in checked.stderr.splitlines() if "gossipbook" in line]
    assert not about_us, checked.stderr
