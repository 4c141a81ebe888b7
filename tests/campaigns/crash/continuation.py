"""The child process for crashes during a network continuation or a market listing.

It performs the documented operator steps, and repeats them after each kill. The scenarios::

    continuing  `gossipbook continue`, and the first start of the only peer that has the state
    following   this peer starts with its old store and the network file that another peer made
    listing     the peers run, and two witnesses list a market, in-band
    last-word   this witness signs its last word, and stays in the old network without voting

All scenarios start from the stores that ``prepare`` leaves. No orders match after that, so the
books must contain exactly the orders that were acknowledged and not cancelled.
"""

import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import trio
from campaigns.crash.child import (
    CHECKPOINT_EVERY,
    CONVERGE_S,
    SUBMITTER,
    THIRD,
    WITNESS,
    Process,
    die,
    genesis,
    run_process,
)
from campaigns.crash.journal import Observations
from campaigns.crash.tasks import Task
from campaigns.crash.trader import Trader
from support.trio_peers import until

import gossipbook as gb
from gossipbook.book.payload import Cancellation, decode_payload
from gossipbook.log.entry import decode_run
from gossipbook.log.seal import STATE
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.storage.sqlite.reader import owner_of

SCENARIOS = ("prepare", "continuing", "following", "listing", "last-word")

OLD = genesis(CHECKPOINT_EVERY)
LISTED = gb.Market("CCC")
BOUGHT = 7
"""The quantity that the submitter buys in ``prepare``."""


def prepare_others(folder: Path, scenario: str) -> None:
    """Run the commands that the other peers' operators would run. Also run the submitter's command
    on a copy of its store, and record the output. The real run must produce the same output despite
    kills.
    """
    copy = Path(shutil.copytree(folder / "disk", folder / "copy")) / "peer.db"
    if scenario == "continuing":
        (folder / "word").write_text(gb.last_word(folder / "witness.db", WITNESS))
        (folder / "expected").write_text(continue_from(copy, folder).network_id.hex())
    elif scenario == "following":
        (folder / "word").write_text(gb.last_word(folder / "third.db", THIRD))
        continue_from(folder / "witness.db", folder)
    elif scenario == "last-word":
        (folder / "expected").write_text(gb.last_word(copy, SUBMITTER))
    shutil.rmtree(copy.parent)


def continue_from(store: Path, folder: Path) -> gb.Genesis:
    """Continue the network with one more market, writing its file next to the store."""
    markets = [*OLD.markets, LISTED]
    file, word = store.with_name("next.network"), (folder / "word").read_text()
    gb.continue_network(store, file, OLD.changed(markets=markets), [word])
    return gb.Genesis.load(file)


def run(fields: dict[str, Any]) -> int:
    """Run one task, and return the exit code."""
    return run_process(Operator(Task.from_json(fields)))


