"""Tests of the live harnesses' helpers: peer processes, baseline libraries, logs and tapes."""

from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

import gossipbook as gb
from bench.worlds import MissingFeature, _rivals, _tape, engine, live, percentile
from bench.worlds._loads import Flood, flood_measures
from bench.worlds._logs import GENESIS, sample_log
from bench.worlds._peer_processes import PeerProcessFailed, open_processes
from bench.worlds._tape import HEADER, MAGIC, RECORD
from gossipbook.book.payload import decode_payload
from gossipbook.experiments import scenario

NEW, CANCEL, MODIFY = range(3)
BUY, SELL = range(2)
MESSAGES = [  # kind, side, ioc, quantity, order, price
    (NEW, SELL, 0, 5, 7, 101),
    (NEW, SELL, 0, 4, 3, 100),
    (NEW, BUY, 1, 6, 4, 100),  # fills order 3; the remainder is cancelled
    (CANCEL, SELL, 0, 4, 3, 100),  # already filled
    (NEW, BUY, 0, 2, 5, 99),
    (MODIFY, BUY, 0, 3, 5, 101),  # trades with 7
    (MODIFY, BUY, 0, 3, 5, 102),  # already filled
    (CANCEL, SELL, 0, 5, 7, 101),
]
REPORTS = """\
0,0,1,7,101,5
0,1,1,3,100,4
0,2,0,4,100,6
1,2,100,4,3,4
2,2,0,4,100
4,3,3
0,4,0,5,99,2
1,5,101,3,7,5
3,5,0,5,101,3
5,6,5
2,7,1,7,101"""


@pytest.mark.long
def test_tape_report_hash_matches_the_expected_lines(tmp_path: Path) -> None:
    records = [
        RECORD.pack(kind, side, ioc, quantity, seq, order, price)
        for seq, (kind, side, ioc, quantity, order, price) in enumerate(MESSAGES)
    ]
    path = tmp_path / "tape.bin"
    path.write_bytes(HEADER.pack(MAGIC, 1, len(records)) + b"".join(records))
    measures = engine.run(scenario.defaults("engine") | {"tape": str(path)}, 1)
    assert measures["reports_sha256"] == sha256(REPORTS.encode()).hexdigest()
    with pytest.raises(ValueError, match="not a complete version 1 tape"):
        _tape.read_tape(path.read_bytes()[:-1])


@pytest.mark.parametrize(("percent", "expected"), [(50, 2.0), (51, 3.0), (99, 4.0), (0, 1.0)])
def test_percentile_is_the_nearest_rank(percent: int, expected: float) -> None:
    assert percentile([4.0, 1.0, 3.0, 2.0], percent) == expected


@pytest.mark.parametrize(("batch", "entries"), [(1, 500), (16, 40)])
def test_sample_log_holds_all_orders_in_entries_of_the_requested_size(
    batch: int, entries: int
) -> None:
    log = list(sample_log(500, batch, seed=1))
    sizes = [len(decode_payload(entry.payload, len(GENESIS.markets))) for entry in log]
    assert sum(sizes) == 500 and max(sizes) == batch
    assert abs(len(log) - entries) <= 8, "the last entry of each author may be short"


def test_baseline_records_are_distinct_orders_of_100_bytes() -> None:
    records = {_rivals.record(node, number) for node in range(8) for number in range(100)}
    assert len(records) == 800 and {len(record.encode()) for record in records} == {100}


def test_closed_loop_measurement_ends_when_the_last_node_finishes() -> None:
    answers = [
        {"latencies_s": [0.1, 0.3], "done_s": 11.5, "cpu_s": 0.25},
        {"latencies_s": [0.2], "done_s": 12.0, "cpu_s": 0.5},
    ]
    assert flood_measures(Flood(batch=10, in_flight=1, start_s=10.0, end_s=11.0), answers) == {
        "orders": 30,
        "orders_per_s": 15.0,
        "request_ms": [100.0, 200.0, 300.0],
        "request_p99_ms": 300.0,
        "cpu_us_per_order": 12_500.0,
    }


def test_durable_pysyncobj_syncs_its_journal_before_acknowledging() -> None:
    steps: list[str] = []

    class Journal(list[str]):
        def flush(self) -> None:
            steps.append("sync")

    journal = Journal()
    transport = SimpleNamespace(send=lambda _, message: steps.append(message["type"]))
    commit = _rivals.GroupCommit(journal, transport)
    for entry in "ab":
        journal.append(entry)
        transport.send("leader", {"type": "next_node_idx"})
    transport.send("leader", {"type": "apply_command"})
    commit.sync()
    commit.sync()
    assert steps == ["apply_command", "sync", "next_node_idx", "next_node_idx"]


def test_unknown_or_missing_baseline_system_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    settings = scenario.defaults("live") | {"flood.seconds": 1.0}
    with pytest.raises(
        gb.UsageError, match=r"unknown system 'etcd'; use one of gossipbook, floor, PySyncObj"
    ):
        live.run(settings | {"system": "etcd"}, 1)
    monkeypatch.setattr(_rivals, "find_spec", lambda _: None)
    with pytest.raises(MissingFeature, match="PySyncObj, which is not installed"):
        live.run(settings | {"system": "PySyncObj"}, 1)


@pytest.mark.long
def test_ask_raises_if_the_peer_process_fails_times_out_or_exits(tmp_path: Path) -> None:
    async def ask() -> None:
        async with open_processes(tmp_path, GENESIS) as processes:
            process = await processes.start("alice")
            with pytest.raises(PeerProcessFailed, match="request open first"):
                await process.ask("status")
            await process.ask("open", alone=True)
            with pytest.raises(
                PeerProcessFailed, match=r"no answer to 'wait_until_seen' within 0\.1 s"
            ):
                await process.ask("wait_until_seen", count=1, limit_s=0.1)
            process.kill()
            for _ in range(2):
                with pytest.raises(PeerProcessFailed, match="exited before it answered 'status'"):
                    await process.ask("status")

    trio.run(ask)
