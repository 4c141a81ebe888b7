"""Reports on the contents of a store or tape, for `audit`, `record` and `replay`."""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import click

import gossipbook as gb
from gossipbook.book.snapshot import decode_market
from gossipbook.cli.common.output import print_lines, table
from gossipbook.log.ids import key_of_log
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.peer.offline.signature_check import is_complete
from gossipbook.peer.offline.stored_peer import StoredPeer
from gossipbook.replica.checkpoint import Checkpoint, unsigned_certificate
from gossipbook.services.json_fields import exact, pick
from gossipbook.storage.sqlite.archive import earlier_copies
from gossipbook.storage.sqlite.files import absolute

SHOWN_BOOKS = 20  # of the markets of families, which may have thousands


def store_verdict(peer: StoredPeer, problems: list[str]) -> str:
    if problems and problems == peer.archive_damage:
        return (
            "The archive is corrupt. The peer runs without it, and other peers do not send it "
            "again.\n`gossipbook record` exports the parts that can be replayed."
        )
    if problems:
        signing = "The peer signs nothing until its own log is complete."
        if not peer.genesis.witnesses:
            signing = "It can sign again once another peer has linked."
        return (
            "The store is corrupt. When its peer starts, the peer keeps a copy, discards the "
            f"corrupt data and\nfetches that data again from others. {signing}"
        )
    if peer.unread_entries:
        return "No corruption was found, but part of the archive could not be verified."
    return "The store is intact: every checksum, hash chain and signature is valid."


def describe_coverage(peer: StoredPeer, store: str, subject: str) -> list[str]:
    """Describe the earlier history that an audit or a tape omits, and where that history is."""
    first = final_inspection.first_checkpoint(peer).number
    lines = []
    if inspection.seal_number(peer) < peer.genesis.first_seal:
        lines.append("Incomplete: the store has not yet received the first state of its network.")
    elif not is_complete(peer):
        lines.append(f"Incomplete: {subject} begins after seal {first}, not at the genesis.")
        if not peer.unread_entries:
            lines.append("The store holds nothing older. `--keep all` keeps history from now on.")
    if peer.unread_entries:
        cause = f"the checkpoint before them is missing (a file {store}.base-*)"
        if peer.archive_damage:
            cause = "the archive is corrupt"
        lines.append(f"{peer.unread_entries:,} archived entries precede that point: {cause}.")
    if peer.genesis.continues is not None:
        lines.append(
            f"The history up to seal {peer.genesis.first_seal} belongs to an earlier network, and "
            "is not included."
        )
    if first and (copies := earlier_copies(absolute(Path(store)), first)):
        lines.append(f"Earlier history is in {', '.join(copy.name for copy in copies)}.")
    return lines


def beginning_fields(
    genesis: gb.Genesis, checkpoint: Checkpoint, *, on_trust: bool
) -> dict[str, Any] | None:
    """Return JSON fields for the checkpoint at which a store or tape begins.

    Returns None if the store or tape begins at the genesis.
    """
    if checkpoint.number == 0:
        return None
    markets = [decode_market(part) for part in checkpoint.market_parts if part]
    pruned = sum(market.totals.commands for market in markets)
    name = unsigned_certificate(checkpoint).name(genesis.network_id)
    return {"checkpoint": name, "forgotten_commands": pruned, "on_trust": on_trust}


def book_fields(families: Iterable[gb.Book]) -> list[dict[str, Any]]:
    """Return the best prices of each market in which an order of these families rests."""
    by_symbol = defaultdict[str, list[gb.BookOrder]](list)
    for book in families:
        for order in book.orders:
            by_symbol[order.order_id.market].append(order)
    fields = []
    for symbol, orders in sorted(by_symbol.items()):
        bid = max((order.price for order in orders if order.side == "buy"), default=None)
        ask = min((order.price for order in orders if order.side == "sell"), default=None)
        best = {"best_bid": exact(bid), "best_ask": exact(ask)}
        fields.append({"market": symbol, **best, "resting": len(orders)})
    return fields


