"""Races between the approvals of four witnesses. A scene checks the result against what their
operators meant, so it does not depend on the reference model.
"""

from collections.abc import Callable
from copy import copy

import trio
from campaigns.blackbox.history import require
from campaigns.blackbox.terms import at

import gossipbook as gb
from gossipbook import testing
from gossipbook.log.ids import numbered

SCENES = ("halt", "late_answer", "withdrawal", "removal")
"""The names of the methods of ``Scenes``."""

SYMBOL = "RICE"
HALT = gb.ListMarket(gb.Market(SYMBOL, closes=gb.HALTED))
REOPEN = gb.ListMarket(gb.Market(SYMBOL), clear="closes")
HOURS, OTHER_HOURS = (gb.ListMarket(gb.Market(SYMBOL, closes=at(s))) for s in (10**6, 10**7))
CAP = gb.ListMarket(gb.Market(SYMBOL, max_open_orders=3))
STRANGER, GUEST = (gb.Keypair.from_seed(bytes([byte]) * 32).peer_id for byte in (0xC0, 0xC1))

PATIENCE_S = 90
"""Longer than a ban, and than the longest pause between proposals of an upgrade seal."""


class Scenes:
    """The ``prompt`` witnesses are a quorum. With ``restarts``, the first crashes in between."""

    def __init__(
        self, cluster: testing.LiveCluster, prompt: list[int], laggard: int, *, restarts: bool
    ) -> None:
        self._cluster = cluster
        self._prompt, self._laggard = prompt, laggard
        self._restarts = restarts

    async def halt(self) -> None:
        """The last approval of new hours is signed in a partition, and arrives after a halt."""
        await self._approve(HOURS, *self._prompt[:2])
        laggard = await self._signer(self._laggard)
        self._cluster.partition({self._laggard})
        await laggard.approve(HOURS)
        await self._approve(HALT, *self._prompt)
        self._cluster.heal()
        await self._restart()
        await self._until_sealed(self._laggard, *self._prompt)
        require(self._market.closes == gb.HALTED, "a halt holds", f"{self._market}")
        await self._approve(REOPEN, *self._prompt)
        require(self._market.closes is None, "a quorum reopens a market", f"{self._market}")

    async def late_answer(self) -> None:
        """The laggard agrees to a halt after the others have made and ended it."""
        await self._approve(HALT, self._prompt[0])
        laggard = await self._signer(self._laggard)
        async with laggard.events() as events:
            async for request in events:
                if isinstance(request, gb.ApprovalRequested) and _is_halt(request.change):
                    break
        await self._approve(HALT, *self._prompt[1:])
        await self._restart()
        await self._approve(REOPEN, *self._prompt)
        await self._approve(copy(request.change), self._laggard)
        halts = [listing for listing in laggard.listings if _is_halt(listing)]
        require(not halts, "a late answer does nothing", f"{halts}")

    async def withdrawal(self) -> None:
        """Three witnesses approve, but never at the same time. A revision then causes renewals."""
        first, second, third = self._prompt
        changes = {SYMBOL: OTHER_HOURS, STRANGER: gb.Admit(STRANGER, witness=True)}
        for subject, change in changes.items():
            await self._approve(change, first, second)
            await (await self._signer(first)).withdraw_approvals(subject)
        await self._restart()
        await self._until_sealed(first)
        for change in changes.values():
            await self._approve(change, third)
        rule = "a withdrawn approval does not count"
        require(STRANGER not in self._observer.membership.witnesses, rule, "a witness was admitted")
        await self._approve(CAP, *self._prompt)
        await self._until_sealed(*self._prompt)
        require(self._market.closes is None, rule, f"{self._market}")

    async def removal(self) -> None:
        """A plain member is removed, so the witnesses stay the same."""
        witnesses = self._prompt if len(self._prompt) > 2 else [*self._prompt, self._laggard]
        if self._observer.membership.members is not None:
            await self._approve(gb.Admit(GUEST, witness=False), *witnesses)
        before = self._observer.finality.seal
        await self._approve(gb.Remove(GUEST), *witnesses)

        def has_checkpoint() -> bool:
            return int((self._observer.checkpoint or "0").partition(":")[0]) > before

        await until(has_checkpoint, "a checkpoint follows a removal", within_s=10)

    # ---------------------------------------------------------------- steps

    @property
    def _observer(self) -> gb.Peer:
        return _applied(max(self._cluster.members, key=lambda peer: peer.finality.seal))

    @property
    def _market(self) -> gb.Market:
        return self._observer.genesis.market(SYMBOL)

    async def _signer(self, index: int) -> gb.Peer:
        """Return a peer once it can sign, and knows all that is final now."""
        peer, seal = self._cluster.peers[index], self._observer.finality.seal
        await until(lambda: peer.can_submit and peer.finality.seal >= seal, "a witness can approve")
        return _applied(peer)

    async def _approve(self, change, *indices: int) -> None:
        for index in indices:
            await (await self._signer(index)).approve(change, force=True)
        await self._until_sealed(*indices)

    async def _until_sealed(self, *indices: int) -> None:
        peers = [await self._signer(index) for index in indices]
        ends = {peer: peer.replica.length_of(peer.peer_id) for peer in peers}

        def is_sealed(peer: gb.Peer) -> bool:
            log = peer.replica.log_of(peer.peer_id)
            return log is None or numbered(log.author, log.sealed_length)[1] >= ends[peer]

        await until(lambda: all(map(is_sealed, peers)), "approvals become final")

    async def _restart(self) -> None:
        if self._restarts:
            await self._cluster.crash(self._prompt[0])
            await self._cluster.restart(self._prompt[0])


async def until(
    condition: Callable[[], bool], rule: str, *, within_s: float = PATIENCE_S, poll_s: float = 0.02
) -> None:
    """Wait for a condition that ``rule`` guarantees."""
    with trio.move_on_after(within_s):
        while not condition():
            await trio.sleep(poll_s)
    require(condition(), rule, f"not within {within_s} s")


def _applied(peer: gb.Peer) -> gb.Peer:
    peer.root  # noqa: B018  (applies the seals, which completes their revisions)
    return peer


def _is_halt(change: object) -> bool:
    return hasattr(change, "market") and change.market.closes == gb.HALTED
