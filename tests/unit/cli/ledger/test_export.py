"""Periodic settlement with `gossipbook trades`: cursors, members with several keys, warnings."""

import errno
import os
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import trio
from support.trio_peers import at_address, keypair
from support.virtual_time import real_time
from unit.cli.ledgers import (
    ALICE,
    BOB,
    CAROL,
    CO_OP,
    DELETE,
    alice_and_bob,
    change_block,
    copy_store,
    deal,
    in_virtual_time,
    pass_checkpoints,
    rows_of,
    run,
    write_store,
)

import gossipbook as gb
from gossipbook.cli.commands.trades import trades
from gossipbook.cli.common.start_failure import TransientFailure
from gossipbook.cli.ledger.cursors import save_cursors
from gossipbook.cli.prompt import control_socket, ledger_requests

needs_sockets = pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="needs Unix sockets")

NEW_BOB = keypair(4).peer_id


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    store = tmp_path_factory.mktemp("store") / "me.db"
    return store, write_store(store)


@pytest.fixture
def store(written, tmp_path):
    return copy_store(written[0], tmp_path)


@pytest.fixture
def cursors(tmp_path):
    return tmp_path / "cursors.toml"


def numbers(result):
    return [(row["market"], int(row["number"])) for row in rows_of(result)]


def nets(result):
    return [(row["member"], row["quantity"], row["cash"]) for row in rows_of(result)]


# ------------------------------------------------------------------ cursors


@pytest.mark.long
def test_cursor_file_continues_every_market(store, cursors, written):
    export = partial(run, "trades", store, "--cursors", cursors)
    first = export("--before", written[1][2].time.isoformat())
    assert numbers(first) == [("TEA", 0), ("TEA", 1)]
    assert first.stderr.splitlines() == [
        f"note: {cursors} has no cursors yet, so this export continues no earlier one",
        "TEA: read trades 0 to 1",
    ]
    assert numbers(export("--market", "=1+1")) == [("'=1+1", 0)]
    assert numbers(export()) == [("TEA", 2), ("TEA", 3), ("TEA", 4)]
    repeated = export()
    assert numbers(repeated) == [] and repeated.stderr.startswith("no new trades were read")
    assert '[next]\nTEA = 5\nIDLE = 0\n"=1+1" = 1\n' in cursors.read_text()


@pytest.mark.long
def test_edited_cursor_is_used_and_a_misspelled_market_is_reported(store, cursors):
    run("trades", store, "--cursors", cursors)
    edited = cursors.read_text().replace("TEA = 5", "TEA = 4").replace("IDLE", "idle")
    cursors.write_text(edited)
    result = run("trades", store, "--cursors", cursors)
    assert numbers(result) == [("TEA", 4)] and "has 'idle', but this peer has no" in result.stderr


def test_loop_of_links_is_refused_as_a_cursor_file(store, cursors):
    cursors.symlink_to(cursors)
    result = run("trades", store, "--cursors", cursors)
    assert result.exit_code == 2 and "cannot be read" in result.stderr


def test_closed_stdout_is_refused(store, monkeypatch):
    monkeypatch.setattr(sys, "stdout", None)
    with pytest.raises(gb.UsageError, match="stdout is closed"):
        trades.main([str(store)], standalone_mode=False)


@pytest.mark.parametrize(("before", "repeated"), [(2, [1]), (4, [1, 2]), (None, [1, 2])])
def test_repeat_neither_moves_nor_passes_the_cursor(store, cursors, written, before, repeated):
    export = partial(run, "trades", store, "--cursors", cursors, "--market", "TEA")
    export("--before", written[1][3].time.isoformat())
    saved = cursors.read_bytes()
    period = ["--before", written[1][before].time.isoformat()] if before else []
    again = export("--start", 1, *period)
    assert numbers(again) == [("TEA", number) for number in repeated]
    assert again.stderr == "note: this export is a repeat; the cursor stays at 3\n"
    assert cursors.read_bytes() == saved


