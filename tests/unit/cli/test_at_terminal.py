"""Commands that draw on a terminal can still send their own control sequences."""

import os
import subprocess
import sys
from contextlib import suppress

import pytest

import gossipbook as gb

PEER = "peer --network m.network --key me.key --store me.db --listen 127.0.0.1:0 --alone"
HIDE_CURSOR = b"\x1b[?25l"


@pytest.mark.long
@pytest.mark.parametrize("command", ["replay orders.csv", PEER, "demo --peers 3 --orders 20"])
def test_own_control_sequences_are_not_escaped(command, tmp_path):
    gb.Genesis("club", [gb.Market("TEA")]).save(tmp_path / "m.network")
    gb.Keypair.generate().save(tmp_path / "me.key")
    (tmp_path / "orders.csv").write_text("side,price,quantity\nbuy,10,1\n")
    screen, terminal = os.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "gossipbook", *command.split()],
        cwd=tmp_path,
        env=os.environ | {"TERM": "xterm", "COLUMNS": "140", "LINES": "50", "PYTHONUTF8": "1"},
        **dict.fromkeys(("stdin", "stdout", "stderr"), terminal),
    )
    os.close(terminal)
    output = b""
    with process, open(screen, "rb", buffering=0) as reader:
        with suppress(OSError):  # Linux reports the end of a terminal's output as an error
            while b"[?25l" not in output and (chunk := reader.read(4_096)):
                output += chunk
        process.kill()
    assert HIDE_CURSOR in output and rb"\x1b" not in output
