"""The inviter's replies and the commands `invite` and `revoke`, on real peers in virtual time."""

from contextlib import asynccontextmanager

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from support.guests import final_reply, invite
from support.repetition import repeated
from support.trio_peers import keypair, until
from trio.testing import MockClock
from unit.cli.desks import ALICE, BOB, CAROL, MEMBERS, linked

import gossipbook as gb
from gossipbook.peer.final.invitation import Invitation
from gossipbook.peer.final.inviter import MAX_PENDING_GUESTS
from gossipbook.transport.join_frames import Refusal, Request, Waiting, Welcome

TEA = gb.Market("TEA", funds=gb.Funds(quantity=10, cash=500))
ALONE = gb.Genesis("club", [TEA], MEMBERS, witnesses=[ALICE.peer_id])
TOGETHER = gb.Genesis("club", [TEA], MEMBERS, witnesses=MEMBERS.values())


class Door:
    """A witness's prompt, and her guests' requests without the TLS exchange."""

    def __init__(self, desks):
        self.desk, *self.others = desks
        self.peer = self.desk.peer
        if self.peer.genesis.witnesses:
            self.peer._inviter._address = "127.0.0.1:7000"

    async def invite(self, words=""):
        return Invitation.parse((await self.desk.do(f"invite {words}")).fields["invitation"]).secret

    async def ask(self, guest, secret, name=None, *, source="here", network_id=b""):
        key = keypair(guest).peer_id
        request = Request(key, secret, name or f"guest{guest}", network_id, bytes(64))
        return await self.peer._inviter.answer(request, source)

    async def ask_at_once(self, requests):
        replies = []

        async def ask(request):
            replies.append(await self.ask(*request))

        async with trio.open_nursery() as nursery:
            for request in requests:
                nursery.start_soon(ask, request)
        return replies


@asynccontextmanager
async def door(genesis=ALONE, keys=(ALICE,)):
    async with linked(*keys, genesis=genesis) as desks:
        yield Door(desks)


def is_refused(reply, reason):
    return isinstance(reply, Refusal) and reason in reply.reason


@pytest.mark.trio
async def test_guest_becomes_a_named_plain_member_with_the_default_funds(autojump_clock, tmp_path):
    async with door(keys=(ALICE, BOB)) as ann:
        welcome = await ann.ask(10, await ann.invite(), "Jose\u0301")
        key, bob = keypair(10).peer_id, ann.others[0]
        await until(lambda: key in bob.peer.membership.members, "bob sees the admission")
        assert bob.peer.all_names[key] == "José"
        assert bob.peer.membership.witnesses == (ALICE.peer_id,)
        assert (await bob.output("funds josé"))[1].split() == ["TEA", "José", "10", "500"]
    (tmp_path / "got").write_text(welcome.network_file, "utf-8")
    assert gb.Genesis.load(tmp_path / "got") == ALONE


@pytest.mark.long
@pytest.mark.trio
async def test_simultaneous_guests_get_no_more_uses_than_there_are(autojump_clock):
    async with door() as ann:
        secret = await ann.invite("25")
        replies = await ann.ask_at_once((guest, secret) for guest in range(10, 36))
        (refusal,) = [reply for reply in replies if not isinstance(reply, Welcome)]
        assert is_refused(refusal, "used up: it was for 25 guests")
        assert len(ann.peer.membership.members) == len(ann.peer.all_names) == 3 + 25


@pytest.mark.trio
async def test_simultaneous_guests_cannot_take_one_name(autojump_clock):
    async with door() as ann:
        secret = await ann.invite("2")
        replies = await ann.ask_at_once([(10, secret, "Fay"), (11, secret, "fay")])
        assert sorted(is_refused(reply, "is taken") for reply in replies) == [False, True]
        assert isinstance(await ann.ask(12, secret), Welcome), "a refusal costs no use"


@pytest.mark.trio
@pytest.mark.parametrize(
    ("name", "reason"),
    [("BOB", "is taken"), ("a b", "not allowed"), (BOB.peer_id.hex()[:8], "taken for a key")],
)
async def test_unfit_name_is_refused_and_nothing_is_signed(autojump_clock, name, reason):
    async with door() as ann:
        assert is_refused(await ann.ask(10, await ann.invite(), name), reason)
        assert ann.peer.entry_count == 0


