"""`gossipbook demo --web`: a small market that runs until it is stopped, with a page at two peers.

The second of these peers is cut off from time to time, together with a third. So its page shows
trades that do not become final, and some that are taken back when the network is whole again. The
page of the first goes on as if nothing had happened.
"""

import errno
import signal
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

import click
import trio

import gossipbook as gb
from gossipbook.cli.common.bot import trade_randomly
from gossipbook.cli.demo.page_file import is_given, open_in_browser
from gossipbook.cli.demo.scenario import join_words

LEAST_PEERS = 5
"""Two with pages, and bots on both sides while the network is broken."""
WITNESSES = 7
ORDERS_A_SECOND = 8.0
TOGETHER_S, APART_S = 25.0, 15.0
LOOK_S = 0.1


def refuse_options_of_a_story(peers: int) -> None:
    """Raises click's UsageError for options that mean nothing for a market without an end."""
    for option, why in (
        ("page", "--page records a story, and --web has none; give one of them"),
        ("processes", "--web runs its peers in this process; leave out --processes"),
        ("orders", "--web goes on until Ctrl-C; leave out --orders"),
        ("as_json", "--json tells how a story ended, and --web has no end; leave it out"),
        ("keep", "--keep is for the stores of --processes; --web keeps nothing"),
    ):
        if is_given(option):
            raise click.UsageError(why)
    if peers < LEAST_PEERS:
        raise click.UsageError(
            f"--web needs {LEAST_PEERS} peers or more, not {peers}: "
            "two have pages, and others trade on both sides of a broken network"
        )


@dataclass(frozen=True)
class LiveMarket:
    """The market. ``tell`` gets each sentence, with the seconds since the start."""

    markets: Sequence[gb.Market]
    names: Sequence[str]
    link: gb.Link
    seed: int
    tell: Callable[[float, str], None]
    opens: bool
    """Whether to show the pages in the browser, if there is one."""
    port: int = 0
    """The port of the first page; the second has the next one. 0 picks free ports."""

    def run(self) -> int:
        """Run it until a signal ends it. Returns the signal. Raises UsageError without the extra
        ``web``, and if a port is taken."""
        try:
            import gossipbook.services.web  # noqa: F401  (asked for before the peers start)
        except ImportError as error:
            raise gb.UsageError(str(error)) from None
        try:
            return trio.run(self._run)
        except ExceptionGroup as group:
            _, others = group.split(BrokenPipeError)
            if others is not None:
                raise
        raise BrokenPipeError(errno.EPIPE, "stdout is closed")  # click ends quietly

    async def _run(self) -> int:
        from gossipbook.services.web import serve

        keys = [gb.Keypair.generate() for _ in self.names]
        ids = [key.peer_id for key in keys]
        genesis = gb.Genesis(
            "gossipbook demo",
            markets=self.markets,
            members=dict(zip(self.names, ids, strict=True)),
            witnesses=[ids[0], *ids[3:]][:WITNESSES],  # a quorum is there while others are cut off
        )
        network = gb.MemoryNetwork(seed=self.seed, link=self.link)
        watched = [signal.SIGINT, signal.SIGTERM]
        hangup = getattr(signal, "SIGHUP", None)  # not on Windows
        if hangup and signal.getsignal(hangup) != signal.SIG_IGN:  # as nohup leaves it
            watched.append(hangup)
        async with AsyncExitStack() as stack:
            signals = stack.enter_context(trio.open_signal_receiver(*watched))
            peers = await stack.enter_async_context(
                gb.open_peers(genesis, len(keys), network=network, keypairs=keys)
            )
            ports = (self.port, self.port + 1) if self.port else (0, 0)
            pages = [
                await stack.enter_async_context(serve(peer, port=port))
                for peer, port in zip(peers, ports, strict=False)
            ]
            async with trio.open_nursery() as nursery:
                rate = ORDERS_A_SECOND / len(peers[2:])
                for number, peer in enumerate(peers[2:]):
                    bot = partial(trade_randomly, rate_per_s=rate, seed=self.seed + number)
                    nursery.start_soon(partial(bot, alone=True), peer)
                nursery.start_soon(self._tell_story, network, peers, pages)
                ended_by = await anext(signals)
                nursery.cancel_scope.cancel()
        return ended_by

    async def _tell_story(
        self, network: gb.MemoryNetwork, peers: Sequence[gb.Peer], pages: Sequence[str]
    ) -> None:
        """Say where the pages are, and cut the second peer off, again and again."""
        started_s = trio.current_time()

        def tell(sentence: str) -> None:
            self.tell(trio.current_time() - started_s, sentence)

        first, second, third = self.names[:3]
        symbols = join_words([market.symbol for market in self.markets])
        tell(f"{join_words(self.names)} trade {symbols}; trade with them as {first} and {second}:")
        for name, page in zip(self.names, pages, strict=False):
            tell(f"{name}'s page: {page}")
        if self.opens:
            for page in pages:
                await trio.to_thread.run_sync(open_in_browser, page, abandon_on_cancel=True)
        tell(f"from time to time {second} is cut off, and {first} is not; Ctrl-C ends it")
        while True:
            await trio.sleep(TOGETHER_S)
            network.partition(peers[1:3])
            tell(
                f"{second} and {third} cut off from the rest for {APART_S:g} s; both sides go on "
                f"trading, but at {second}'s page nothing becomes final"
            )
            await trio.sleep(APART_S)
            doubtful = open_trades(peers[1])
            network.heal()
            tell("the partition heals")
            while doubtful & open_trades(peers[1]):
                await trio.sleep(LOOK_S)
            gone = len(doubtful - trades_at(peers[1]))
            tell(
                f"the {len(doubtful)} trades that {second} saw meanwhile are decided: "
                f"{len(doubtful) - gone} are final, {gone} were taken back"
            )


def trades_at(peer: gb.Peer) -> set[gb.Trade]:
    return {trade for market in peer.genesis.markets for trade in peer.trades(market.symbol)}


def open_trades(peer: gb.Peer) -> set[gb.Trade]:
    """The trades that may still be taken back."""
    return {trade for trade in trades_at(peer) if not trade.final}
