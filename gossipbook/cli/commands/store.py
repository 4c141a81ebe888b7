"""The commands for a peer's files: `keygen`, `audit`, `members`, `record`; and replaying a tape."""

import csv
import json
import os
import sqlite3
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from pathlib import Path
from tempfile import gettempdir
from typing import Any, Literal, TextIO

import click

import gossipbook as gb
from gossipbook.book.digest import book_root
from gossipbook.book.level import Key
from gossipbook.book.snapshot import decode_market
from gossipbook.cli.commands.ledger_audit import audit_ledger
from gossipbook.cli.common.output import say, table
from gossipbook.cli.common.progress import progress
from gossipbook.cli.prompt.members import tell_members
from gossipbook.identity import short
from gossipbook.log.entry import signature_is_good
from gossipbook.replica.checkpoint import Checkpoint, Vouched, proven
from gossipbook.services.json_fields import exact, pick
from gossipbook.storage.offline_peer import StoredPeer, open_whole_store, read_store
from gossipbook.storage.sqlite.archive import earlier_copies
from gossipbook.storage.sqlite.files import absolute, connect
from gossipbook.storage.tape import TapeReader, TapeSeal, is_tape, write_tape
from gossipbook.storage.tape_markets import TapeMarkets

TRADE_COLUMNS = "time", "market", "taker", "maker", "price", "quantity", "taker_side"
STORE = click.Path(exists=True, dir_okay=False, readable=True)


@click.command()
@click.argument("file", type=click.Path(dir_okay=False))
@click.option("--show", is_flag=True, help="Print the id of the key that is in FILE already.")
def keygen(file: str, show: bool) -> None:
    """Make a new key and keep it in FILE, which only you may read. Nothing is overwritten.

    Anybody who has the file can sign as this peer. The id of the peer is printed: a network names
    its members by their ids.
    """
    if show:
        keypair = gb.Keypair.load(file)
    else:
        keypair = gb.Keypair.generate()
        keypair.save(file)
    click.echo(keypair.peer_id.hex())


# ---------------------------------------------------------------- audit


@click.command()
@click.argument("store", type=STORE)
@click.option("--json", "as_json", is_flag=True, help="One JSON object on stdout.")
def audit(store: str, as_json: bool) -> None:
    """Verify every checksum, chain and signature of a STORE, replay it, verify its ledger of final
    trades, and show what it holds.

    Exits with 1 if something is wrong or archived entries cannot be verified, and says what and
    where. Nothing in the store is changed. The peer that it belongs to must not be running.
    """
    with open_whole_store(store) as (peer, stored_ledger):
        ledger = audit_ledger(stored_ledger)
    unsigned, on_trust = _check_checkpoints(peer)
    problems = [*peer.loaded.damage, *_bad_signatures(peer), *unsigned]
    for part in peer.before_gaps:
        problems += [problem for problem in _bad_signatures(part) if problem not in problems]
    in_store, problems = problems, [*problems, *ledger.problems]
    report = {"store": store, "sound": not problems, "problems": problems, **_holdings(peer)}
    report["begins_with"] = _beginning(peer.genesis, peer.replica.checkpoints[0], on_trust=on_trust)
    report["complete"] = _is_complete(peer)
    report["unread_entries"] = peer.unread_entries
    report["ledger"] = ledger.fields()
    if as_json:
        click.echo(json.dumps(report))
    else:
        _show_audit(report, ledger.lines())
        verdicts = [_verdict(peer, in_store)] if in_store or not problems else []
        if ledger.problems:
            verdicts.append(ledger.verdict())
        for line in [*verdicts, *_coverage(peer, store, "this audit")]:
            click.echo(line)
    raise SystemExit(1 if problems or peer.unread_entries else 0)


