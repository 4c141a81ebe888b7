"""Black-box checks of the guarantees for funds and trading hours.

Overdrafts, conservation and hours are checked by arithmetic on what the peers reported, without a
matching engine. The reference replay only supplies the market terms and key replacements at each
seal.
"""

from collections.abc import Iterable, Mapping
from datetime import timedelta

from campaigns.blackbox.history import Account, History, require
from campaigns.blackbox.readers import accounts, present_ms
from campaigns.blackbox.reference import Reference, funded_symbols, suffix_of
from reference.families import close_ms_of, is_slot_open

import gossipbook as gb
from gossipbook.genesis import ms_at, time_at
from gossipbook.peer.inspection import key_position

BACKDATING = timedelta(seconds=2)
"""How long after a market closes a seal may still include trades dated before the close."""


class FundsChecker:
    def __init__(self, history: History, peers: list[gb.Peer], reference: Reference) -> None:
        self._history = history
        self._peers = peers
        self._reference = reference

    def check_all(self) -> None:
        reference, keys = self._reference, self._history.keys
        self._check_hours()
        for sample in self._history.samples:
            state, when = reference.seals[sample.seal], f"at seal {sample.seal}"
            for symbol, shown in sample.accounts.items():
                market = state.market(reference.listed(symbol))
                if shown:
                    self._check_accounts(market, shown, sample.seal, f"({symbol}) {when}")
                    _compare(market, shown, state.available[symbol], f"({symbol}) {when}")
        for peer in self._peers:
            for naive in reference.markets.values():
                if naive.market.funds and not naive.market.family:
                    self._check_positions(peer, naive.market)
                for symbol in funded_symbols(naive.market, _last_trade_ms(naive)):
                    shown, now_ms = accounts(peer, symbol, keys, final=False), present_ms(peer)
                    self._check_accounts(naive.market, shown, -1, "at the end")
                    slot = suffix_of(symbol, naive.market)
                    expected = {key: naive.available(key, now_ms, slot) for key in keys}
                    _compare(naive.market, shown, expected, f"at the end, at {peer!r}")

    def _check_accounts(
        self, market: gb.Market, shown: Mapping[gb.PeerId, Account], seal: int, when: str
    ) -> None:
        for key, account in shown.items():
            detail = f"{key.hex()[:8]} has {account} in {market.symbol} {when}"
            require(min(account.available) >= 0, "nobody is overdrawn", detail)
        retired = self._reference.retired_before(market.symbol, seal)
        owned = _total(funds for key in shown if key not in retired for funds in shown[key])
        lineages = self._lineages(market.symbol, shown, seal)
        issued = _total(_endowment(market, lineage) for lineage in lineages)
        detail = f"{owned} in {market.symbol} {when}, not {issued}"
        require(owned == issued, "cash and quantity are conserved", detail)

    def _lineages(self, symbol: str, keys: Iterable[gb.PeerId], seal: int) -> list[list[gb.PeerId]]:
        """Return each member's current key and those it replaced in this round, newest first."""
        retired = self._reference.retired_before(symbol, seal)
        lineages = [self._reference.keys_of(key, seal) for key in keys]
        return [
            [old for old in lineage if old not in retired]
            for key, lineage in zip(keys, lineages, strict=True)
            if key == lineage[0]
        ]

    def _check_positions(self, peer: gb.Peer, market: gb.Market) -> None:
        """Check that no member has sold or spent more than its endowment, summed over its keys.
        Trades before the present round do not count.
        """
        reference, symbol = self._reference, market.symbol
        first = reference.beginning(symbol)
        for lineage in self._lineages(symbol, self._history.keys, -1):
            quantity, cash = _endowment(market, lineage)
            earlier = reference.bill(symbol, lineage, 0, first)
            quantity, cash = quantity - earlier.quantity, cash - earlier.cash
            for position in [key_position(peer, symbol, key, final=False) for key in lineage]:
                quantity += position.bought - position.sold
                cash += position.received - position.spent
            detail = f"{lineage[0].hex()[:8]} ends with {quantity} and {cash} in {market.symbol}"
            require(min(quantity, cash) >= 0, "nobody is overdrawn", detail)

    def _check_hours(self) -> None:
        reference, has_seals = self._reference, bool(self._reference.genesis.witnesses)
        entries = {
            logged.command_id: logged.entry for log in reference.commands.values() for logged in log
        }
        for trade in self._final_trades():
            if has_seals:
                seal = reference.seal_covering(entries[trade.command_id])
                markets = reference.seals[seal - 1].markets
                time = max(trade.time, time_at(reference.seals[seal].time_ms) - BACKDATING)
            else:
                markets, time = reference.genesis.markets, trade.time
            (market,) = [
                market for market in markets if market.symbol == reference.listed(trade.market)
            ]
            time = trade.time if market.patient else time
            is_open = (market.opens or time) <= time and (not market.closes or time < market.closes)
            if market.every:
                closes_ms = close_ms_of(market, suffix_of(trade.market, market))
                is_open &= is_slot_open(market, closes_ms, ms_at(time))
            require(is_open, "nothing trades outside the hours", f"{trade} at {time} in {market}")

    def _final_trades(self) -> set[gb.Trade]:
        """Return the trades delivered to subscribers and ledger readers, or held by the peers."""
        history = self._history
        lists = [page.trades for page in history.pages]
        lists += [part.trades for stream in history.deliveries.values() for part in stream]
        lists += [
            peer.trades(market.symbol) for peer in self._peers for market in peer.genesis.markets
        ]
        return {trade for trades in lists for trade in trades}


def _last_trade_ms(naive) -> int:
    return max((ms_at(trade.time) for trade in naive.all_trades()), default=0)


def _compare(
    market: gb.Market, shown: Mapping[gb.PeerId, Account], expected: Mapping, when: str
) -> None:
    for key, account in shown.items():
        require(
            tuple(account.available) == tuple(expected[key]),
            "available equals the replay",
            f"{key.hex()[:8]} has {account} in {market.symbol} {when}, not {expected[key]}",
        )


def _endowment(market: gb.Market, lineage: list[gb.PeerId]) -> gb.Funds:
    """Return a member's endowment: the funds that the market lists for the newest possible key in
    ``lineage``, or else the market's default funds.
    """
    rows = [market.funds[key] for key in (*lineage, None) if key in market.funds]
    return rows[0] if rows else gb.Funds()


def _total(amounts: Iterable[gb.Funds]) -> gb.Funds:
    return gb.Funds(*map(sum, zip(*amounts, strict=True)))
