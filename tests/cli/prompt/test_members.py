"""Members come and go by what witnesses type; everybody sees who approved what."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from cli.desks import ALICE, BOB, CAROL, GENESIS, MARKETS, MEMBERS, SHORT_WAY, desk, linked
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

DAVE = keypair(4)
HIS_KEY = "ca93ac1705187071d67b83c7ff0efe8108e8ec4530575d7726879333dbdabe7c"


async def test_the_list_says_who_writes_who_decides_and_who_is_linked() -> None:
    async with linked(ALICE, BOB) as (alice, _):
        answer = await alice.do("members")
        assert [line.text for line in answer.lines] == [
            "3 members may write; 3 of 3 witnesses decide what is final",
            "peer   decides  link       key",
            f"alice  yes      this peer  {ALICE.peer_id.hex()}",
            f"bob    yes      linked     {BOB.peer_id.hex()}",
            f"carol  yes                 {CAROL.peer_id.hex()}",
            "carol is away, and has not been linked since this peer was started",
        ]
        members = [(one["name"], one["linked"]) for one in answer.fields["members"]]
        assert members == [("alice", False), ("bob", True), ("carol", False)]
        assert (answer.fields["everybody_writes"], answer.fields["needed"]) == (False, 3)
        status = await alice.do("status")
        away = "not voting     carol is away, and has not been linked since this peer was started"
        assert away in [line.text for line in status.lines]
        assert [one["problem"] for one in status.fields["not_voting"]] == ["away"]


async def test_a_newcomer_is_admitted_once_enough_witnesses_have_typed_it() -> None:
    network = gb.MemoryNetwork(link=SHORT_WAY)
    async with (
        linked(ALICE, BOB, CAROL, network=network) as (alice, bob, carol),
        desk(DAVE, transport=network.transport("dave"), bootstrap=["alice"]) as dave,
    ):
        admit = f"admit {HIS_KEY}"
        assert await alice.says(admit) == [
            f"approved; 2 more needed, by witnesses who type `{admit} witness`"
        ]
        await trio.sleep(1)
        assert bob.heard("members") == [f"alice approves `{admit} witness`; 2 more needed"]
        assert (await bob.do(admit)).fields["done"] is False
        listed = await alice.do("members")
        told = f"`{admit} witness`: approved by alice, bob; 1 more needed"
        assert listed.lines[-1].text == told
        assert listed.fields["changes"][0]["missing"] == 1
        assert await carol.says("admit ca93ac17") == ["approved, and done"]
        await dave.do("wait equal")
        assert "this peer may write and decides what is final from now on" in dave.heard("members")
        assert (await dave.do("buy 1 50")).fields["order"]["state"] == "open"
        await alice.do("wait entries 4")
        assert (await alice.says("members"))[0].startswith("4 members may write; 3 of 4 witnesses")


async def test_a_member_that_is_removed_loses_its_orders_and_is_told() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        await carol.do("buy 1 50")
        for one in (alice, bob, carol):
            answer = await one.do("remove carol force")
        assert answer.fields == {"command": "remove", "change": "remove carol", "done": True}
        await trio.sleep(1)
        gone = "never writes again, and its open orders are cancelled"
        assert alice.heard("members")[-1] == f"carol {gone}"
        assert carol.heard("members")[-1] == f"this peer {gone}"
        assert carol.heard("order") == ["#1 buy 1.0 at 50.0 in BTC-USD: cancelled"]
        with pytest.raises(gb.NotAMember, match="removed the key"):
            await carol.do("buy 1 50")
        with pytest.raises(gb.UsageError, match="the key ed4928c6 has ended for good"):
            await alice.do("admit carol")


async def test_a_lost_key_is_replaced() -> None:
    genesis = gb.Genesis("majority", MARKETS, members=MEMBERS, quorum="majority")
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):  # Carol lost hers
        for one in (alice, bob):
            answer = await one.do(f"replace-key carol {HIS_KEY}")
        assert answer.fields["done"]
        keys = [member["peer_id"] for member in (await alice.do("members")).fields["members"]]
        assert HIS_KEY in keys and CAROL.peer_id.hex() not in keys and len(keys) == 3


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("admit", "Missing argument 'KEY'"),
        ("admit dave", "'dave' names no key here; write a name that `members` shows, or the 64"),
        ("admit ca93ac17", "'ca93ac17' names no key here"),
        (f"admit {'00' * 32}", "names no key here"),
        ("admit bob", "to admit 8139770e as a witness would change nothing"),
        (f"remove {HIS_KEY}", "would change nothing; `membership` shows who writes"),
        (f"replace-key {HIS_KEY} bob", "would change nothing"),
        ("replace-key bob", "Missing argument 'NEW'"),
        ("replace-key bob bob", "give another key than the old one"),
        ("admit bob always", "unexpected extra argument (always); `help admit` says more"),
        ("remove bob", "too few witnesses are linked"),
    ],
)
async def test_a_useless_or_unsafe_change_is_refused(line: str, words: str) -> None:
    async with desk(ALICE) as alice:
        with pytest.raises(gb.UsageError) as caught:
            await alice.do(line)
        assert words in str(caught.value)
        assert alice.peer.entry_count == 0


async def test_only_witnesses_approve() -> None:
    members = {"alice": ALICE.peer_id, "bob": BOB.peer_id}
    genesis = gb.Genesis("one decides", MARKETS, members=members, witnesses=[ALICE.peer_id])
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        with pytest.raises(gb.UsageError, match="is no witness: its approval counts for nothing"):
            await bob.do(f"admit {HIS_KEY}")
        assert await alice.says(f"admit {HIS_KEY}") == ["approved, and done"]
        assert await alice.says("admit BOB witness force") == ["approved, and done"]
        await trio.sleep(1)
        assert bob.heard("members") == [
            "ca93ac17 may write from now on",
            "this peer decides what is final from now on",
        ]


async def test_an_approval_that_is_not_final_yet_says_so() -> None:
    async with desk(ALICE) as alice:
        assert await alice.says(f"admit {HIS_KEY} force") == [
            "approved; it counts once it is final: see `members`"
        ]


async def test_an_open_network_removes_a_nuisance_by_its_first_digits() -> None:
    network = gb.MemoryNetwork(link=SHORT_WAY)
    genesis = gb.Genesis("open", MARKETS, witnesses=[ALICE.peer_id])
    alice_opens = desk(ALICE, genesis, transport=network.transport("alice"), alone=True)
    async with (
        alice_opens as alice,
        desk(BOB, genesis, transport=network.transport("bob"), bootstrap=["alice"]) as bob,
    ):
        assert (await alice.says("members"))[0] == (
            "everybody may write; 1 of 1 witnesses decide what is final"
        )
        await bob.do("buy 1 50")
        await alice.do("wait entries 1")
        assert await alice.says("remove 8139770e") == ["approved, and done"]
        assert not alice.peer.book("BTC-USD").orders


async def test_without_witnesses_nobody_comes_or_goes() -> None:
    genesis = gb.Genesis("fixed", MARKETS, members=[ALICE.peer_id], witnesses=[])
    async with desk(ALICE, genesis) as alice:
        assert (await alice.says("members"))[0] == (
            "1 member may write; without witnesses nothing is final, and members never change"
        )
        with pytest.raises(gb.NoFinality, match="has no witnesses"):
            await alice.do(f"admit {HIS_KEY}")


# ------------------------------------------------------------------ markets


async def test_three_witnesses_list_sol_and_trade_it(tmp_path: Path) -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        typed = "list SOL-USD tick 0.01 lot 0.1"
        assert await alice.says("list SOL-USD tick 0.01 lot 0.1") == [
            f"approved; 2 more needed, by witnesses who type `{typed}`"
        ]
        assert await bob.says(typed) == [
            f"approved; 1 more needed, by witnesses who type `{typed}`"
        ]
        assert await carol.says(typed) == ["approved, and done: SOL-USD is traded"]
        assert "buy 1 at 25.01 in SOL-USD: resting" in (await alice.says("buy 1 25.01 in sol-usd"))[
            0
        ].replace("1.0", "1")
        assert "SOL-USD" in " ".join(await bob.says("markets"))
        await until(lambda: len(bob.heard("network")) > 0, "bob hears of it")
        assert bob.heard("network")[0].endswith("are now BTC-USD, eth-usd, SOL-USD")
        file = tmp_path / "today.network"
        assert await bob.says(f"network {file}") == [f"wrote {file}"]
        written = gb.Genesis.load(file)
        assert written.markets == (*MARKETS, gb.Market("SOL-USD", "0.01", "0.1"))
        assert (written.network_id, written.names) == (GENESIS.network_id, GENESIS.names)


async def test_finer_units_keep_what_is_not_said() -> None:
    async with linked(ALICE, BOB, CAROL) as desks:
        for one in desks:
            told = await one.do("list BTC-USD tick 0.1")
        assert told.fields["done"]
        (market, _) = desks[0].peer.genesis.markets
        assert market == gb.Market("BTC-USD", "0.1", "0.1")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("list", "Missing argument"),
        ("list BTC-USD", "is listed like this already"),
        ("list BTC-USD tick 0.3", "give a size that divides this"),
        ("list SOL tick nothing", "not a plain decimal number"),
        ("list SOL self-trade never", "is unknown; use one of allow"),
        ("network", "Missing argument"),
    ],
)
async def test_a_wrong_listing_is_refused_at_once(line: str, message: str) -> None:
    async with linked(ALICE, BOB) as (alice, _):
        with pytest.raises(gb.UsageError, match=message):
            await alice.do(line)