def _verdict(peer: StoredPeer, problems: list[str]) -> str:
    if problems and problems == peer.archive_damage:
        return (
            "The archive is damaged. The peer runs without it, and other peers do not send it "
            "again.\n`gossipbook record` exports the parts that can be replayed."
        )
    if problems:
        return (
            "The store is damaged. A peer that opens it sets it aside, cuts off what is damaged "
            "and fetches\nit again from others; it signs nothing before its own log is whole."
        )
    if peer.unread_entries:
        return "No damage was found, but part of the archive could not be verified."
    return "The store is sound: every checksum, chain and signature holds."


def _is_complete(peer: StoredPeer) -> bool:
    """Return whether the history that was read begins with the network."""
    return peer.replica.checkpoints[0].number == peer.genesis.first_seal


def _coverage(peer: StoredPeer, store: str, subject: str) -> list[str]:
    """Describe the history that was not read, and where to find it."""
    first, lines = peer.replica.checkpoints[0].number, []
    if not peer.replica.has_begun:
        lines.append("Incomplete: the store has not yet received the first state of its network.")
    elif not _is_complete(peer):
        lines.append(f"Incomplete: {subject} begins after seal {first}, not with the network.")
        if not peer.unread_entries:
            lines.append("The store holds nothing older. `--keep all` keeps history from now on.")
    if peer.unread_entries:
        cause = f"the checkpoint before them is missing (a file {store}.base-*)"
        if peer.archive_damage:
            cause = "the archive is damaged"
        lines.append(f"{peer.unread_entries:,} archived entries lie before that point: {cause}.")
    if peer.genesis.continues is not None:
        lines.append(
            f"The history up to seal {peer.genesis.first_seal} belongs to an earlier network, and "
            "is not included."
        )
    if first and (copies := earlier_copies(absolute(Path(store)), first)):
        lines.append(f"Earlier history is in {', '.join(copy.name for copy in copies)}.")
    return lines


def _bad_signatures(peer: StoredPeer) -> list[str]:
    bad = [
        f"log of {short(entry.author)}: entry {entry.seq}: bad signature"
        for entry in progress(peer.loaded.entries, "audit")
        if not signature_is_good(entry.author, entry.id, entry.signature)
    ]
    for proof in peer.loaded.proofs:
        try:
            proof.check(peer.genesis.network_id)
        except gb.BadSignature as error:
            bad.append(f"fork proof of {short(proof.author)}: {error}")
    bad += [
        f"a vote of {short(vote.witness)} on seal {vote.number}: bad signature"
        for vote in peer.loaded.votes
        if not vote.is_good(peer.genesis.network_id)
    ]
    return bad


def _check_checkpoints(peer: StoredPeer) -> tuple[list[str], bool]:
    """The checkpoints with wrong signatures; and whether the first one was taken on trust
    (``open_peer(checkpoint=...)``): nothing in the store proves who its witnesses are."""
    genesis, known = peer.genesis, sorted(peer.loaded.vouched)
    chain = proven([Vouched.first(genesis), *known], genesis)
    bad = [
        f"checkpoint {signed.number}: a witness did not sign it"
        for signed in known
        if not all(
            vote.is_good(genesis.network_id) and vote.value == signed.root(genesis.network_id)
            for vote in signed.votes
        )
    ]
    made = {checkpoint.number: checkpoint.vouched for checkpoint in peer.replica.checkpoints}
    here = [signed for signed in known if signed.number in made]
    bad += [
        f"checkpoint {signed.number}: the witnesses signed another state"
        for signed in here
        if signed._replace(votes=()) != made[signed.number]
    ]
    # The signatures of a checkpoint prove all before it, too.
    if genesis.first_seal not in made and not any(signed.votes for signed in here):
        bad.append(f"checkpoint {min(made)}: no signature of a witness is here")
    return bad, chain[0].number > genesis.first_seal