def contents_fields(peer: StoredPeer) -> dict[str, Any]:
    markets = peer.genesis.markets
    books = {market.symbol: inspection.replicated_book(peer, market.symbol) for market in markets}
    return {
        "network": peer.genesis.name,
        "network_id": peer.genesis.network_id.hex(),
        "peer_id": peer.peer_id.hex(),
        "own_length": inspection.written_entry_count(peer),
        "frontier": [
            {
                "author": key_of_log(head.author).hex(),
                "log": head.author.hex(),
                "entries": head.length,
                "forked_at": head.forked_at,
                "head": head.head_id.hex(),
            }
            for head in inspection.heads(peer)
        ],
        "markets": [
            {
                "market": market.symbol,
                **pick(inspection.market_totals(peer, market.symbol), "commands", "trades"),
                "resting": len(books[market.symbol].orders),
                "root": books[market.symbol].root.hex(),
            }
            for market in markets
        ],
        "books": book_fields(books[market.symbol] for market in markets if market.family),
        "held_back": len(inspection.held_back_entries(peer)),
        "seals": len(peer.final_seals) if peer.genesis.witnesses else None,
        "unsealed": final_inspection.unsealed_entry_count(peer),
        "fork_proofs": len(peer.proofs()),
        "frontier_root": inspection.frontier_root(peer).hex(),
        "book_root": peer.root.hex(),
    }


def show_audit(report: dict[str, Any], ledger_lines: Iterable[str]) -> None:
    own = report["peer_id"]
    click.echo(f"{report['store']}: peer {own[:8]} in network {report['network']!r}\n")
    by_author: dict[str, list[dict[str, Any]]] = {}
    for head in report["frontier"]:
        by_author.setdefault(head["author"], []).append(head)
    rows = [
        (author[:8] + (" (own)" if author == own else ""), *_describe_logs(heads))
        for author, heads in sorted(by_author.items())
    ]
    print_lines(table(("author", "entries", "head", ""), rows))
    show_markets(report["markets"], report["books"])
    click.echo(f"frontier root  {report['frontier_root']}")
    click.echo(f"book root      {report['book_root']}")
    show_beginning(report["begins_with"])
    if report["seals"] is not None:
        click.echo(f"seals: {report['seals']:,}; entries not final yet: {report['unsealed']:,}")
    if report["held_back"]:
        click.echo(f"entries dated in the future and not applied yet: {report['held_back']:,}")
    for line in ledger_lines:
        click.echo(line)
    click.echo()
    for problem in report["problems"]:
        click.echo(f"DAMAGED: {problem}")


def _describe_logs(heads: list[dict[str, Any]]) -> tuple[int, str, str]:
    """Return the cells for entries, head and forks of one author, which may have many logs."""
    entry_count = sum(head["entries"] for head in heads)
    forks = [head["forked_at"] for head in heads if head["forked_at"] is not None]
    if len(heads) > 1:
        return entry_count, f"{len(heads):,} logs", f"{len(forks):,} forked" if forks else ""
    return entry_count, heads[0]["head"][:16], f"forked at {forks[0]}" if forks else ""


def show_beginning(begins_with: dict[str, Any] | None) -> None:
    if begins_with is not None:
        click.echo(f"begins with    checkpoint {begins_with['checkpoint']}")
        signed = "the witnesses signed it"
        if begins_with["on_trust"]:
            signed = "this file does not prove that its signers were the witnesses"
        pruned = f"{begins_with['forgotten_commands']:,} earlier commands are pruned"
        click.echo(f"               {signed}; {pruned}")


def show_markets(markets: list[dict[str, Any]], books: list[dict[str, Any]]) -> None:
    click.echo()
    rows = [{**market, "root": market["root"][:16]}.values() for market in markets]
    print_lines(table([*markets[0]], rows))
    click.echo()
    if books:
        heads = "market", ">best bid", ">best ask", "resting"
        print_lines(table(heads, [book.values() for book in books[:SHOWN_BOOKS]]))
        if len(books) > SHOWN_BOOKS:
            click.echo(f"and {len(books) - SHOWN_BOOKS:,} more, which --json lists")
        click.echo()
