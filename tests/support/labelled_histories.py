"""Histories in which several logs of a key repeat calls with references, items and slots."""

from dataclasses import replace
from datetime import timedelta
from random import Random

from campaigns.simulated.repeats import KEYS, History, draw_market
from reference.authors import START_MS, TestAuthor
from support.family_streams import draw_labelled

import gossipbook as gb
from gossipbook.book.payload import Instruction, Placement


def draw_genesis(random: Random) -> gb.Genesis:
    """Return a network of slots with funds, and of items or a fixed market, in either order."""
    funds = dict.fromkeys(KEYS, gb.Funds(quantity=8, cash=40))
    slots = replace(
        draw_market(random, "CPU/*"), family=True, every=timedelta(seconds=6), ahead=2, funds=funds
    )
    other = replace(draw_market(random, "ITEM/*"), family=random.random() < 0.8, funds=None)
    return gb.Genesis("labels", random.sample([slots, other], 2), start=START_MS)


class LabelledHistory(History):
    """Gives each command a label, and now and then a retry another one."""

    def __init__(self, random: Random, genesis: gb.Genesis) -> None:
        super().__init__(random, genesis)
        self._markets = genesis.markets

    def _command(self, log: TestAuthor, time_ms: int) -> Instruction:
        return self._labelled(log, super()._command(log, time_ms), time_ms)

    def _varied(self, log: TestAuthor, command: Instruction, time_ms: int) -> Instruction:
        if self._random.random() < 0.2:
            return self._labelled(log, command, time_ms)
        return super()._varied(log, command, time_ms)

    def _labelled(self, log: TestAuthor, command: Instruction, time_ms: int) -> Instruction:
        orders = {(seq, index): order for order, seq, index in self._orders[log.keypair.peer_id]}
        target = None if isinstance(command, Placement) else orders.get(command[1:3])
        market = self._markets[command.market]
        return draw_labelled(self._random, market, command, START_MS + time_ms, target=target)