def _beginning(
    genesis: gb.Genesis, checkpoint: Checkpoint, *, on_trust: bool
) -> dict[str, Any] | None:
    """The checkpoint that a history begins with; None if it begins with the network."""
    if checkpoint.number == 0:
        return None
    markets = [decode_market(part) for part in checkpoint.market_parts if part]
    forgotten = sum(market.totals.commands for market in markets)
    name = checkpoint.vouched.name(genesis.network_id)
    return {"checkpoint": name, "forgotten_commands": forgotten, "on_trust": on_trust}


def _holdings(peer: StoredPeer) -> dict[str, Any]:
    return {
        "network": peer.genesis.name,
        "network_id": peer.genesis.network_id.hex(),
        "peer_id": peer.peer_id.hex(),
        "own_length": peer.loaded.own_length,
        "frontier": [
            {
                "author": head.author.hex(),
                "entries": head.length,
                "forked_at": head.forked_at,
                "head": head.head_id.hex(),
            }
            for head in peer.replica.frontier.heads()
        ],
        "markets": [
            {
                "market": market.symbol,
                **pick(peer.replica.market(market.symbol).engine.totals, "commands", "trades"),
                "resting": len(peer.book(market.symbol).orders),
                "root": peer.book(market.symbol).root.hex(),
            }
            for market in peer.genesis.markets
        ],
        "held_back": peer.replica.held_count,
        "seals": len(peer.final_seals) if peer.genesis.witnesses else None,
        "unsealed": sum(log.length - log.sealed_length for log in peer.replica.logs.values()),
        "fork_proofs": len(peer.proofs()),
        "frontier_root": peer.frontier_root.hex(),
        "book_root": peer.root.hex(),
    }


def _show_audit(report: dict[str, Any], ledger_lines: Iterable[str]) -> None:
    own = report["peer_id"]
    click.echo(f"{report['store']}: peer {own[:8]} in network {report['network']!r}\n")
    rows = []
    for head in report["frontier"]:
        author = head["author"][:8] + (" (own)" if head["author"] == own else "")
        forked = "" if head["forked_at"] is None else f"forked at {head['forked_at']}"
        rows.append((author, head["entries"], head["head"][:16], forked))
    say(table(("author", "entries", "head", ""), rows))
    _show_markets(report["markets"])
    click.echo(f"frontier root  {report['frontier_root']}")
    click.echo(f"book root      {report['book_root']}")
    _show_beginning(report["begins_with"])
    if report["seals"] is not None:
        click.echo(f"{report['seals']:,} seals; {report['unsealed']:,} entries are not final yet")
    if report["held_back"]:
        click.echo(f"{report['held_back']} entries are dated in the future and not applied yet")
    for line in ledger_lines:
        click.echo(line)
    click.echo()
    for problem in report["problems"]:
        click.echo(f"DAMAGED: {problem}")


def _show_beginning(begins_with: dict[str, Any] | None) -> None:
    if begins_with is not None:
        click.echo(f"begins with    checkpoint {begins_with['checkpoint']}")
        signed = "the witnesses signed it"
        if begins_with["on_trust"]:
            signed = "nothing here proves who its witnesses are"
        forgotten = f"{begins_with['forgotten_commands']:,} commands before it are forgotten"
        click.echo(f"               {signed}; {forgotten}")


def _show_markets(markets: list[dict[str, Any]]) -> None:
    click.echo()
    rows = [{**market, "root": market["root"][:16]}.values() for market in markets]
    say(table([*markets[0]], rows))
    click.echo()


@click.command()
@click.argument("store", type=STORE)
@click.option("--json", "as_json", is_flag=True, help="One JSON object on stdout.")
def members(store: str, as_json: bool) -> None:
    """Show the members and witnesses of the network in a STORE.

    The network that is in a store has no names of members. The peer that it belongs to must not be
    running: `gossipbook ask STORE members` asks one that does.
    """
    lines, fields = tell_members(read_store(store))
    if as_json:
        click.echo(json.dumps({"store": store, **fields}))
    else:
        say(lines)


# ---------------------------------------------------------------- tapes


