"""Write requests of the API: submits commands and reports their results, in the peer's thread.

An error of ``Peer.submit`` is passed on to the client only if none of the request's commands has
been stored. Otherwise the request returns its result, or raises ``FailedAfterSubmit`` or
``OrderVoided``.
"""

import logging
from collections.abc import Awaitable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeAlias

import trio

import gossipbook as gb
from gossipbook.book.payload import to_integers
from gossipbook.peer import inspection
from gossipbook.services.json_fields import Fields, order_fields
from gossipbook.services.web import requests

Options: TypeAlias = (
    requests.NewOrder | requests.OrderChange | requests.CancelQuery | requests.Batch
)
"""The request types that have the options `client_id` and `wait`."""

FINAL_S = 30.0
"""How long a request waits for finality. The client may then retry with the same `client_id`."""

log = logging.getLogger("gossipbook.web")


class FailedAfterSubmit(Exception):
    """A request failed after the commands with these receipts were stored."""

    def __init__(self, message: str, receipts: Sequence[gb.Receipt]) -> None:
        super().__init__(message)
        self.receipts = receipts


class RestartRequired(gb.GossipbookError):
    """The peer signs nothing more until it is restarted, so a retry is futile."""


class Writes:
    """The handlers of write requests. Requests in progress are tracked, so that ``close`` can end
    them.
    """

    def __init__(self, peer: gb.Peer) -> None:
        self._peer = peer
        self._scopes: set[trio.CancelScope] = set()
        self._is_closed = False

    async def place(self, query: requests.Strict, body: requests.NewOrder) -> Fields:
        """Place an order."""
        return await self._submit_one(body.command(), body)

    async def replace(self, query: requests.OrderQuery, body: requests.OrderChange) -> Fields:
        """Change the price, size or expiry of one of this peer's orders."""
        return await self._submit_one(body.applied_to(query.id), body)

    async def cancel(self, query: requests.CancelQuery) -> Fields | list[Fields]:
        """Cancel one of this peer's orders (`id`), or all of them in a market (`market`).

        `client_id` and `wait` are allowed only with `id`.
        """
        if query.id is not None and query.market is None:
            return await self._submit_one(gb.CancelOrder(gb.OrderId.parse(query.id)), query)
        if query.id is not None or query.market is None:
            raise gb.UsageError("give either ?id=ID for one order, or ?market=SYMBOL for all")
        if query.client_id or query.wait:
            raise gb.UsageError(
                "DELETE ?market= takes neither client_id nor wait, since it may need several log "
                "entries; leave both out, or cancel by id with POST /api/batch"
            )
        return await self._cancel_all(query.market)

    async def batch(self, query: requests.Strict, body: requests.Batch) -> Fields:
        """Place, change and cancel orders in one entry.

        If one command is invalid, none is signed. The book may still reject single commands.
        """
        commands: list[gb.Command] = []
        for index, item in enumerate(body.commands):
            try:
                commands.append(item.command())
                to_integers(commands[-1], self._peer.genesis, self._peer.peer_id)  # checks units
            except gb.UsageError as error:
                raise type(error)(f"commands[{index}]: {error}") from None
        return {"orders": await self._submit(commands, body), **_echo(body)}

    async def _submit_one(self, command: gb.Command, options: Options) -> Fields:
        (result,) = await self._submit([command], options)
        return result | _echo(options)

    async def _submit(self, commands: Sequence[gb.Command], options: Options) -> list[Fields]:
        """Submit commands and return their orders. With `wait`, first wait for finality."""
        if options.wait and self._peer.finality is None:
            raise gb.NoFinality(
                f'wait="final" needs finality, but {self._peer.genesis.name!r} has no witnesses. '
                "Nothing was placed; repeat the request without wait"
            )
        client_id = None if options.client_id is None else options.client_id.number
        receipts = await self._unless_closed(self._peer.submit(commands, client_id=client_id))
        if options.wait:
            await self._wait_until_final(receipts)
        return self._results(receipts)

    async def _cancel_all(self, market: str) -> list[Fields]:
        """Cancel all of this peer's orders in a market, and return them."""
        receipts: list[gb.Receipt] = []
        try:
            await self._unless_closed(inspection.cancel_orders(self._peer, market, receipts))
        except gb.GossipbookError as error:
            if not receipts:
                raise
            raise FailedAfterSubmit(
                f"{len(receipts):,} cancellations were submitted, then the next failed: {error}; "
                "repeat the request to cancel the rest",
                receipts,
            ) from error
        return self._results(receipts)

    def close(self) -> None:
        """Withdraw the unsigned commands, and wake the requests that await finality."""
        self._is_closed = True
        for scope in self._scopes:
            scope.cancel()

    async def _unless_closed[T](self, submitting: Awaitable[T]) -> T:
        try:
            with self._until_closed():
                return await submitting
        except (gb.OwnHeadUnconfirmed, gb.PeerClosed) as error:
            if inspection.is_lasting_refusal(self._peer, error):
                raise RestartRequired(str(error)) from None
            raise
        raise gb.PeerClosed(
            "the server stopped before the peer signed the request; try again after a restart"
        )

    async def _wait_until_final(self, receipts: Sequence[gb.Receipt]) -> None:
        """Wait for finality, a timeout or shutdown.

        Raises only OrderVoided, since the commands remain in effect after any other error.
        """
        try:
            with self._until_closed(), trio.move_on_after(FINAL_S):
                for receipt in receipts:
                    await self._peer.wait_until_final(receipt)
        except gb.OrderVoided:
            raise
        except gb.PeerClosed, gb.NotAMember:
            pass
        except Exception:
            log.exception("waiting for the finality of %s has failed", receipts[0].command_id)

    @contextmanager
    def _until_closed(self) -> Iterator[None]:
        """Open a cancel scope that only ``close`` can cancel.

        The scope is shielded so that a request keeps its receipts when the server's task is
        cancelled.
        """
        with trio.CancelScope(shield=True) as scope:
            if self._is_closed:
                scope.cancel()
            self._scopes.add(scope)
            try:
                yield
            finally:
                self._scopes.remove(scope)

    def _results(self, receipts: Sequence[gb.Receipt]) -> list[Fields]:
        try:
            return [self._result(receipt) for receipt in receipts]
        except Exception as error:
            log.exception("reading the result of a submitted request has failed")
            raise FailedAfterSubmit(
                "the request was submitted, but its result could not be read; the server's log has "
                "the cause. Do not send it again: check GET /api/orders?id=ID",
                receipts,
            ) from error

    def _result(self, receipt: gb.Receipt) -> Fields:
        """Return an order's JSON fields, with the reason if a cancel or replace was refused."""
        fields = order_fields(self._peer, receipt.order_id, self._peer.order(receipt.order_id))
        if receipt.command_id != receipt.order_id:
            outcome = self._peer.outcome(receipt.command_id)
            reason = outcome.reason if isinstance(outcome, gb.Rejected) else None
            fields["refused"] = "unknown" if outcome is None else reason  # a retry after pruning
        return fields


def _echo(options: Options) -> Fields:
    return {} if options.client_id is None else {"client_id": options.client_id.as_sent}
