"""The status summarizes a market again only when it is revised, opens or closes."""

from datetime import UTC, datetime, timedelta

from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.services.web.market_summaries import MarketSummaries
from gossipbook.services.web.subjects import describe

OPENS = datetime(2030, 1, 1, tzinfo=UTC)
CLOSES = OPENS + timedelta(hours=1)
INSTANT = timedelta(milliseconds=1)
MARKETS = gb.Market("OLD", closes=gb.HALTED), gb.Market("NEW", opens=OPENS, closes=CLOSES)


def test_state_follows_the_clock_in_both_directions():
    summaries = MarketSummaries()
    halted, _ = summaries.at(MARKETS, OPENS)
    for now, state, next_change in [
        (OPENS - INSTANT, "pre-open", OPENS),
        (OPENS, "open", CLOSES),
        (CLOSES - INSTANT, "open", CLOSES),
        (CLOSES, "closed", None),
        (CLOSES - INSTANT, "open", CLOSES),
    ]:
        old, new = summaries.at(MARKETS, now)
        assert (new["state"], summaries.next_change) == (state, next_change)
        assert old is halted


def test_summary_of_slots_changes_at_each_close_until_the_family_is_over():
    noon, day = OPENS + timedelta(hours=12), timedelta(days=1)
    family = gb.Market("CPU/*", every=day, offset=noon - OPENS, closes=OPENS + 2 * day)
    summaries, markets = MarketSummaries(), [family]
    for now, next_slot, next_change in [
        (noon - INSTANT, "CPU/2030-01-01T12:00", noon),
        (noon, "CPU/2030-01-02T12:00", noon + day),
        (noon + day, "CPU/2030-01-03T12:00", family.closes),
        (family.closes, None, None),
    ]:
        (summary,) = summaries.at(markets, now)
        assert (summary["next_slot"], summaries.next_change) == (next_slot, next_change)


@virtual_time
async def test_status_summarizes_only_the_revised_market_again():
    key = gb.Keypair.generate()
    async with gb.open_peer(
        gb.Genesis("class", MARKETS, members=[key.peer_id], witnesses=[key.peer_id]), key
    ) as peer:
        before = describe(peer)["markets"]
        assert describe(peer)["markets"] is before
        await peer.approve(gb.ListMarket(gb.Market("NEW", closes=gb.HALTED)), wait=True)
        old, new = describe(peer)["markets"]
    assert old is before[0]
    assert (before[1]["state"], new["state"]) == ("pre-open", "halted")