@click.command()
@click.argument("store", type=STORE)
@click.option("--output", type=click.Path(dir_okay=False), help="STORE.tape if none is named.")
def record(store: str, output: str | None) -> None:
    """Write what a STORE holds as a tape: the genesis, and every entry in the order that counts.

    `gossipbook replay TAPE` gives the same trades and root on any machine. Warns if the tape does
    not begin with the network, and exits with 1 if it lacks entries that the store has archived.
    The part of an archive before a gap goes to a tape of its own, OUTPUT.until-SEAL.
    """
    output = output or f"{store}.tape"
    _require_new(output)
    peer = read_store(store)
    if peer.loaded.damage != peer.archive_damage:
        raise gb.StoreError(
            f"{store} is damaged ({peer.loaded.damage[0]}); `gossipbook audit` says more, and "
            "a peer that opens it mends it"
        )
    tapes = {f"{output}.until-{part.replica.sealed.number}": part for part in peer.before_gaps}
    for name in tapes:
        _require_new(name)
    for name, part in (tapes | {output: peer}).items():
        _record(part, name)
    for damage in peer.archive_damage:
        click.echo(f"DAMAGED: {damage}", err=True)
    for line in _coverage(peer, store, output):
        click.echo(line, err=True)
    if peer.unread_entries:
        raise SystemExit(1)


def _require_new(output: str) -> None:
    if os.path.exists(output):
        raise gb.StoreError(f"{output} exists; name another file with --output")


def _record(peer: StoredPeer, output: str) -> None:
    held = peer.replica.held_ids()
    entries = [entry for entry in peer.replica.merged_entries() if entry.id not in held]
    seals, first = peer.final_seals, peer.replica.checkpoints[0]
    unfinished = f"{output}.unfinished"
    with open(unfinished, "wb") as file:
        checkpoint = first if first.number else None
        write_tape(
            file, peer.genesis, entries, seals=seals, checkpoint=checkpoint, book_root=peer.root
        )
        file.flush()
        os.fsync(file.fileno())
    os.replace(unfinished, output)
    click.echo(f"{output}: {len(entries):,} entries, {os.path.getsize(output):,} bytes")
    if held:
        click.echo(f"{len(held):,} entries dated in the future do not count yet: left out")
    click.echo(f"book root  {peer.root.hex()}")


def is_tape_file(path: str) -> bool:
    """Whether the file is a tape (and not a file of cases)."""
    with open(path, "rb") as file:
        return is_tape(file)


