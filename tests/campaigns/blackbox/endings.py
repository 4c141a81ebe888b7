"""The guarantees at an end: of a peer's block, however it is left, and of a market's hours."""

import logging
from collections import Counter
from contextlib import asynccontextmanager, suppress
from itertools import takewhile

import trio
from campaigns.blackbox.history import Close, History, require
from campaigns.blackbox.reference import Reference
from support.endings import ENDINGS, ended_by

import gossipbook as gb
from gossipbook.log.entry import KIND_COMMANDS


class Endings:
    """Opens the peers of a run, and leaves their blocks in each way in turn."""

    def __init__(self, counts: Counter[str], seed: int) -> None:
        self._counts, self._seed = counts, seed
        self._peers: list[gb.Peer] = []
        self._silent_losses: list[str] = []
        self._is_checked = False

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, keypair: gb.Keypair, **options):
        start_count = sum(peer.peer_id == keypair.peer_id for peer in self._peers)
        ending = ENDINGS[(self._seed + start_count) % len(ENDINGS)]
        warnings: list[logging.LogRecord] = []

        def record(line: logging.LogRecord) -> bool:
            if f"{keypair.peer_id.hex()[:8]} is closing, but" in line.getMessage():
                warnings.append(line)
            return True

        logger = logging.getLogger("gossipbook.peer")
        try:
            with ended_by(ending) as end:
                async with gb.open_peer(genesis, keypair, **options) as peer:
                    self._peers.append(peer)
                    stored_length = peer.replica.head(peer.peer_id).length
                    yield peer  # a crash raises here
                    logger.addFilter(record)
                    await end()
        finally:
            logger.removeFilter(record)
        if not self._is_checked:
            self._counts[f"stops by {ending}"] += 1
            self._counts["warnings at stops"] += len(warnings)
            if self._has_unsent(peer, stored_length) and not warnings:
                self._silent_losses.append(f"{peer!r} after {ending}")

    def _has_unsent(self, peer: gb.Peer, stored_length: int) -> bool:
        log = peer.replica.logs.get(peer.peer_id)
        if log is None or log.is_closed or log.proof:
            return False
        others = [other for other in self._peers if other.peer_id != peer.peer_id]
        heads = [other.replica.head(peer.peer_id) for other in others]
        if any(other.replica.is_closed(peer.peer_id) or other.proofs() for other in others):
            return False  # they may have dropped what they had confirmed
        sent_length = max(stored_length, log.sealed_length, *(head.length for head in heads))
        return any(entry.kind == KIND_COMMANDS for entry in log.between(sent_length, log.length))

    def check(self) -> None:
        self._is_checked = True
        rule = "a peer that stops sends its commands, or warns"
        require(not self._silent_losses, rule, "; ".join(self._silent_losses))


async def watch_closes(peer: gb.Peer, history: History, symbol: str) -> None:
    """Record each close of a market."""
    with suppress(gb.NotAMember, gb.IdentityForked, gb.PeerClosed):
        while True:
            await peer.wait_until_closed(symbol)
            market = peer.genesis.market(symbol)
            if market.opens is not None and peer.now() < market.opens:
                continue  # these are the hours of the next round
            history.closes.append(Close(market, peer.finality.seal, peer.final_position(symbol)))
            while peer.genesis.market(symbol).closes == market.closes:
                await trio.sleep(0.5)


def check_closes(history: History, reference: Reference) -> None:
    """Check that a market has no further trade for as long as it keeps its closing time."""
    for market, seal, cursor in history.closes:

        def keeps_close(state, market=market) -> bool:
            hours = [(listed.symbol, listed.closes) for listed in state.markets]
            return (market.symbol, market.closes) in hours

        kept_count = len([*takewhile(keeps_close, reference.seals[seal:])])
        last = reference.seals[: seal + kept_count + 1][-1]  # a revision follows its seal
        later = reference.trades(market.symbol, cursor, last.command_counts[market.symbol])
        require(not later, "no trade follows wait_until_closed", f"{later[:1]} after seal {seal}")
