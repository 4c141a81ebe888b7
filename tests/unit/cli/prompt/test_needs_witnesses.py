"""The prompt in a network without witnesses: every command works, or names one that does."""

import pytest
import trio
from support.virtual_time import real_time, virtual_time
from unit.cli.desks import ALICE, BOB, MEMBERS, desk, linked

import gossipbook as gb

OPEN = gb.Genesis("exchange", [gb.Market("TEA")])
CLOSED = gb.Genesis("club", OPEN.markets, members=MEMBERS, witnesses=[])
KEY = BOB.peer_id.hex()
APPROVALS = [
    *(f"admit {KEY}", f"remove {KEY}", f"replace-key {KEY} {KEY}", f"demote {KEY}"),
    *("withdraw TEA", "list MUG", "halt TEA", "reopen TEA"),
]
REFUSED = [
    "ledger",
    "final-fills",
    "bill",
    "invite",
    "revoke",
    *[line.split()[0] for line in APPROVALS],
    "rejoin",
]

either_network = pytest.mark.parametrize("genesis", [OPEN, CLOSED], ids=["open", "closed"])


@virtual_time
async def test_fills_lists_the_newest_own_ones_as_tentative() -> None:
    async with linked(ALICE, BOB, genesis=CLOSED) as (alice, bob):
        assert await alice.output("fills") == ["TEA: no tentative fills"]
        script = (alice, "sell 3 50"), (bob, "buy 1 50"), (bob, "buy 2 50")
        for trader, line in (*script, (bob, "sell 9 60"), (bob, "buy 9 60")):
            await trader.do(line)
            await trio.sleep(1)
        fields = (await alice.do("fills")).fields
        assert set(fields) == {"command", "tentative_fills"}
        assert [fill["quantity"] for fill in fields["tentative_fills"]] == ["1", "2"]
        heading, _, row, hint = await alice.output("fills 1")
        assert heading == "TEA: 1 tentative fill" and "`fills COUNT` lists more" in hint
        assert row.split()[2:] == ["#1", "sell", "50", "2", "maker", "bob"]
        assert "lists more" not in (await alice.output("fills 2"))[-1]
        assert (await bob.output("fills 1"))[0] == "TEA: 2 tentative fills"  # a self-trade
        assert (await alice.output("trades"))[0] == "TEA: 3 trades (tentative)"


@either_network
@virtual_time
async def test_refusals_name_what_works(genesis: gb.Genesis) -> None:
    filters = "from 0", f"member {KEY}", "after 2026-01-01", "before 2026-01-01"
    remedies = {
        "ledger": "`trades` lists the tentative ones",
        **{f"fills {words}": "`gossipbook trades STORE --tentative`" for words in filters},
        **dict.fromkeys(APPROVALS, "`gossipbook continue`"),
    }
    async with desk(ALICE, genesis) as alice:
        for line, remedy in remedies.items():
            with pytest.raises(gb.NoFinality, match=remedy):
                await alice.do(line)


@pytest.mark.parametrize("line", ["invite", "revoke all"])
@pytest.mark.parametrize(
    ("genesis", "remedy"),
    [
        (CLOSED, "`gossipbook continue`"),
        (OPEN, "`gossipbook peer NAME --market TEA --join HOST:PORT`.* runs with --listen"),
        (
            gb.Genesis("exchange", [gb.Market("TEA", self_trade="cancel-both")]),
            "`gossipbook peer NAME --network FILE .*`network FILE` writes",
        ),
    ],
)
@virtual_time
async def test_invite_says_how_others_join(line: str, genesis: gb.Genesis, remedy: str) -> None:
    async with desk(ALICE, genesis) as alice:
        with pytest.raises(gb.UsageError, match=remedy):
            await alice.do(line)


@real_time
async def test_invite_gives_the_address_of_a_listening_peer() -> None:
    async with desk(ALICE, OPEN, transport=gb.TlsTransport("127.0.0.1:0")) as alice:
        with pytest.raises(gb.UsageError, match=f"--join {alice.peer.address}`; only this machine"):
            await alice.do("invite")


@either_network
@virtual_time
async def test_help_lists_the_refused_commands_last(genesis: gb.Genesis) -> None:
    async with desk(ALICE, genesis) as alice:
        working, refused = "\n".join(await alice.output("help")).split("Only in a network with")
        assert refused.split(":")[1].replace(",", "").split() == REFUSED
        assert not [name for name in REFUSED if f"\n  {name} " in working]
        assert "final" not in working and "witness" not in working
        assert set(REFUSED) < set((await alice.do("help")).fields["commands"])
        assert "`gossipbook continue`" in (await alice.output("help halt"))[-1]
        assert "from NUMBER" not in "".join(await alice.output("help fills"))


@virtual_time
async def test_help_of_a_network_with_witnesses_is_unaffected() -> None:
    async with desk(ALICE, OPEN) as alice:
        await alice.do("help")
    async with desk(ALICE) as alice:
        text = "\n".join([*await alice.output("help"), *await alice.output("help fills")])
        assert "\n  halt " in text and "from NUMBER" in text and "tentative" not in text


@virtual_time
async def test_status_members_and_name_mention_nothing_that_never_comes() -> None:
    async with desk(ALICE, CLOSED) as alice:
        assert not [line for line in await alice.output("status") if "checkpoint" in line]
        assert (await alice.output("members"))[1].split() == ["peer", "link", "key"]
        named = await alice.output("name bob robert")
        assert named[-1] == "at this peer only: each peer keeps its own names"


@virtual_time
async def test_name_cannot_answer_a_request() -> None:
    async with desk(ALICE, CLOSED) as alice:
        with pytest.raises(gb.UsageError, match="omit `request 1`"):
            await alice.do("name bob robert request 1")
        assert "robert" not in "".join(await alice.output("members"))