def test_start_past_the_cursor_skips_trades_with_a_warning(store, cursors, written):
    export = partial(run, "trades", store, "--cursors", cursors, "--market", "TEA")
    export("--before", written[1][2].time.isoformat())
    later = export("--start", 4)
    assert numbers(later) == [("TEA", 4)] and "cursor of TEA from 2 to 4" in later.stderr
    assert numbers(export()) == []


def test_cursors_stay_if_the_export_has_a_gap(store, cursors, written):
    run("trades", store, "--cursors", cursors, "--before", written[1][1].time.isoformat())
    saved = cursors.read_bytes()
    change_block(store, 2, DELETE)
    assert run("trades", store, "--cursors", cursors).exit_code == 1
    assert cursors.read_bytes() == saved


@pytest.mark.long
@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs a device that is always full")
def test_cursors_stay_if_the_rows_cannot_be_written(store, cursors):
    command = [sys.executable, "-m", "gossipbook", "trades", store, "--cursors", cursors]
    with open("/dev/full", "wb") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, timeout=60, check=False)
    assert done.returncode == 1 and not cursors.exists()


def test_export_fails_if_its_cursors_cannot_be_saved(store, cursors, monkeypatch):
    def refuse(*_):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "replace", refuse)
    result = run("trades", store, "--cursors", cursors)
    assert result.exit_code == 1 and "discard this export" in result.stderr


@pytest.mark.parametrize(
    ("first", "second", "message"),
    [
        ([], ["--member", "bob"], "the cursors of all members"),
        (["--member", "bob"], [], f"the cursors of --member {BOB.hex()}"),
        (["--member", "bob"], ["--member", "alice"], f"the cursors of --member {BOB.hex()}"),
        ([], ["--net"], "the cursors of single trades"),
        (["--net"], [], "the cursors of bills"),
    ],
)
def test_cursors_of_one_filter_are_refused_for_another(store, cursors, first, second, message):
    run("trades", store, "--cursors", cursors, *first)
    result = run("trades", store, "--cursors", cursors, *second)
    assert (result.exit_code, result.stdout) == (2, "") and message in result.stderr


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "it needs `network` and `[next]`"),
        ("id,time\n1,2\n", "is not a cursor file"),
        ('name = "co-op"\n', "unknown key 'name'"),
        ('network = "00"\n[next]\n', "another network"),
        ('network = "00"\nnet = 1\n[next]\n', "`net` is 1"),
        ('network = "00"\n[next]\nTEA = -1\n', "'TEA' has the cursor -1"),
        ('network = "00"\n[next]\nTEA = true\n', "'TEA' has the cursor True"),
        ('network = "00"\n[next]\n[last]\nTEA = 3\n', "move a cursor to `[next]`"),
    ],
)
def test_wrong_cursor_file_is_refused_and_kept(store, cursors, text, message):
    cursors.write_text(text)
    result = run("trades", store, "--cursors", cursors)
    assert (result.exit_code, result.stdout) == (2, "") and message in result.stderr
    assert cursors.read_text() == text


@pytest.mark.parametrize(("first", "second"), [([], ["--net"]), (["--net"], [])])
def test_older_cursor_file_serves_the_kind_of_its_next_export(store, cursors, first, second):
    cursors.write_text(f'network = "{CO_OP.network_id.hex()}"\n[next]\nTEA = 4\n')
    export = partial(run, "trades", store, "--cursors", cursors, "--market", "TEA")
    assert export(*first).stderr.endswith("TEA: read trades 4 to 4\n")
    assert export(*second).exit_code == 2


