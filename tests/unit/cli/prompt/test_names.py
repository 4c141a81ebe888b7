"""Member names at the prompt: local ones in ``STORE.names``, and those that witnesses share."""

from pathlib import Path

import pytest
import trio
from support.trio_peers import keypair
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, CAROL, GENESIS, MARKETS, MEMBERS, desk, linked

import gossipbook as gb
from gossipbook.cli.prompt.names import load_names
from gossipbook.cli.prompt.session import Session

pytestmark = virtual_time
DAVE, ERIN = keypair(4).peer_id, keypair(5).peer_id
ALONE = gb.Genesis("alone", MARKETS, members=MEMBERS, witnesses=[ALICE.peer_id])


async def test_assigned_name_is_displayed_and_survives_restart(tmp_path: Path) -> None:
    store = str(tmp_path / "me.db")
    async with gb.open_peer(ALONE, ALICE) as peer:
        session = Session(peer, store)
        await session.answer(f"admit {DAVE.hex()}")
        await session.answer(f"name {DAVE.hex()[:8]} dave")
        await session.answer(f"name {ERIN.hex()} erin")
        assert session.names.peer(DAVE) == "dave"
        members = (await session.answer("members")).fields["members"]
        assert {member["name"] for member in members} == {*GENESIS.names.values(), "dave"}
        assert [item.value for item in session.complete("remove d")[1]] == ["dave"]
        await session.answer("name dave dave.smith")
        assert peer.names[DAVE] == "dave.smith"
    async with gb.open_peer(GENESIS, ALICE) as peer:
        load_names(peer, store)
        assert peer.names == {**GENESIS.names, DAVE: "dave.smith", ERIN: "erin"}
        assert DAVE not in GENESIS.names


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (f"name {DAVE.hex()} BOB", f"BOB is the name of {BOB.peer_id.hex()}; choose another"),
        (f"name {DAVE.hex()} a/b", "'a/b' is not allowed; use 1 to 32 letters and digits"),
        ("name dave dave", "unknown member 'dave'"),
        (f"name {DAVE.hex()}", "Missing argument 'NAME'"),
    ],
)
async def test_invalid_or_taken_name_is_refused(tmp_path: Path, line: str, message: str) -> None:
    async with gb.open_peer(GENESIS, ALICE) as peer:
        with pytest.raises(gb.UsageError) as caught:
            await Session(peer, str(tmp_path / "me.db")).answer(line)
        assert message in str(caught.value) and peer.names == GENESIS.names
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[members", "a heading that is not closed"),
        ("dave = 1", "write [members]"),
        ("[members]\ndave = 'ca93'", "is not a peer id"),
        (f"[members]\nbob = '{DAVE.hex()}'", "bob is the name of"),
    ],
)
async def test_malformed_names_file_is_ignored_and_not_overwritten(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, text: str, message: str
) -> None:
    file = tmp_path / "me.db.names"
    file.write_text(text)
    async with gb.open_peer(GENESIS, ALICE) as peer:
        load_names(peer, str(tmp_path / "me.db"))
        assert message in caplog.text and peer.names == GENESIS.names
        if "bob" not in text:
            with pytest.raises(gb.UsageError, match="fix the file, or remove it"):
                await Session(peer, str(tmp_path / "me.db")).answer(f"name {ERIN.hex()} erin")
    assert file.read_text() == text


# ------------------------------------------------------------------ shared names

FOUNDERS = {**MEMBERS, "dave": DAVE}
FOUR = gb.Genesis("four", MARKETS, members=FOUNDERS, witnesses=FOUNDERS.values())
WITNESSES = ALICE, BOB, CAROL, keypair(4)


@pytest.mark.long
async def test_admit_as_names_a_member_for_everybody() -> None:
    admit = f"admit {ERIN.hex()} as erin no-witness"
    async with linked(*WITNESSES, genesis=FOUR) as (alice, bob, carol, dave):
        assert await alice.output(admit) == [
            f"approved; 2 more needed, by witnesses who type `{admit}`"
        ]
        await trio.sleep(1)
        changes = (await dave.do("members")).fields["changes"]
        assert [change["command"] for change in changes] == [admit]
        await bob.do(admit)
        assert await carol.output(admit) == ["approved, and done"]
        await trio.sleep(1)
        assert (
            dave.notice_texts("members")[0] == f"alice approves `{admit} request 1`; 2 more needed"
        )
        assert dave.notice_texts("members")[-1] == "erin may trade from now on"
        assert (await dave.do("members")).fields["changes"] == []


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (f"admit {ERIN.hex()} as Bob", "bob is the name of"),
        (f"admit {ERIN.hex()} as a/b", "'a/b' is not allowed"),
        ("admit bob as bob", "would change nothing"),
    ],
)
async def test_refused_admission_signs_neither_half(line: str, message: str) -> None:
    async with desk(ALICE, ALONE) as alice:
        with pytest.raises(gb.UsageError, match=message):
            await alice.do(line)
        assert alice.peer.entry_count == 0


