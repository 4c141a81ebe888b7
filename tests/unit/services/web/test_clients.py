"""The example clients in ``examples/web`` generate increasing idempotency keys (``client_id``)."""

import shutil
import subprocess
import sys
from functools import partial

import pytest
import trio
from support.co_op import CO_OP, tea
from support.programs import ROOT
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.services import web

FUTURE_ID = 9 * 10**18
"""A time-based ``client_id`` that lies in the future, as if the clock had been set back since."""


@pytest.mark.long
@real_time
@pytest.mark.parametrize(
    ("program", "runner", "needed"),
    [
        ("client.mjs", "node", "node"),
        ("client.py", sys.executable, sys.executable),
        ("client.sh", "sh", "curl"),
    ],
    ids=["node", "python", "curl"],
)
async def test_client_id_rises_after_the_clock_was_set_back(
    program: str, runner: str, needed: str
) -> None:
    if shutil.which(needed) is None:
        pytest.skip(f"needs {needed}")
    async with (
        gb.open_peers(CO_OP, 1, witnesses=1) as (peer,),
        trio.open_nursery() as nursery,
        web.serve(peer, port=0, token="secret") as link,
    ):
        await peer.place(tea("buy", "6", 1), client_id=FUTURE_ID)
        url = link.partition("/#")[0]
        command = [runner, str(ROOT / "examples/web" / program), url, "secret", "TEA", "7"]
        process = await nursery.start(partial(trio.run_process, command, stdout=subprocess.PIPE))
        printed = b""
        with trio.fail_after(30):
            async for chunk in process.stdout:
                printed += chunk
                if b'"snapshot"' in printed:  # curl follows the market until the server stops
                    break
        assert len(await peer.receipts(FUTURE_ID + 1)) == 1
        nursery.cancel_scope.cancel()