@pytest.mark.parametrize("name", ["cursors.toml", "link"])
def test_export_is_refused_until_another_has_saved_its_cursors(store, cursors, name, monkeypatch):
    cursors.with_name("link").symlink_to(cursors)
    refusals = []

    def overlap_and_save(path, saved):
        with pytest.raises(TransientFailure, match="another export is using") as refusal:
            trades.main([str(store), "--cursors", str(path.with_name(name))], standalone_mode=False)
        refusals.append(refusal.value.exit_code)
        save_cursors(path, saved)

    with monkeypatch.context() as patch:
        patch.setattr("gossipbook.cli.commands.trades.save_cursors", overlap_and_save)
        assert len(numbers(run("trades", store, "--cursors", cursors))) == 6
    assert refusals == [75] and numbers(run("trades", store, "--cursors", cursors)) == []


def test_repeat_fails_if_the_store_ends_before_the_cursor(store, cursors):
    cursors.write_text(f'network = "{CO_OP.network_id.hex()}"\n[next]\nTEA = 6\n')
    result = run("trades", store, "--cursors", cursors, "--market", "TEA", "--start", 0)
    assert (result.exit_code, result.stdout) == (1, "")
    assert "is at 6, but this peer has only 5 final trades" in result.stderr


def test_cursor_beyond_the_ledger_is_kept_with_a_warning(store):
    result = run("trades", store, "--market", "TEA", "--start", 9)
    assert "has only 5 final trades" in result.stderr and result.stderr.endswith("--start 9\n")


def test_no_cursor_is_recommended_after_a_range_that_skipped_trades(store, written):
    export = partial(run, "trades", store, "--market", "TEA", "--start", 1, "--after")
    assert export(written[1][1].time.isoformat()).stderr == "next export: --start 5\n"
    skipped = export(written[1][2].time.isoformat()).stderr
    assert "leave out --after" in skipped and "next export" not in skipped


@pytest.mark.long
def test_late_trade_is_exported_once_in_the_next_period(tmp_path, cursors):
    store, network = tmp_path / "me.db", gb.MemoryNetwork()

    async def main():
        async with alice_and_bob(network, store=store) as (alice, bob):
            await alice.place(gb.LimitOrder("TEA", "sell", price=9, quantity=1))
            await gb.wait_until_equal([alice, bob])
            network.partition([bob])
            await bob.submit(gb.LimitOrder("TEA", "buy", price=9, quantity=1))
            await trio.sleep(1)
            await deal(alice, alice, "buy", "3", "1")
            network.heal()
            await gb.wait_until_equal([alice, bob])
            await trio.sleep(1)
            return await alice.ledger("TEA")

    prompt, late = in_virtual_time(main)
    assert late.time < prompt.time
    first = run("trades", store, "--cursors", cursors, "--before", prompt.time.isoformat())
    assert numbers(first) == [] and "they belong to the next export" in first.stderr
    assert numbers(run("trades", store, "--cursors", cursors)) == [("TEA", 0), ("TEA", 1)]
    assert numbers(run("trades", store, "--before", prompt.time.isoformat())) == [("TEA", 1)]


# ------------------------------------------------------------------ continuations


def trade_alone(store, count, genesis=CO_OP, start_s=0):
    async def main():
        async with gb.open_peer(
            genesis,
            keypair(1),
            store=store,
            alone=True,
            clock=lambda: 1_800_000_000 + start_s + trio.current_time(),
        ) as alice:
            for _ in range(count):
                await deal(alice, alice, "buy", "3", "1")
                await pass_checkpoints(alice, 1)

    in_virtual_time(main)


def continue_from(store, new_trades):
    network = store.with_name("next.network")
    assert run("continue", store, "--accept-loss", "--output", network).exit_code == 0
    trade_alone(store, new_trades, gb.Genesis.load(network), start_s=7_200)


@pytest.fixture
def exported(tmp_path, cursors):
    """A store whose two trades are exported, and a copy that has only the first."""
    (tmp_path / "live").mkdir()
    trade_alone(store := tmp_path / "live" / "me.db", 1)
    older = copy_store(store, tmp_path / "older")
    trade_alone(store, 1, start_s=3_600)
    assert numbers(run("trades", store, "--cursors", cursors)) == [("TEA", 0), ("TEA", 1)]
    return store, older


