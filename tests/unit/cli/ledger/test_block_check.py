"""`audit` verifies the ledger; `record` and `replay` handle market changes and tentative trades."""

import csv
import json
import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from compatibility.released.stores import HERE, unpack
from support.trio_peers import keypair
from unit.cli.ledgers import (
    CO_OP,
    CORRUPT,
    DELETE,
    FORMULA,
    change_block,
    contents,
    copy_store,
    deal,
    in_virtual_time,
    pass_checkpoints,
    rows_of,
    run,
    write_store,
    write_store_with_anchors,
)

import gossipbook as gb
from gossipbook.cli.ledger.block_check import check_blocks
from gossipbook.ledger.query import Snapshot
from gossipbook.ledger.tree import Reference
from gossipbook.peer.offline.stored_peer import open_ledger


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    store = tmp_path_factory.mktemp("store") / "me.db"
    write_store(store, keep="all")
    return store


@pytest.fixture
def store(archive: Path, tmp_path: Path) -> Path:
    return copy_store(archive, tmp_path)


def audited(store: Path) -> tuple[int, dict[str, Any], str]:
    """Run `audit`, and return its exit status, the first market's JSON report, and its text."""
    before = contents(store.parent)
    as_json, text = run("audit", store, "--json"), run("audit", store)
    report = json.loads(as_json.stdout)
    assert contents(store.parent) == before
    assert as_json.exit_code == text.exit_code
    assert report["sound"] == report["ledger"]["sound"] == (text.exit_code == 0)
    return text.exit_code, report["ledger"]["markets"][0], text.stdout


@pytest.mark.long
def test_complete_ledger_matches_positions_after_a_tick_size_change(store: Path) -> None:
    status, tea, text = audited(store)
    assert status == 0 and "verified in the ledger: 6; the totals match the positions" in text
    assert tea == {
        "market": "TEA",
        "first": 0,
        "begins": None,
        "blocks": 4,
        "trades": 5,
        "absent": [],
        "corrupt": [],
        "positions_match": True,
    }


@pytest.mark.long
def test_ledger_survives_a_continuation_with_different_markets(store: Path) -> None:
    async def main() -> None:
        await trio.sleep(60)  # past the time at which the store was written
        async with gb.open_peer(continued, keypair(1), store=store, alone=True) as peer:
            await deal(peer, peer, "buy", "1.0001", "1")
            await pass_checkpoints(peer)

    markets = [gb.Market("TEA", "0.0001", "0.5"), gb.Market("JAM"), gb.Market("IDLE"), FORMULA]
    words = [gb.last_word(store, keypair(1))]
    terms = CO_OP.changed(markets=markets)
    continued = gb.continue_network(store, store.with_name("next.network"), terms, words)
    assert audited(store)[1]["positions_match"]
    in_virtual_time(main)
    status, tea, _ = audited(store)
    assert (status, tea["trades"], tea["positions_match"]) == (0, 6, True)
    assert len(rows_of(run("trades", store))) == 7


@pytest.mark.long
def test_absent_blocks_are_reported_but_pass_audit(store: Path) -> None:
    change_block(store, 1, DELETE)  # the parent of block 0
    change_block(store, 2, DELETE)
    status, tea, text = audited(store)
    assert (status, tea["absent"], tea["corrupt"]) == (0, [[0, 2]], [])
    assert (tea["trades"], tea["positions_match"]) == (2, None)
    assert "lacks trades 0 to 2 (" in text and "dropped by retention, or not fetched yet" in text
    assert "totals match" not in text


@pytest.mark.long
def test_corrupt_ledger_block_fails_audit_but_allows_tape_export(store: Path) -> None:
    change_block(store, 2, CORRUPT)
    status, tea, text = audited(store)
    assert (status, tea["absent"], tea["corrupt"]) == (1, [], [[2, 2]])
    assert "is corrupt: the ledger of TEA lacks trades 2 to 2" in text
    assert "The ledger is corrupt" in text and "The store is" not in text
    assert run("record", store).exit_code == 0


@pytest.mark.long
def test_malformed_ledger_file_fails_audit(store: Path) -> None:
    Path(f"{store}.ledger").write_bytes(b"not a database" * 100)
    status, tea, text = audited(store)
    assert (status, tea["corrupt"]) == (1, [[0, 3]]) and "me.db.ledger is corrupt" in text


@pytest.mark.long
def test_audit_passes_after_an_interrupted_ledger_write(store: Path, tmp_path: Path) -> None:
    with closing(sqlite3.connect(f"{store}.ledger")) as connection:
        connection.execute("PRAGMA cache_size = 1")  # so that changed pages reach the file
        connection.execute("UPDATE blocks SET data = zeroblob(50000)")
        killed = copy_store(store, tmp_path.with_name(f"{tmp_path.name}-killed"))
    assert Path(f"{killed}.ledger-journal").exists()
    status, tea, _ = audited(killed)
    assert (status, tea["positions_match"]) == (0, True)


