"""A transport that has several addresses to choose from, and listens at the first free one.

It chooses by listening. A port that was only found to be free could be taken a moment later, by
another peer or by any outgoing connection of the machine.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair
from gossipbook.transport.address import HostPort
from gossipbook.transport.tls import TlsEndpoint, TlsTransport


class FallbackTransport(TlsTransport):
    """Tries the ``preferred`` addresses in turn. If none is available, it acts as a
    ``TlsTransport`` with its other arguments, whose error it raises.
    """

    def __init__(
        self,
        listen: str | None = None,
        *,
        advertise: str | None = None,
        preferred: Sequence[HostPort] = (),
    ) -> None:
        super().__init__(listen, advertise=advertise)
        self._fallback = self.listen
        self._preferred = preferred

    @asynccontextmanager
    async def open(self, genesis: Genesis, keypair: Keypair) -> AsyncIterator[TlsEndpoint]:
        async with AsyncExitStack() as stack:
            for address in self._preferred:
                self.listen = address
                with suppress(UsageError):
                    endpoint = await stack.enter_async_context(super().open(genesis, keypair))
                    break
            else:
                self.listen = self._fallback
                endpoint = await stack.enter_async_context(super().open(genesis, keypair))
            yield endpoint