@pytest.mark.long
def test_cursors_hold_in_a_continuation(exported, cursors):
    continue_from(exported[0], 1)
    result = run("trades", exported[0], "--cursors", cursors)
    assert (numbers(result), result.stderr) == ([("TEA", 2)], "TEA: read trades 2 to 2\n")


@pytest.mark.long
@pytest.mark.parametrize("new_trades", [0, 2])
def test_cursor_is_refused_if_a_continuation_has_lost_its_last_trade(exported, cursors, new_trades):
    continue_from(exported[1], new_trades)
    export = partial(run, "trades", exported[1], "--cursors", cursors)
    assert export("--market", "IDLE").exit_code == 0  # must not hide the loss
    refused = export()
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert "trade 1 of TEA was exported, but is not in this ledger" in refused.stderr
    assert len(numbers(export("--market", "TEA", "--start", 1))) == new_trades
    assert numbers(export()) == []


@pytest.mark.long
def test_cursor_that_cannot_be_checked_in_a_continuation_gets_a_warning(exported, cursors):
    continue_from(exported[0], 0)
    change_block(exported[0], 1, DELETE)
    result = run("trades", exported[0], "--cursors", cursors)
    assert numbers(result) == [] and "trade 1 of TEA cannot be read" in result.stderr


# ------------------------------------------------------------------ members with several keys


@pytest.fixture(scope="module")
def replaced(tmp_path_factory):
    """Two copies of a store: after bob bought 2 at 9, and after his next key sold 3 at 8."""
    folder, network = tmp_path_factory.mktemp("replaced"), gb.MemoryNetwork()
    (live := folder / "live").mkdir()

    async def main():
        async with alice_and_bob(network, store=live / "me.db") as (alice, bob):
            await deal(alice, bob, "buy", "9", "2")
        copy_store(live / "me.db", folder / "before")
        async with alice_and_bob(network, store=live / "me.db") as (alice, _):
            await alice.approve(gb.Replace(BOB, NEW_BOB))
            async with at_address(network, 4, "new", "alice", genesis=CO_OP) as new:
                await trio.sleep(3)
                await deal(alice, new, "sell", "8", "3")
                pages = [await new.ledger("TEA", **{name: BOB}) for name in ("member", "author")]
                assert [page.numbers for page in pages] == [[0, 1], [0]]
            await pass_checkpoints(alice)

    in_virtual_time(main)
    return folder / "before" / "me.db", live / "me.db"


@pytest.mark.parametrize("member", ["bob", BOB.hex(), NEW_BOB.hex()[:8]])
def test_member_covers_all_its_keys(replaced, member):
    result = run("trades", replaced[1], "--member", member)
    sides = [(row["buyer"], row["seller"]) for row in rows_of(result)]
    assert (sides, result.stderr) == ([("bob", "alice"), ("alice", "bob")], "")
    assert nets(run("trades", replaced[1], "--net", "--member", member)) == [("bob", "-1", "6.00")]


def test_net_has_one_row_per_member_with_its_latest_key(replaced):
    result = run("trades", replaced[1], "--net")
    assert nets(result) == [("alice", "1", "-6.00"), ("bob", "-1", "6.00")]
    assert [row["member_key"] for row in rows_of(result)] == [ALICE.hex(), NEW_BOB.hex()]


def test_cursors_of_a_member_survive_the_replacement_of_its_key(replaced, cursors):
    first, second = [run("trades", at, "--member", "bob", "--cursors", cursors) for at in replaced]
    assert (numbers(first), numbers(second)) == ([("TEA", 0)], [("TEA", 1)])
    assert "warning" not in second.stderr


@pytest.mark.parametrize("options", [[], ["--market", "IDLE"]])
def test_key_that_earlier_exports_did_not_cover_is_reported(replaced, cursors, options):
    run("trades", replaced[1], "--member", "bob", "--cursors", cursors)
    cursors.write_text(cursors.read_text().replace(f'"{BOB.hex()}",', ""))
    result = run("trades", replaced[1], "--member", "bob", "--cursors", cursors, *options)
    assert "with another key; export again with --market TEA --start 0" in result.stderr