class Operator(Process):
    """One run of the submitting peer, preceded by the commands that its operator would run."""

    @property
    def _last_word_marker(self) -> Path:
        """The path of a marker file, which is created once the witness's last word has been
        printed. The file holds the number of votes cast until then.
        """
        return self.folder / "last-word-printed"

    async def run(self) -> None:
        self._arm()
        self.genesis = self._run_operator_commands()
        async with AsyncExitStack() as stack:
            submitter = await self._open_submitter(stack)
            others = await self._open_others(stack)
            trader = Trader(submitter, self.journal, self.random, self._error_problems)
            await trader.repeat()
            if self.task.scenario == "prepare":
                await self._prepare(trader, submitter, others)
            await self._trade(trader, submitter, others)
            peers = [submitter, *others]
            with trio.move_on_after(CONVERGE_S) as scope:
                await gb.wait_until_equal(peers)
                for peer in peers:  # until its trade totals are complete
                    await peer.wait_until_caught_up()
            violations = ["the peers do not agree"] if scope.cancelled_caught else []
            violations += self._state_violations(peers, self.journal.read())
            if (ledger := [trade.quantity for trade in await submitter.ledger("AAA")]) != [BOUGHT]:
                violations.append(f"the ledger has trades of {ledger}, instead of one of {BOUGHT}")
            log, damage = submitter.replica.logs[SUBMITTER.peer_id].entries, submitter.damage
        for violation in [*violations, *self._file_violations()]:
            self.journal.violation(violation)
        self._write_result(log, damage, history_begins=0, chunks=0)

    # ---------------------------------------------------------------- operator commands

    def _run_operator_commands(self) -> gb.Genesis:
        """Run the scenario's commands, and return the genesis with which to start the peer."""
        match self.task.scenario:
            case "continuing":
                made = continue_from(self.store_path, self.folder)
                self._check_output(made.network_id.hex())
                return made
            case "following":
                return gb.Genesis.load(self.folder / "next.network")
            case "last-word" if not self._last_word_marker.exists():
                self._check_output(gb.last_word(self.store_path, SUBMITTER))
                self._last_word_marker.write_text(str(len(self.journal.read().voted)))
        return OLD

    def _check_output(self, output: str) -> None:
        if output != (self.folder / "expected").read_text():
            self.journal.violation(f"a kill changed the command's output: {output}")

    # ---------------------------------------------------------------- trading

    async def _prepare(self, trader: Trader, submitter: gb.Peer, others: Sequence[gb.Peer]) -> None:
        """Create the initial state, and then kill the process. The state has a trade, some resting
        orders and some unreplicated commands.
        """
        await others[0].submit(gb.LimitOrder("AAA", "sell", price=50, quantity=BOUGHT))
        await trio.sleep(0.2)
        bought = await submitter.submit(gb.LimitOrder("AAA", "buy", price=50, quantity=BOUGHT))
        await submitter.wait_until_final(bought)
        for _ in range(12):
            await trader.submit([trader.resting_order()])
        (first, second, *_) = submitter.orders()
        await trader.submit([gb.CancelOrder(first.order_id)])
        await trio.sleep(2)
        self.network.partition(["submitter"])
        await trader.submit([trader.resting_order(), trader.resting_order()])
        await trader.submit([gb.CancelOrder(second.order_id)])
        await trader.submit([trader.resting_order()])
        die()

    async def _trade(self, trader: Trader, submitter: gb.Peer, others: Sequence[gb.Peer]) -> None:
        """Submit resting orders while the witnesses make the scenario's change to the network."""
        is_listing = self.task.scenario == "listing"
        for peer in others if is_listing else ():
            await until(lambda: peer.can_submit, "the witness may sign")  # noqa: B023
            if LISTED not in peer.genesis.markets:
                await peer.approve(gb.ListMarket(LISTED))
        last_seal = others[0].replica.sealed.number
        for _ in range(self.task.waves):
            await trader.submit([trader.resting_order()])
            await trio.sleep(0.1)
        if is_listing:
            await until(lambda: LISTED in submitter.genesis.markets, "the market is listed")
            await trader.submit([trader.resting_order()])
        await until(lambda: others[0].replica.sealed.number > last_seal, "the next seal")

    # ---------------------------------------------------------------- invariants

    def _state_violations(
        self, peers: Sequence[gb.Peer], observations: Observations
    ) -> Iterator[str]:
        orders, _ = orders_in(observations)
        for peer in peers:
            resting = {
                (order.order_id.seq, order.order_id.index): int(order.quantity)
                for order in peer._replicated_book("AAA").orders
                if order.order_id.author == SUBMITTER.peer_id
            }
            if resting != orders:
                yield f"the books of {peer.address} hold {resting}, expected {orders}"
            if (bought := peer.position("AAA", SUBMITTER.peer_id).bought) != BOUGHT:
                yield f"{peer.address} counts {bought} instead of {BOUGHT} bought"
            if proofs := peer.proofs():
                yield f"{peer.address} has a fork proof: {proofs}"
            if peer.genesis != peers[0].genesis:
                yield f"{peer.address} is in another network"
        if self._last_word_marker.exists():  # resent votes and checkpoint votes are allowed
            earlier = int(self._last_word_marker.read_text())
            later = set(observations.voted[earlier:]) - set(observations.voted[:earlier])
            if later := {vote for vote in later if vote.kind != STATE}:
                yield f"the witness voted after its last word: {later}"
        networks = [OLD, peers[0].genesis]
        yield from _signed_twice(observations, [network.network_id for network in networks])

    def _file_violations(self) -> Iterator[str]:
        """Check that a continuation leaves one complete archive, and that no stray files remain."""
        _, closed = orders_in(self.journal.read())
        files = sorted(self.store_path.parent.iterdir())
        archives = [path for path in files if path.name.removeprefix("peer.db.until-").isdigit()]
        is_continued = self.task.scenario in ("continuing", "following")
        if len(archives) != is_continued or (owner_of(self.store_path)[0] != OLD) != is_continued:
            yield f"{len(archives)} archives, or the wrong network, after {self.task.scenario}"
        for path in archives:
            archive = read_store(path)
            missing = [place for place in closed if archive.order(own_order(*place)) is None]
            if archive.loaded.damage or archive.genesis != OLD or missing:
                yield f"{path.name} lacks {missing}, or is corrupt: {archive.loaded.damage}"
        names = "peer.db", "peer.db.ledger", "peer.watermark", "next.network"
        for path in files:
            if path not in archives and path.name not in names and path.suffix != ".lock":
                yield f"{path.name} is left over"


def own_order(seq: int, index: int) -> gb.CommandId:
    return gb.CommandId("AAA", SUBMITTER.peer_id, seq, index)


def orders_in(
    observations: Observations,
) -> tuple[dict[tuple[int, int], int], list[tuple[int, int]]]:
    """Return the orders that must be resting, with their quantities, and the cancelled orders.

    Orders are identified by (seq, index).
    """
    resting, cancelled = dict[tuple[int, int], int](), list[tuple[int, int]]()
    for ack in observations.acknowledged:
        (instruction,) = decode_payload(bytes.fromhex(ack.order), 2)
        if isinstance(instruction, Cancellation):
            cancelled.append((instruction.target_seq, instruction.target_index))
        else:
            resting[ack.seq, ack.index] = instruction.quantity
    return {place: resting[place] for place in resting if place not in cancelled}, cancelled


def _signed_twice(observations: Observations, networks: Iterable[bytes]) -> Iterator[str]:
    """Yield a violation for each sequence number that was signed twice in one network. Networks are
    told apart by entry ids, which depend on the network id.
    """
    signed = dict[tuple[bytes, int], str]()
    for seq, entry_id in dict.fromkeys(observations.seen):
        written = bytes.fromhex(observations.written[entry_id])
        for network in dict.fromkeys(networks):
            (entry,) = decode_run(written, network)
            if (
                entry.id.hex() == entry_id
                and signed.setdefault((network, seq), entry_id) != entry_id
            ):
                yield f"entry {seq} was signed twice in one network"
