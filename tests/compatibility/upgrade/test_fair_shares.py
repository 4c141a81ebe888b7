"""A flood stays contained if the host and the bot run different releases."""

import pytest
import trio
from compatibility.upgrade.mixed_network import RELEASE_0_14, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_14
FLOOR, GUEST_BYTES_PER_S = 1_000, 4_000
"""The rule is scaled down, so that a flood takes few orders."""


@pytest.mark.parametrize("is_host_old", [True, False])
async def test_slow_guest_trades_in_time_beside_a_flood(old, is_host_old, tmp_path, monkeypatch):
    for module in (
        f"{old.__name__}.signing.fair_share",
        f"{old.__name__}.signing.throttle",
        "gossipbook.signing.fair_share",
        "gossipbook.signing.throttle",
    ):
        monkeypatch.setattr(f"{module}.MIN_BYTES_PER_S", FLOOR)
    host, bot = (old, gb) if is_host_old else (gb, old)
    batch = [bot.LimitOrder("FILL", "buy", price=10**12, quantity=10**12, time_in_force="ioc")] * 20

    def link(_, receiver):
        return old.Link(
            (0.002, 0.002), bandwidth=GUEST_BYTES_PER_S if receiver == "carol" else None
        )

    async def flood():
        while True:
            await network["bob"].submit(batch)
            await trio.sleep(0.04)

    async with mixed_network(old, tmp_path, witnesses=1, checkpoint_every=1 << 20) as network:
        network.transport.set_link(link)
        for guest in "bob", "carol":
            network.transport.set_dialable(guest, False)
        for package, name in (host, "alice"), (bot, "bob"), (gb, "carol"):
            await network.start(package, name)
        await trio.sleep(5)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(flood)
            await trio.sleep(40)
            with trio.fail_after(4):  # unthrottled, the guest would be a minute behind
                await network["carol"].place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
            nursery.cancel_scope.cancel()