@pytest.mark.long
async def test_admission_whose_name_lacks_approvals_says_so() -> None:
    async with linked(*WITNESSES, genesis=FOUR) as (alice, bob, carol, _):
        for witness in (alice, bob):
            await witness.do(f"admit {ERIN.hex()} no-witness")
        assert await carol.output(f"admit {ERIN.hex()} as erin no-witness") == [
            "approved, and done",
            f"the name needs more witnesses, who type `name {ERIN.hex()} erin`",
        ]


@pytest.mark.long
async def test_name_given_by_a_witness_awaits_another_and_then_holds_everywhere() -> None:
    command = f"name {ERIN.hex()} erin"
    async with linked(*WITNESSES, genesis=FOUR) as (alice, bob, carol, _):
        assert await alice.output(command) == [
            f"{ERIN.hex()} is erin",
            f"approved; 1 more needed, by witnesses who type `{command}`",
        ]
        await trio.sleep(1)
        assert bob.notice_texts("members") == [
            f"alice approves `{command} request 1`; 1 more needed"
        ]
        listed = f"`{command}`: approved by alice; 1 more needed"
        assert (await bob.output("members"))[-1] == listed
        assert (await bob.do(command)).fields["done"]
        await trio.sleep(1)
        assert carol.session.names.peer(ERIN) == "erin"
        for witness in (bob, carol):
            await witness.do("name erin Erin")
        differs = "erin is Erin at other peers; `name erin Erin` adopts that"
        assert (await alice.output("members"))[-1] == differs


async def test_name_that_cannot_be_shared_says_why() -> None:
    async with linked(ALICE, BOB, genesis=ALONE) as (alice, bob):
        assert (await bob.output(f"name {ERIN.hex()} erin"))[1] == (
            "at this peer only: only witnesses name a member for everybody"
        )
        assert "only: the network file calls" in (await alice.output("name bob robert"))[1]
        assert alice.session.names.peer(BOB.peer_id) == "robert" and alice.peer.entry_count == 0


async def test_hint_for_other_witnesses_has_no_local_name() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, _, _):
        alice.peer.names[ERIN] = "erin"
        assert (await alice.do("admit erin")).fields["change"] == f"admit {ERIN.hex()} no-witness"


async def test_successor_of_a_removed_key_keeps_the_name_but_gets_no_funds() -> None:
    async with desk(ALICE, ALONE) as alice:
        await alice.do("remove bob")
        await alice.do(f"admit {ERIN.hex()}")
        done, warning = await alice.output(f"replace-key bob {ERIN.hex()}")
        assert done == "approved, and done" and "no funds pass" in warning
        members = {row["name"]: row for row in (await alice.do("members")).fields["members"]}
        assert members["bob"]["peer_id"] == ERIN.hex()
        assert members["bob"]["earlier_keys"] == [BOB.peer_id.hex()]
        answer = await alice.do("position member bob")
        assert answer.fields["other_keys"] == [BOB.peer_id.hex()]
        with pytest.raises(gb.UsageError, match="bob has this key already"):
            await alice.do(f"replace-key bob {ERIN.hex()}")


async def test_name_of_a_removed_member_can_be_reused_locally() -> None:
    async with desk(ALICE, ALONE) as alice:
        await alice.do("remove bob")
        await alice.do(f"name {ERIN.hex()} bob")
        assert alice.peer.all_names[ERIN] == "bob"
        assert alice.peer.all_names[BOB.peer_id] == f"bob.{BOB.peer_id.hex()[:8]}"


async def test_exact_name_wins_over_one_in_another_case() -> None:
    members = {"alice": ALICE.peer_id, "Bob": BOB.peer_id, "bob": DAVE}
    async with desk(
        ALICE, gb.Genesis("cases", MARKETS, members, witnesses=members.values())
    ) as alice:
        assert (await alice.do("name Bob robert")).fields["peer_id"] == BOB.peer_id.hex()


async def test_name_of_another_script_is_shared_and_found_in_any_spelling(tmp_path: Path) -> None:
    async with gb.open_peer(ALONE, ALICE) as peer:
        session = Session(peer, str(tmp_path / "me.db"))
        await session.answer(f"admit {DAVE.hex()} as Jose\u0301 no-witness")
        assert peer.all_names[DAVE] == "José"
        assert [item.value for item in session.complete("remove jos")[1]] == ["José"]
        with pytest.raises(gb.UsageError, match="JOSÉ is the name of"):
            await session.answer(f"name {ERIN.hex()} JOSE\u0301")
        with pytest.raises(gb.UsageError, match="José is the name of"):
            await peer.approve(gb.Name(ERIN, "\uff2aosé"))
        await session.answer("name JOSE\u0301 Zoe\u0308")
        assert peer.names[DAVE] == peer.replica.roster.directory.names({})[DAVE] == "Zoë"