@pytest.mark.trio
async def test_guessing_blocks_even_the_right_secret_but_only_from_that_host(autojump_clock):
    async with door() as ann:
        secret = await ann.invite("5")
        assert isinstance(await ann.ask(10, secret), Welcome)
        guesses = [await ann.ask(11, bytes([number]) * 8) for number in range(11)]
        assert [is_refused(reply, "unknown") for reply in guesses] == [True] * 10 + [False]
        assert is_refused(await ann.ask(11, secret), "too many wrong invitations")
        assert isinstance(await ann.ask(12, secret, source="elsewhere"), Welcome)
        assert isinstance(await ann.ask(10, secret), Welcome), "a member is not guessing"
        await trio.sleep(60)
        assert isinstance(await ann.ask(11, secret), Welcome)


@pytest.mark.trio
async def test_lost_key_invitation_passes_name_and_funds_once(autojump_clock):
    async with door() as ann:
        await ann.desk.do("list TEA member bob cash 900")
        secret, spare = await ann.invite("bob lost-key"), await ann.invite("bob lost-key")
        assert is_refused(await ann.ask(2, secret, "bob"), "the very key")
        assert is_refused(await ann.ask(10, secret, "eve"), "write --as bob")
        assert isinstance(await ann.ask(10, secret, "bob"), Welcome)
        assert ann.peer.keys_of(BOB.peer_id) == (keypair(10).peer_id, BOB.peer_id)
        assert (await ann.desk.output("funds bob"))[1].split() == ["TEA", "bob", "10", "900"]
        assert is_refused(await ann.ask(11, secret, "bob"), "used up")
        assert is_refused(await ann.ask(11, spare, "bob"), "cannot be replaced")
        assert is_refused(
            await ann.ask(2, await ann.invite(), "again"), "a newer one has replaced it"
        )


@pytest.mark.trio
async def test_python_invites_a_named_guest_and_a_lost_key(autojump_clock):
    async with door() as ann:
        secret = Invitation.parse(ann.peer.invite(name="Jose\u0301")).secret
        assert is_refused(await ann.ask(10, secret, "eve"), "José")
        assert isinstance(await ann.ask(10, secret, "José"), Welcome)
        taken = await ann.ask(11, await ann.invite(), "José")
        assert is_refused(taken, "Peer.invite(name='José', lost_key=True)")
        secret = Invitation.parse(ann.peer.invite(name="josé", lost_key=True)).secret
        assert isinstance(await ann.ask(11, secret, "José"), Welcome)
        assert ann.peer.keys_of(keypair(10).peer_id)[0] == keypair(11).peer_id


@pytest.mark.trio
@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"lost_key": True}, "needs the member"),
        ({"lost_key": "bob"}, "give True or False"),
        ({"name": "fay", "uses": 2}, "is for one guest"),
        ({"name": "bob", "lost_key": True, "uses": 2}, "is for one guest"),
        ({"name": BOB.peer_id, "lost_key": True}, "give key.hex"),
        ({"name": "fay", "lost_key": True}, "unknown member"),
        ({"name": "bob"}, "name='bob', lost_key=True"),
        ({"name": "NAME"}, "placeholder"),
        ({"name": ""}, "member name"),
    ],
)
async def test_conflicting_arguments_issue_no_invitation(autojump_clock, arguments, error):
    async with door() as ann:
        with pytest.raises(gb.UsageError, match=error):
            ann.peer.invite(**arguments)
        assert await ann.desk.output("revoke") == ["no invitation is open"]


@pytest.mark.trio
async def test_prompt_shows_a_member_with_a_new_key_as_one_person(autojump_clock):
    async with door() as ann:
        await ann.desk.do("list TEA member bob cash 900")
        await ann.ask(4, await ann.invite("bob lost-key"), "bob")
        await trio.testing.wait_all_tasks_blocked()
        assert ann.desk.notice_texts("members") == [
            "bob no longer uses the key 8139770e, whose open orders are cancelled",
            "bob has the new key ca93ac17, and may trade from now on",
        ]
        assert "cash 900" in "".join(await ann.desk.output("terms TEA"))
        await ann.desk.do("list TEA member bob cash 700")
        (row,) = [line for line in await ann.desk.output("terms TEA") if "bob" in line]
        assert row.endswith("cash 700")


