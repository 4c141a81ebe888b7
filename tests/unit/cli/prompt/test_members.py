"""Membership changes and listings at the prompt: approvals, notices and errors."""

from pathlib import Path

import pytest
import trio
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, CAROL, FAST_LINK, GENESIS, MARKETS, MEMBERS, desk, linked

import gossipbook as gb

pytestmark = virtual_time

DAVE = keypair(4)
DAVE_KEY = "ca93ac1705187071d67b83c7ff0efe8108e8ec4530575d7726879333dbdabe7c"


async def test_members_command_lists_members_witnesses_and_links() -> None:
    async with linked(ALICE, BOB) as (alice, _):
        answer = await alice.do("members")
        assert [line.text for line in answer.lines] == [
            "3 members may trade; 3 of 3 witnesses decide what is final",
            "peer   decides  link       key",
            f"alice  yes      this peer  {ALICE.peer_id.hex()}",
            f"bob    yes      linked     {BOB.peer_id.hex()}",
            f"carol  yes                 {CAROL.peer_id.hex()}",
            "carol is away, and has not been linked since this peer was started",
        ]
        members = [(row["name"], row["linked"]) for row in answer.fields["members"]]
        assert members == [("alice", False), ("bob", True), ("carol", False)]
        assert (answer.fields["everybody_writes"], answer.fields["needed"]) == (False, 3)
        status = await alice.do("status")
        away = "not voting     carol is away, and has not been linked since this peer was started"
        assert away in [line.text for line in status.lines]
        assert [witness["problem"] for witness in status.fields["not_voting"]] == ["away"]


async def test_key_is_admitted_after_quorum_of_approvals() -> None:
    network = gb.MemoryNetwork(link=FAST_LINK)
    async with (
        linked(ALICE, BOB, CAROL, network=network) as (alice, bob, carol),
        desk(DAVE, transport=network.transport("dave"), bootstrap=["alice"]) as dave,
    ):
        admit = f"admit {DAVE_KEY} witness"
        assert await alice.output(admit) == [
            f"approved; 2 more needed, by witnesses who type `{admit}`"
        ]
        await trio.sleep(1)
        assert bob.notice_texts("members") == [f"alice approves `{admit} request 1`; 2 more needed"]
        assert (await bob.do(admit)).fields["done"] is False
        listed = await alice.do("members")
        expected = f"`{admit}`: approved by alice, bob; 1 more needed"
        assert listed.lines[-1].text == expected
        assert listed.fields["changes"][0]["missing"] == 1
        assert await carol.output("admit ca93ac17 witness") == ["approved, and done"]
        await dave.do("wait equal")
        assert "this peer may trade and votes on what is final from now on" in dave.notice_texts(
            "members"
        )
        assert (await dave.do("buy 1 50")).fields["order"]["state"] == "open"
        await alice.do("wait entries 4")
        assert (await alice.output("members"))[0].startswith(
            "4 members may trade; 3 of 4 witnesses"
        )


async def test_removed_member_loses_its_orders_and_is_notified() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        await carol.do("buy 1 50")
        for witness in (alice, bob, carol):
            answer = await witness.do("remove carol force")
        assert answer.fields == {"command": "remove", "change": "remove carol", "done": True}
        await trio.sleep(1)
        gone = "never trades again, and its open orders are cancelled"
        assert alice.notice_texts("members")[-1] == f"carol {gone}"
        assert carol.notice_texts("members")[-1] == f"this peer {gone}"
        assert carol.notice_texts("order") == ["#1 buy 1.0 at 50.0 in BTC-USD: cancelled"]
        with pytest.raises(gb.NotAMember, match="removed the key"):
            await carol.do("buy 1 50")
        with pytest.raises(gb.UsageError, match="the key ed4928c6 is permanently retired"):
            await alice.do("admit carol")


async def test_replace_key_swaps_lost_key_for_new_one() -> None:
    genesis = gb.Genesis(
        "majority", MARKETS, members=MEMBERS, witnesses=MEMBERS.values(), quorum="majority"
    )
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):  # Carol lost hers
        for witness in (alice, bob):
            answer = await witness.do(f"replace-key carol {DAVE_KEY}")
        assert answer.fields["done"]
        await trio.sleep(0.05)  # Bob may have the seal first
        keys = [member["peer_id"] for member in (await alice.do("members")).fields["members"]]
        assert DAVE_KEY in keys and CAROL.peer_id.hex() not in keys and len(keys) == 3


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("admit", "Missing argument 'KEY'"),
        ("admit dave", "unknown member 'dave'; write a name (alice, bob, carol), or the 64"),
        ("admit ca93ac17", "unknown member 'ca93ac17'"),
        (f"admit {'00' * 32}", "unknown member"),
        ("admit bob", "to admit 8139770e would change nothing"),
        (f"remove {DAVE_KEY}", "would change nothing; `members` (Peer.membership) lists"),
        (f"replace-key {DAVE_KEY} bob", "would change nothing"),
        ("replace-key bob", "Missing argument 'NEW'"),
        ("replace-key bob bob", "give a different new key"),
        ("admit bob always", "unexpected extra argument (always); see `help admit`"),
        ("remove bob", "too few witnesses are linked"),
    ],
)
async def test_ineffective_or_unsafe_membership_change_is_refused(line: str, words: str) -> None:
    async with desk(ALICE) as alice:
        with pytest.raises(gb.UsageError) as caught:
            await alice.do(line)
        assert words in str(caught.value)
        assert alice.peer.entry_count == 0


