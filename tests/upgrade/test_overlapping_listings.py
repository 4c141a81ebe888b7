"""Overlapping listings in a network in which some witnesses run 0.4, which renews no approval."""

import pytest
import trio
from support.virtual_time import virtual_time
from upgrade.mixed_network import KEYS, NAMES, RELEASE_0_4, mixed_network

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_4
WITNESSES = NAMES[:4]


@pytest.mark.parametrize("upgraded", [2, 3])
async def test_overlapping_listings_take_effect_at_0_4_if_a_quorum_renews_them(
    old, tmp_path, upgraded
):
    async with mixed_network(old, tmp_path, loss=0.05) as network:
        await network.start(gb, *NAMES[:upgraded])
        await network.start(old, *NAMES[upgraded:5])
        await network.trade("alice", "erin")

        def funding(key, cash):
            return lambda it: it.ListMarket(it.Market("TEA", funds={key: it.Funds(5, cash)}))

        await network.approve(WITNESSES, funding(None, 500))
        await network.until_all(lambda peer: peer.genesis.market("TEA").funds)
        for name in NAMES[:3]:
            await network.approve(WITNESSES, funding(KEYS[name], 900))
        await network.approve(
            WITNESSES, lambda it: it.ListMarket(it.Market("TEA", closes=it.HALTED))
        )
        await trio.sleep(10)
        await network.check_settlement()
        assert len({network[name].checkpoint for name in network.running}) == 1
        tea = network["erin"].genesis.market("TEA")
        if upgraded == 3:
            assert [tea.funds[KEYS[name]] for name in NAMES[:3]] == [(5, 900)] * 3
            assert tea.closes == gb.HALTED
        else:
            pending = [listing for listing in network["alice"].listings if listing.missing == 1]
            assert tea.closes is None and gb.HALTED in [market.closes for market, _, _ in pending]