@pytest.mark.trio
async def test_removal_warns_of_open_invitations(autojump_clock):
    async with door() as ann:
        assert await ann.desk.output("remove carol") == ["approved, and done"]
        secret = await ann.invite("5")
        _, warning, listed = await ann.desk.output("remove bob")
        assert "`revoke all`" in warning and "invitation 1 is for 5 guests" in listed
        assert is_refused(await ann.ask(2, secret), "the witnesses have removed it")
        await ann.ask(10, secret, "fay")
        _, ended = await ann.desk.output("remove fay")
        assert ended == "invitation 1 has ended; `invite` makes a new one"


ENDED = "since a member who used it was removed"


@pytest.mark.trio
async def test_removal_ends_only_the_invitation_of_that_member(autojump_clock):
    async with door() as ann:
        used, other = await ann.invite("5"), await ann.invite("5")
        for guest, secret in (10, used), (11, used), (12, other):
            assert isinstance(await ann.ask(guest, secret), Welcome)
        await ann.peer.approve(gb.Remove(keypair(10).peer_id), wait=True)
        listed = (await ann.desk.do("revoke")).fields["invitations"]
        assert [row["number"] for row in listed] == [2]
        assert is_refused(await ann.ask(13, used), ENDED)
        assert isinstance(await ann.ask(11, used), Welcome), "another member still returns with it"
        assert isinstance(await ann.ask(13, other), Welcome)


@pytest.mark.trio
async def test_removal_ends_an_invitation_with_which_the_member_has_only_returned(autojump_clock):
    async with door() as ann:
        secret = await ann.invite("5")
        assert isinstance(await ann.ask(2, secret, network_id=ALONE.network_id), Welcome)
        await ann.peer.approve(gb.Remove(BOB.peer_id), wait=True)
        assert is_refused(await ann.ask(10, secret), ENDED)


@pytest.mark.trio
async def test_invitation_outlasts_a_replaced_key_but_not_the_removal_of_its_heir(autojump_clock):
    async with door() as ann:
        secret, heir = await ann.invite("5"), keypair(20).peer_id
        await ann.ask(10, secret)
        await ann.peer.approve(gb.Replace(keypair(10).peer_id, heir), wait=True)
        assert isinstance(await ann.ask(11, secret), Welcome)
        await ann.peer.approve(gb.Remove(heir), wait=True)
        assert is_refused(await ann.ask(12, secret), ENDED)


@pytest.mark.long
@pytest.mark.trio
async def test_guests_wait_while_the_inviter_approves_the_removal_of_one(autojump_clock):
    async with door(TOGETHER, (ALICE, BOB, CAROL)) as ann:
        secret = await ann.invite("5")
        await ann.ask(10, secret)
        for desk in ann.others:
            await desk.peer.approve(gb.Admit(keypair(10).peer_id, witness=False))
        await until(lambda: len(ann.peer.membership.members) == 4, "the guest is admitted")
        await ann.peer.approve(gb.Remove(keypair(10).peer_id))
        reply = await ann.ask(11, secret)
        assert isinstance(reply, Waiting) and "is being removed" in reply.reason
        await ann.peer.withdraw_approvals(keypair(10).peer_id)
        await trio.sleep(5)
        assert "must approve" in (await ann.ask(11, secret)).reason


@pytest.mark.long
@pytest.mark.trio
async def test_volunteer_that_was_cut_off_admits_no_member_that_another_has_removed(autojump_clock):
    network, club = gb.MemoryNetwork(), TOGETHER.changed(quorum="majority")
    keys = [ALICE, BOB, CAROL]
    async with gb.open_peers(club, 3, keypairs=keys, network=network, autopilot=True) as peers:
        inviter, *others = peers
        invitation, guest = invite(inviter, uses=5), keypair(10).peer_id
        assert isinstance(await final_reply(inviter, invitation, guest, "eve"), Welcome)
        network.partition([inviter.address], [peer.address for peer in others])
        await others[0].approve(gb.Remove(guest), wait=True)
        await trio.sleep(30)
        with trio.move_on_after(5):
            await final_reply(inviter, invitation, keypair(11).peer_id, "eva")
        network.heal()
        assert is_refused(await final_reply(inviter, invitation, keypair(11).peer_id, "eva"), ENDED)