@pytest.mark.parametrize("change", [gb.Remove, gb.Demote])
async def test_refusal_to_drop_the_only_witness_gives_the_remedy(change) -> None:
    genesis = gb.Genesis("club", MARKETS, MEMBERS, witnesses=[ALICE.peer_id])
    async with gb.open_peer(genesis, ALICE) as alice:
        with pytest.raises(gb.UsageError, match="keeps its sole witness; first make another"):
            await alice.approve(change(ALICE.peer_id), force=True)


async def test_only_witnesses_may_approve_membership_changes() -> None:
    members = {"alice": ALICE.peer_id, "bob": BOB.peer_id}
    genesis = gb.Genesis("one decides", MARKETS, members=members, witnesses=[ALICE.peer_id])
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        with pytest.raises(gb.UsageError, match="is not a witness, so its approval does not count"):
            await bob.do(f"admit {DAVE_KEY}")
        assert await alice.output(f"admit {DAVE_KEY}") == ["approved, and done"]
        assert await alice.output("admit BOB witness force") == [
            "approved, and done",
            "all 2 witnesses must now be online for trades to become final",
        ]
        await trio.sleep(1)
        assert bob.notice_texts("members") == [
            "ca93ac17 may trade from now on",
            "this peer votes on what is final from now on",
        ]


async def test_admission_that_would_stall_points_to_no_witness() -> None:
    genesis = gb.Genesis(
        "alone", MARKETS, members={"alice": ALICE.peer_id}, witnesses=[ALICE.peer_id]
    )
    async with desk(ALICE, genesis) as alice:
        with pytest.raises(gb.UsageError, match=r"`no-witness` \(witness=False\)") as caught:
            await alice.do(f"admit {DAVE_KEY} witness")
        assert "force" not in str(caught.value)
        assert await alice.output(f"admit {DAVE_KEY}") == ["approved, and done"]
        with pytest.raises(gb.UsageError, match="add `force`") as caught:
            await alice.do(f"admit {DAVE_KEY} witness")  # a promotion
        assert "no-witness" not in str(caught.value)
        assert alice.peer.membership.witnesses == (ALICE.peer_id,)


async def test_refusal_of_a_forced_admission_says_how_to_agree_to_it() -> None:
    genesis = gb.Genesis(
        "majority", MARKETS, members=MEMBERS, witnesses=MEMBERS.values(), quorum="majority"
    )
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        hint = (await alice.do(f"admit {DAVE_KEY} witness force")).fields["change"]
        await trio.sleep(1)
        with pytest.raises(gb.UsageError, match="to agree to the pending one, add `force`"):
            await bob.do(hint)
        assert (await bob.do(f"{hint} force")).fields["done"]


async def test_hints_work_at_witnesses_with_other_local_names() -> None:
    genesis = GENESIS.changed(witnesses=[ALICE.peer_id, BOB.peer_id])
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        alice.peer.names = {**alice.peer.names, DAVE.peer_id: "dave"}
        bob.peer.names = {**bob.peer.names, CAROL.peer_id: "caroline"}
        for line in ("admit dave no-witness", "remove carol"):
            (answer,) = await alice.output(line)
            assert await bob.output(answer.split("`")[1]) == ["approved, and done"]
            await trio.sleep(1)


async def test_notification_avoids_a_name_that_means_another_key_here() -> None:
    genesis = GENESIS.changed(witnesses=[ALICE.peer_id, BOB.peer_id])
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        bob.peer.names = {**bob.peer.names, CAROL.peer_id: "caroline", DAVE.peer_id: "carol"}
        await alice.do("remove carol")
        await trio.sleep(1)
        assert bob.notice_texts("members") == [
            f"alice approves `remove {CAROL.peer_id.hex()} request 1`; 1 more needed"
        ]


async def test_approval_without_finality_is_reported_as_pending() -> None:
    async with desk(ALICE) as alice:
        assert await alice.output(f"admit {DAVE_KEY} force") == [
            "approved; the approval counts once it is final: see `members`"
        ]


async def test_key_can_be_removed_from_an_open_network_by_its_prefix() -> None:
    network = gb.MemoryNetwork(link=FAST_LINK)
    genesis = gb.Genesis("open", MARKETS, witnesses=[ALICE.peer_id])
    alice_opens = desk(ALICE, genesis, transport=network.transport("alice"), alone=True)
    async with (
        alice_opens as alice,
        desk(BOB, genesis, transport=network.transport("bob"), bootstrap=["alice"]) as bob,
    ):
        assert (await alice.output("members"))[0] == (
            "everybody may trade; 1 of 1 witnesses decide what is final"
        )
        await bob.do("buy 1 50")
        await alice.do("wait entries 1")
        assert await alice.output("remove 8139770e") == ["approved, and done"]
        assert not alice.peer.book("BTC-USD").orders