def replay_tape(
    path: str,
    *,
    check_signatures: bool,
    trades: TextIO | None,
    as_json: bool,
    final_only: bool = False,
) -> bool:
    """Replay a tape, print its books, and return whether the root is the recorded one.

    Memory does not grow with the tape: closed orders go to a temporary file. `trades` gets all
    trades as CSV, or with `final_only` the final ones. Raises StoreError for a damaged tape.
    """
    with open(path, "rb") as file, closing(connect(_temporary_database())) as database:
        tape = TapeReader(file)
        if trades is not None:
            csv.writer(trades, lineterminator="\n").writerow(TRADE_COLUMNS)
        on_trades = None if trades is None else partial(_write_trades, trades)
        markets = TapeMarkets(
            tape, partial(_ClosedOrders, database), on_trades, final_only=final_only
        )
        seal_count = 0
        for entry in progress(tape.read(), "replay"):
            if isinstance(entry, TapeSeal):
                seal_count += 1
                if check_signatures and not entry.is_certified(tape.genesis.network_id):
                    raise gb.StoreError(
                        f"{path}: seal {entry.seal.number} lacks the votes of a quorum"
                    )
                markets.seal(entry)
                continue
            if check_signatures and not signature_is_good(entry.author, entry.id, entry.signature):
                name = f"{short(entry.author)}:{entry.seq}"
                raise gb.StoreError(f"{path}: {name} has a bad signature")
            markets.apply(entry)
        digests = markets.finish()
    assert tape.end is not None
    root, recorded = book_root(digests), tape.end.book_root
    report: dict[str, Any] = {
        "markets": [
            {
                "market": digest.symbol,
                **pick(digest.totals, "commands", "trades", "rejections"),
                "root": digest.root.hex(),
            }
            for digest in digests
        ],
        "book_root": root.hex(),
        "begins_with": _beginning(tape.genesis, tape.checkpoint, on_trust=True),
        "tape": path,
        "entries": tape.end.entries,
        "seals": seal_count,
        "network": tape.genesis.name,
        "recorded_root": recorded.hex(),
        "signatures": check_signatures,
        "ok": root == recorded,
        "tentative_trades": markets.tentative_count,
    }
    if as_json:
        click.echo(json.dumps(report))
    else:
        click.echo(f"{path}: {tape.end.entries:,} entries of network {tape.genesis.name!r}")
        _show_markets(report["markets"])
        _show_beginning(report["begins_with"])
        click.echo(f"book root      {root.hex()}")
        if root == recorded:
            checked = "every signature holds, and " if check_signatures else ""
            if check_signatures and seal_count:
                seals = f"a quorum signed each of {seal_count:,} seals"
                checked = f"every signature holds, {seals}, and "
            click.echo(f"As recorded: {checked}the root is the one on the tape.")
    if trades is not None and markets.tentative_count:
        note = _tentative_note(markets.tentative_count, tape.genesis, are_left_out=final_only)
        click.echo(note, err=True)
    if root != recorded:
        click.echo(f"{path}: the root differs from the one recorded", err=True)
    return root == recorded


def _tentative_note(count: int, genesis: gb.Genesis, *, are_left_out: bool) -> str:
    trades = f"{count:,} tentative trade{'s' * (count != 1)}"
    cause = "not covered by a seal" if genesis.witnesses else "this network has no witnesses"
    if are_left_out:
        return f"left out {trades} ({cause})"
    remedy = "; --final-only leaves these out" if genesis.witnesses else ""
    return f"warning: the CSV includes {trades} ({cause}), which may be busted{remedy}"


def _temporary_database() -> Literal["", ":memory:"]:
    """SQLite's name for a database in a temporary file, or in memory if no folder takes one."""
    try:
        gettempdir()
    except FileNotFoundError:
        return ":memory:"
    return ""


class _ClosedOrders:
    """The closed orders of a market, in a temporary database: the `PastOrders` of a tape."""

    def __init__(self, database: sqlite3.Connection, market: int) -> None:
        self._database = database
        self._table = f"market_{market}"
        database.execute(
            f"CREATE TABLE {self._table} (author BLOB, seq INTEGER, place INTEGER, state BLOB,"
            " PRIMARY KEY (author, seq, place)) WITHOUT ROWID"
        )

    def put(self, ended: Iterable[tuple[Key, int]]) -> None:
        rows = ((*key, state.to_bytes(16, "big")) for key, state in ended)
        self._database.executemany(f"INSERT OR REPLACE INTO {self._table} VALUES (?,?,?,?)", rows)

    def clear(self) -> None:
        self._database.execute(f"DELETE FROM {self._table}")

    def get(self, key: Key) -> int | None:
        query = f"SELECT state FROM {self._table} WHERE (author, seq, place) = (?,?,?)"
        row = self._database.execute(query, key).fetchone()
        return None if row is None else int.from_bytes(row[0], "big")


def _write_trades(file: TextIO, trades: list[gb.Trade]) -> None:
    writer = csv.writer(file, lineterminator="\n")
    for trade in trades:
        cells = [str(exact(getattr(trade, column))) for column in TRADE_COLUMNS]
        # A spreadsheet takes a market named =1+1 for a formula, unless a quote stands before it.
        writer.writerow(
            [f"'{cell}" if cell.startswith(("=", "+", "-", "@")) else cell for cell in cells]
        )