@pytest.mark.long
@pytest.mark.trio
async def test_lone_witness_approves_every_guest_if_no_removal_is_final_without_it(autojump_clock):
    network = gb.MemoryNetwork()
    async with gb.open_peers(TOGETHER, 3, keypairs=[ALICE, BOB, CAROL], network=network) as peers:
        inviter, *others = peers
        network.partition([inviter.address], [peer.address for peer in others])
        await trio.sleep(60)
        invitation, guests = invite(inviter, uses=5), [keypair(10).peer_id, keypair(11).peer_id]
        assert not inviter.caught_up
        for guest, name in zip(guests, ["eve", "eva"], strict=True):
            with trio.move_on_after(5):
                await final_reply(inviter, invitation, guest, name)
        network.heal()
        await until(lambda: len(inviter.membership.proposals) == 2, "both guests are proposed")


@pytest.mark.trio
async def test_pasted_invitation_is_dialled_or_refused_but_never_repeated(autojump_clock):
    async with door() as ann:
        text = ann.peer.invite()
        assert (await ann.desk.do(f"join {text}.")).fields["addresses"] == ("127.0.0.1:7000",)
        for line in text, f"join {text[:-1]}", f"admit {text}", f"gossipbook join {text} --as bob":
            with pytest.raises(gb.UsageError, match="invitation") as raised:
                await ann.desk.do(line)
            assert text[-12:-1] not in str(raised.value)


@pytest.mark.trio
async def test_guest_waits_for_the_other_witnesses_and_learns_their_names(autojump_clock):
    async with door(TOGETHER, (ALICE, BOB, CAROL)) as ann:
        secret, (bob, carol) = await ann.invite("fay"), ann.others
        reply = await ann.ask(10, secret, "fay")
        assert reply == Waiting("2 more of these witnesses must approve: bob, carol")
        command = f"admit {keypair(10).peer_id.hex()} as fay no-witness"
        await until(lambda: any(command in text for text in bob.notice_texts()), "bob is told")
        assert is_refused(await ann.ask(11, await ann.invite(), "fay"), "is taken")
        await bob.do(command)
        await trio.sleep(1)
        entry_count = ann.peer.entry_count
        reply = await ann.ask(10, secret, "other")
        assert reply == Waiting("1 more of these witnesses must approve: carol")
        assert ann.peer.entry_count == entry_count, "a repeated request signs nothing"
        await carol.do(command)
        await trio.sleep(1)
        assert isinstance(await ann.ask(10, secret, "fay"), Welcome)
        assert len(ann.peer.membership.witnesses) == 3


@pytest.mark.trio
@pytest.mark.parametrize("name", repeated(["witness", "force", "as", "for", "member"], in_ci=2))
async def test_command_for_the_other_witnesses_works_whatever_the_guest_is_called(
    autojump_clock, name
):
    async with door(TOGETHER, (ALICE, BOB, CAROL)) as ann:
        await ann.ask(10, await ann.invite(), name)
        await trio.sleep(1)
        for other in ann.others:
            (pending,) = (await other.do("members")).fields["changes"]
            await other.do(pending["command"])
        await trio.sleep(1)
        assert ann.peer.all_names[keypair(10).peer_id] == name
        assert len(ann.peer.membership.witnesses) == 3
        await ann.desk.do(f"admit {name} witness")
        assert ann.peer.membership.proposals[0].change == gb.Admit(keypair(10).peer_id, True)


@pytest.mark.long
@pytest.mark.trio
async def test_guests_cannot_displace_the_operators_pending_approval(autojump_clock):
    async with door(TOGETHER, (ALICE, BOB, CAROL)) as ann:
        await ann.desk.do("remove carol")
        secret = await ann.invite("100")
        await ann.ask_at_once((guest, secret) for guest in range(10, 80))
        changes = [proposal.change for proposal in ann.peer.membership.proposals]
        assert changes[0] == gb.Remove(CAROL.peer_id) and len(changes) == MAX_PENDING_GUESTS


@pytest.mark.trio
async def test_member_of_another_market_is_not_admitted(autojump_clock):
    async with door() as ann:
        secret = await ann.invite()
        reply = await ann.ask(10, secret, network_id=TOGETHER.network_id)
        assert is_refused(reply, "another market")
        assert isinstance(await ann.ask(10, secret, network_id=ALONE.network_id), Waiting)
        assert ann.peer.entry_count == 0