async def test_membership_cannot_change_without_witnesses() -> None:
    genesis = gb.Genesis("fixed", MARKETS, members=[ALICE.peer_id], witnesses=[])
    async with desk(ALICE, genesis) as alice:
        assert (await alice.output("members"))[0] == (
            "1 member may trade; without witnesses nothing is final, and members never change"
        )
        with pytest.raises(gb.NoFinality, match="has no witnesses"):
            await alice.do(f"admit {DAVE_KEY}")


# ------------------------------------------------------------------ markets


async def test_market_listed_by_three_witnesses_can_be_traded(tmp_path: Path) -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        typed = "list SOL-USD tick 0.01 lot 0.1"
        assert await alice.output("list SOL-USD tick 0.01 lot 0.1") == [
            f"approved; 2 more needed, by witnesses who type `{typed}`"
        ]
        assert await bob.output(typed) == [
            f"approved; 1 more needed, by witnesses who type `{typed}`"
        ]
        assert await carol.output(typed) == ["approved, and done: SOL-USD is traded"]
        assert "buy 1 at 25.01 in SOL-USD: resting" in (
            await alice.output("buy 1 25.01 in sol-usd")
        )[0].replace("1.0", "1")
        assert "SOL-USD" in " ".join(await bob.output("markets"))
        await until(lambda: len(bob.notice_texts("network")) > 0, "bob is notified")
        assert bob.notice_texts("network")[0].endswith("have changed: listed SOL-USD")
        file = tmp_path / "today.network"
        assert await bob.output(f"network {file}") == [f"wrote {file}"]
        written = gb.Genesis.load(file)
        assert written.markets == (*MARKETS, gb.Market("SOL-USD", "0.01", "0.1"))
        assert (written.network_id, written.names) == (GENESIS.network_id, GENESIS.names)


async def test_reducing_the_tick_size_keeps_the_other_market_settings() -> None:
    async with linked(ALICE, BOB, CAROL) as desks:
        for witness in desks:
            answer = await witness.do("list BTC-USD tick 0.1")
        assert answer.fields["done"]
        (market, _) = witness.peer.genesis.markets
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
async def test_invalid_listing_is_refused_immediately(line: str, message: str) -> None:
    async with linked(ALICE, BOB) as (alice, _):
        with pytest.raises(gb.UsageError, match=message):
            await alice.do(line)


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "subject"),
    [
        ("halt BTC-USD", "btc-usd"),
        ("list JAM tick 1", "JAM"),
        ("list eth-usd tick 0.5", "eth-usd"),
        ("demote carol", "carol"),
        (f"admit {DAVE_KEY} no-witness", DAVE_KEY),
    ],
)
async def test_command_in_a_notice_answers_only_its_request(
    command: str, subject: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        await trio.sleep(2)
        await alice.do(command)
        await trio.sleep(1)
        (answer,) = [notice.fields["answer"] for notice in bob.notices if notice.kind == "members"]
        with monkeypatch.context() as patch, pytest.raises(gb.UsageError, match="has no link"):
            patch.setattr("gossipbook.peer.inspection.is_cut_off", lambda _: True)
            await bob.do(answer)
        assert "1 more needed" in (await bob.output(answer))[0]
        for witness in (alice, bob):
            await witness.do(f"withdraw {subject}")
        await trio.sleep(1)
        with pytest.raises(gb.UsageError, match="has ended"):
            await carol.do(answer)
        assert (await carol.do("members")).fields["changes"] == []


@pytest.mark.long
async def test_founder_sets_a_cap_and_hands_over() -> None:
    genesis = gb.Genesis("club", [gb.Market("TEA")], MEMBERS, witnesses=[ALICE.peer_id])
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        assert "  max-open-orders: no limit -> 1" in await alice.output(
            "list TEA max-open-orders 1"
        )
        assert (await alice.do("terms TEA")).fields["max_open_orders"] == 1
        await alice.do("admit bob witness")
        await trio.sleep(1)
        for witness in (alice, bob):
            await witness.do("demote alice")
        assert (await bob.do("list TEA clear max-open-orders")).fields["done"]
        assert "may still trade" in alice.notice_texts("members")[-1]
        assert (
            await alice.peer.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        ).state == "open"


async def test_refusal_of_a_coarser_tick_blames_no_pending_listing() -> None:
    genesis = gb.Genesis("club", [gb.Market("TEA", "0.1")], MEMBERS, witnesses=[ALICE.peer_id])
    async with gb.open_peer(genesis, ALICE) as alice:
        with pytest.raises(gb.UsageError, match=r"^invalid tick_size"):
            await alice.approve(gb.ListMarket(gb.Market("TEA", "0.3")))