def test_retired_key_without_a_statement_is_reported(replaced, monkeypatch):
    monkeypatch.setattr("gossipbook.finality.replica.roster.Roster._hold", lambda *_: None)
    assert (
        "the key of bob is retired, but no successor" in run("trades", replaced[1], "--net").stderr
    )
    assert run("trades", replaced[1]).stderr == ""


def test_ledger_refuses_an_invalid_author_or_member():
    async def main():
        async with gb.open_peer(CO_OP, keypair(1), alone=True) as peer:
            for name in ("author", "member"):
                with pytest.raises(gb.UsageError, match=f"invalid {name}='bob'"):
                    await peer.ledger("TEA", **{name: "bob"})
            with pytest.raises(gb.UsageError, match="but not both"):
                await peer.ledger("TEA", author=BOB, member=CAROL)

    in_virtual_time(main)


# ------------------------------------------------------------------ the state of the peer


def test_period_that_ends_after_a_stopped_peer_gets_a_warning(store, written):
    end = written[1][-1].time + timedelta(days=1)
    assert "the peer is stopped" in run("trades", store, "--before", end.isoformat()).stderr
    assert run("trades", store, "--before", datetime(2000, 1, 1, tzinfo=UTC)).stderr == ""


@pytest.fixture(scope="module")
def left_early(tmp_path_factory):
    """The stores of alice, the witness, and of bob, who has offered 10 at 50. Alice bought 1 before
    he stopped, and 9 afterwards. Also the time of that second trade.
    """
    folder, network = tmp_path_factory.mktemp("left_early"), gb.MemoryNetwork()
    peer = partial(at_address, network, genesis=CO_OP, alone=True)

    async def main():
        async with peer(1, "alice", store=folder / "alice.db") as alice:
            async with peer(2, "bob", "alice", store=folder / "bob.db") as bob:
                await bob.place(gb.LimitOrder("TEA", "sell", price=50, quantity=10))
                await alice.place(gb.LimitOrder("TEA", "buy", price=50, quantity=1))
                await trio.sleep(10)
                await bob.place(gb.LimitOrder("IDLE", "sell", price=1, quantity=1))
            await trio.sleep(10)
            await alice.place(gb.LimitOrder("TEA", "buy", price=50, quantity=9))
            return alice.trades("TEA")[-1].time

    return folder / "alice.db", folder / "bob.db", in_virtual_time(main)


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [
        "--net",
        "--net --before 2100-01-01",
        "--before 2100-01-01",
        "--net --market TEA --start 0 --after 2000-01-01",
    ],
)
def test_bill_or_period_that_a_stopped_member_may_lack_fails(left_early, options):
    result = run("trades", left_early[1], *options.split())
    assert (result.exit_code, result.stdout) == (1, "")
    assert "other peers may have later trades; export while its peer runs" in result.stderr
    assert run("trades", left_early[0], *options.split()).exit_code == 0, "a sole witness has all"


@pytest.mark.long
def test_stopped_member_exports_what_cannot_be_short(left_early, cursors):
    alice, bob, time = left_early
    bill = "--net", "--member", "bob"
    earlier = (time - timedelta(seconds=15)).isoformat()
    assert nets(run("trades", bob, *bill, "--before", earlier)) == [("bob", "-1", "50.00")]
    parts = [nets(run("trades", store, *bill, "--cursors", cursors)) for store in (bob, alice)]
    assert parts == [[("bob", "-1", "50.00")], [("bob", "-9", "450.00")]]
    listed = run("trades", bob)
    assert numbers(listed) == [("TEA", 0)] and "the peer is stopped" in listed.stderr


