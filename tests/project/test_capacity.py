"""The warning of a large history comes when the guide says: in time for its remedy."""

import io

import pytest
import trio
from support.task_backends import TaskTransport
from support.unconfigured import program_with
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer import notices
from gossipbook.replica.footprint import unsealed_bytes

GENESIS = gb.Genesis("exchange", [gb.Market("TEA")])
UNFILLED = gb.LimitOrder("TEA", "buy", price=1, quantity=1, time_in_force="ioc")


@pytest.mark.long
@virtual_time
async def test_packed_history_is_reported_by_what_its_remedy_needs(monkeypatch):
    """Unpacked, 20,000 orders take about 15 MB. Packed, they take less than half of that."""
    monkeypatch.setattr(notices, "LARGE_HISTORY_BYTES", 14_000_000)
    transport, stderr = TaskTransport(gb.MemoryNetwork(), "ann"), io.StringIO()
    with program_with(stderr):
        opening = gb.open_peer(GENESIS, gb.Keypair.generate(), transport=transport, alone=True)
        async with opening as peer:
            for warning_count in (0, 1):
                for _ in range(100):
                    await peer.submit([UNFILLED] * 100)
                    await trio.sleep(0.1)
                await trio.sleep(45)
                assert stderr.getvalue().count("continuing it needs about") == warning_count
            assert unsealed_bytes(peer.replica) < 7_000_000