@pytest.mark.long
def test_audit_verifies_orphaned_blocks_through_an_older_ledger_root(
    tmp_path: Path,
) -> None:
    status, tea, _ = audited(write_store_with_anchors(tmp_path))
    assert (status, tea["blocks"], tea["absent"]) == (0, 1, [[1, 1]])


def test_audit_of_release_0_3_store_shows_where_the_ledger_begins(
    tmp_path: Path,
) -> None:
    status, market, text = audited(unpack(HERE / "0339918" / "witness.db.gz", tmp_path))
    assert (status, market["positions_match"]) == (0, None) and market["first"] > 0
    assert f"begins at {market['begins']}, with trade {market['first']}" in text


def respanned(**fields: int) -> Callable[[Reference], Reference]:
    return lambda root: root._replace(span=root.span._replace(**fields))


@pytest.mark.parametrize(
    ("forge", "message"),
    [
        (respanned(first=1), "does not hold exactly trades 1 to 3"),
        (respanned(end=5), "ends after 5 trades, but checkpoint"),
        (respanned(latest_ms=1), "contradict its reference"),
        (respanned(end_position=1), "contradict its reference"),
        (lambda root: root._replace(rank=1), "do not match its rank"),
    ],
)
def test_audit_detects_block_reference_with_wrong_metadata(
    store: Path, forge: Callable[[Reference], Reference], message: str
) -> None:
    with open_ledger(store) as ledger:
        replica = ledger.peer.replica
        honest = replica.queries.ledger

        def forged(symbol: str) -> Snapshot:
            snapshot = honest(symbol)
            is_tea = symbol == "TEA"
            return snapshot._replace(roots=(forge(snapshot.roots[0]),)) if is_tea else snapshot

        replica.queries.ledger = forged  # type: ignore[method-assign]
        findings = check_blocks(ledger)
    assert message in "; ".join(findings.problems)
    assert "contradicts its checkpoint" in findings.verdict()


def test_mismatch_between_trades_and_positions_is_detected(store: Path) -> None:
    with open_ledger(store) as ledger:
        history = ledger.peer.replica.pruned_history
        sums = history.totals_at(ledger.peer.replica.checkpoints[-1].number)
        assert sums is not None
        tea, *others = sums.markets
        swapped = dict(zip(tea, reversed([*tea.values()]), strict=True))
        history.totals_at = lambda number: replace(sums, markets=(swapped, *others))  # type: ignore[method-assign]
        (problem,) = check_blocks(ledger).problems
    assert problem.startswith("the ledger of TEA does not add up to the positions in checkpoint")


# ------------------------------------------------------------------ tapes


def replay_trades(store: Path, *options: str) -> tuple[list[str], str]:
    """Record and replay a store, and return the prices in the exported trades, and stderr."""
    tape, file = Path(f"{store}.tape"), store.with_name("trades.csv")
    assert tape.exists() or run("record", store).exit_code == 0
    result = run("replay", tape, "--trades", file, *options)
    assert result.exit_code == 0 and "the root is the one on the tape" in result.stdout
    return [row["price"] for row in csv.DictReader(file.read_text().splitlines())], result.stderr


def test_archive_replays_from_genesis_across_market_changes(store: Path) -> None:
    assert json.loads(run("audit", store, "--json").stdout)["complete"]
    assert replay_trades(store) == (["2.50", "2.40", "2.505", "3.000", "7", "2.001"], "")


def test_replay_refuses_to_overwrite_its_tape(store: Path) -> None:
    run("record", store)
    recorded = (tape := Path(f"{store}.tape")).read_bytes()
    result = run("replay", tape, "--trades", tape)
    assert result.exit_code == 2 and "would overwrite the tape" in result.stderr
    assert tape.read_bytes() == recorded


def test_replay_writes_trades_with_a_decimal_comma(store: Path) -> None:
    run("record", store)
    result = run("replay", f"{store}.tape", "--trades", "-", "--decimal-comma")
    assert result.stdout.splitlines()[1].endswith(";2,50;10;buy;;")


def test_replay_warns_of_tentative_trades_and_can_omit_them(tmp_path: Path) -> None:
    async def main() -> None:
        async with gb.open_peer(CO_OP, keypair(2), store=store, alone=True) as bob:
            for side in ("buy", "sell"):
                await bob.submit(gb.LimitOrder("TEA", side, price=1, quantity=1))

    store = tmp_path / "me.db"
    in_virtual_time(main)
    prices, warning = replay_trades(store)
    assert prices == ["1.00"] and "includes 1 tentative trade " in warning
    assert replay_trades(store, "--final-only") == (
        [],
        "left out 1 tentative trade (not covered by a seal)\n",
    )
    assert json.loads(run("replay", f"{store}.tape", "--json").stdout)["tentative_trades"] == 1
    refused = run("replay", f"{store}.tape", "--final-only")
    assert refused.exit_code == 2 and "add --trades FILE" in refused.stderr