@pytest.mark.trio
@pytest.mark.parametrize(
    ("genesis", "key", "line", "error"),
    [
        (ALONE, ALICE, "invite Bob", "write `invite Bob lost-key`"),
        (ALONE, ALICE, "invite alice lost-key", "is this peer"),
        (ALONE, ALICE, "invite nobody lost-key", "unknown member"),
        (ALONE, ALICE, f"invite {keypair(9).peer_id.hex()} lost-key", "is not a member"),
        (ALONE, ALICE, "invite lost-key", "write a person's name"),
        (ALONE, ALICE, "invite 0", "give 1 to 1000"),
        (ALONE, ALICE, "invite for 999999999d", "at most 365d"),
        (ALONE, ALICE, "revoke 1", "no invitation '1' is open"),
        (ALONE, BOB, "invite", "only a witness"),
        (TOGETHER, ALICE, "invite bob lost-key", "too few are linked"),
        (gb.Genesis("open", [gb.Market("TEA")]), ALICE, "invite", "open to every key"),
    ],
)
async def test_invitation_that_could_not_work_is_refused(autojump_clock, genesis, key, line, error):
    async with door(genesis, (key,)) as ann:
        with pytest.raises(gb.UsageError, match=error):
            await ann.desk.do(line)


STEPS = st.one_of(
    st.tuples(st.just("invite"), st.integers(1, 2), st.sampled_from([1, 5])),
    st.tuples(st.just("revoke"), st.integers(0, 2)),
    st.tuples(st.just("sleep")),
    *[st.tuples(st.just("ask"), st.integers(10, 14), st.integers(0, 2))] * 3,
)


@pytest.mark.long
@settings(max_examples=25)
@given(st.lists(STEPS, min_size=5, max_size=15))
def test_members_and_refusals_match_a_model_of_the_invitations(steps):
    async def main():
        issued, members, minute = [], set(), 0
        async with door() as ann:
            for kind, *arguments in [("invite", 2, 5), *steps]:
                if kind == "invite":
                    uses, minutes = arguments
                    secret = await ann.invite(f"{uses} for {minutes}m")
                    issued.append({"secret": secret, "uses": uses, "until": minute + minutes})
                elif kind == "sleep":
                    minute += 2
                    clock.jump(120)
                    await trio.sleep(5)
                elif kind == "revoke":
                    number = arguments[0] % len(issued)
                    if refusal_by_model(issued[number], minute) is None:
                        await ann.desk.do(f"revoke {number + 1}")
                        issued[number]["revoked"] = True
                else:
                    guest, model = arguments[0], issued[arguments[1] % len(issued)]
                    reply = await ann.ask(guest, model["secret"])
                    if guest not in members and (reason := refusal_by_model(model, minute)):
                        assert is_refused(reply, reason)
                        continue
                    assert isinstance(reply, Welcome)
                    model["uses"] -= guest not in members
                    members.add(guest)
            admitted = set(ann.peer.membership.members) - set(MEMBERS.values())
            assert admitted == {keypair(guest).peer_id for guest in members}
            listed = (await ann.desk.do("revoke")).fields["invitations"]
            still_open = [model for model in issued if not refusal_by_model(model, minute)]
            assert [row["uses_left"] for row in listed] == [model["uses"] for model in still_open]

    clock = MockClock(autojump_threshold=0)
    trio.run(main, clock=clock)


def refusal_by_model(invitation, minute):
    if invitation.get("revoked"):
        return "revoked"
    if not invitation["uses"]:
        return "used up"
    return "expired" if minute >= invitation["until"] else None


@pytest.mark.long
@pytest.mark.trio
@pytest.mark.parametrize("witness_count", [2, 4])
async def test_guest_that_is_turned_away_frees_its_name_and_place(autojump_clock, witness_count):
    keys = [keypair(number) for number in range(1, witness_count + 1)]
    members = [key.peer_id for key in keys]
    async with door(gb.Genesis("club", [TEA], members, witnesses=members), keys) as ann:
        await trio.sleep(2)
        secret = await ann.invite("3")
        assert isinstance(await ann.ask(10, secret, "cy"), Waiting)
        assert is_refused(await ann.ask(11, secret, "cy"), "`withdraw cy`")
        assert (await ann.desk.do("withdraw cy")).fields["done"]
        assert is_refused(await ann.ask(10, secret, "cy"), "turned you away")
        assert (await ann.desk.do("members")).fields["changes"] == []
        assert isinstance(await ann.ask(11, secret, "cy"), Waiting)
        assert isinstance(await ann.ask(10, await ann.invite(), "cyd"), Waiting)