@pytest.mark.long
def test_stopped_member_that_has_the_halt_of_a_patient_market_gets_its_bill(tmp_path):
    store, network = tmp_path / "bob.db", gb.MemoryNetwork()

    async def main():
        async with (
            at_address(network, 1, "alice", genesis=CO_OP, alone=True) as alice,
            at_address(network, 2, "bob", "alice", genesis=CO_OP, alone=True, store=store) as bob,
        ):
            await alice.approve(gb.ListMarket(gb.Market("JAM", patient=True)), wait=True)
            await deal(alice, bob, "buy", "7", "2", market="JAM")
            halt = gb.ListMarket(gb.Market("JAM", closes=gb.HALTED))
            await alice.approve(halt, force=True, wait=True)  # carol has never linked
            await bob.wait_until_closed("JAM")

    in_virtual_time(main)
    bill = partial(run, "trades", store, "--net", "--member", "bob")
    assert nets(bill("--market", "JAM")) == [("bob", "2", "-14")]
    assert bill().exit_code == 1, "the other markets are open"


@pytest.mark.long
def test_bill_from_the_backup_of_a_sole_witness_fails(store, tmp_path):
    assert run("backup", store, tmp_path / "monday").exit_code == 0
    assert run("trades", tmp_path / "monday" / "me.db", "--net").exit_code == 1
    assert run("trades", store, "--net").stderr == ""


@pytest.mark.long
@pytest.mark.parametrize("start", [{"rejoin": True}, {"bootstrap": ["bob"]}])
def test_sole_witness_that_has_stopped_before_recovering_gives_no_bill(tmp_path, start):
    store, transport = tmp_path / "lost.db", gb.MemoryNetwork().transport("alice")

    async def main():
        async with gb.open_peer(CO_OP, keypair(1), store=store, transport=transport, **start):
            await trio.sleep(5)

    in_virtual_time(main)
    result = run("trades", store, "--net")
    assert (result.exit_code, result.stdout) == (1, "")


@pytest.mark.long
def test_sole_witness_gives_its_bill_right_after_a_continuation(store, tmp_path):
    copy, bill = copy_store(store, tmp_path / "copy"), run("trades", store, "--net")
    gb.continue_network(copy, tmp_path / "next.network")
    assert nets(run("trades", copy, "--net")) == nets(bill)


async def export_while_running(store, *options):
    async with (
        gb.open_peer(CO_OP, keypair(1), store=store, alone=True) as peer,
        control_socket.answer_clients(peer, str(store)),
    ):
        return await trio.to_thread.run_sync(partial(run, "trades", store, *options))


def test_stall_of_a_running_peer_is_in_its_snapshot():
    async def main():
        async with gb.open_peer(CO_OP, keypair(2), alone=True) as bob:
            await bob.submit(
                [gb.LimitOrder("TEA", s, price=1, quantity=1) for s in ("buy", "sell")]
            )
            await trio.sleep(30)
            return await ledger_requests.answer_request(bob, ledger_requests.SNAPSHOT_REQUEST)

    state = ledger_requests.read_state(in_virtual_time(main))
    assert state.is_behind, "bob is caught up, but only with himself"
    assert state.tentative["TEA"] == 1 and state.stall.startswith("no trade becomes final")


@needs_sockets
@real_time
async def test_peer_that_is_behind_is_reported_and_gives_no_bill(store, monkeypatch):
    monkeypatch.setattr("gossipbook.peer.final.inspection.is_up_to_date", lambda _: False)
    assert "warning: the peer has not caught up" in (await export_while_running(store)).stderr
    bill = await export_while_running(store, "--net")
    assert (bill.exit_code, bill.stdout) == (1, "") and "let it catch up" in bill.stderr


@needs_sockets
@real_time
async def test_stall_is_reported(store, monkeypatch):
    monkeypatch.setattr(gb.Peer, "stall", gb.FinalityStalled(1, 2, cause="offline"))
    assert "warning: no trade becomes final" in (await export_while_running(store)).stderr
