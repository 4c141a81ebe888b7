"""With witnesses, an old copy of a member's store ends one log, and costs neither key nor funds."""

from contextlib import suppress
from unittest.mock import patch

import pytest
import trio
from compatibility.released.stores import command, record_and_replay
from support.forking_members import fill_history, final_bids, open_members
from support.laptops import ask, bid
from support.store_files import folder_in_memory
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.signing.next_log import NextLog
from gossipbook.finality.signing.void_reports import VoidReports
from gossipbook.log.entry import sign_entry, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.services.web.subjects import PeerSubject

pytestmark = [pytest.mark.long, virtual_time]

SECOND_LOG = 2**48
"""The number of the first entry after a fork."""

either_store = pytest.mark.parametrize("users_stores", [False, True], ids=["sqlite", "user's"])


@pytest.fixture
def tmp_path():
    with folder_in_memory() as folder:
        yield folder


async def outcome(peer, receipt):
    """Return "final", "pending", or the error that a wait for a receipt raises."""
    with trio.move_on_after(30):
        try:
            await peer.wait_until_final(receipt)
        except gb.GossipbookError as error:
            return type(error)
        return "final"
    return "pending"


# ---------------------------------------------------------------- the key goes on


async def test_key_keeps_its_final_orders_and_a_retry_places_the_void_one_once(tmp_path, caplog):
    async with open_members(tmp_path) as members:
        sealed, void = await members.fork(2, 3, client_id=7)
        ann, bob = members.peers["ann"], members.peers["bob"]
        assert sealed.order_id == void.order_id, "both branches have used this id"
        assert final_bids(ann) == [1, 2]
        assert [await outcome(bob, each) for each in (sealed, void)] == ["final", gb.OrderVoided]
        assert members.seen("bob", gb.CommandsVoided) == [
            gb.CommandsVoided((void.order_id,), (void.order_id,), (7,), True, False)
        ]
        assert bob.statistics().void_commands == 1 and ann.statistics().void_commands == 0
        assert f"void, and not submitted again: {bob.peer_id.hex()[:8]}/2 in TEA" in caplog.text
        assert "this was fork 1, and fork 17 would close the key" in caplog.text
        assert "new key" not in caplog.text

        retries = [(await bob.place(bid(3), client_id=7)).receipt for _ in range(2)]
        assert [retry.order_id.seq for retry in retries] == [SECOND_LOG] * 2
        assert str(retries[0]).startswith(f"{bob.peer_id.hex()[:8]}/1000001 ")
        await bob.submit(gb.CancelOrder(members.first.order_id))
        await ann.place(ask(2, quantity=2))
        await members.settle()
        assert final_bids(ann) == [] and bob.position("TEA").quantity == 2


async def test_replacement_of_an_order_from_before_the_fork_refuses_the_whole_call(tmp_path):
    async with open_members(tmp_path) as members:
        replacement = gb.ReplaceOrder(members.first.order_id, price=4)
        replaced = await members.peers["bob"].submit(replacement, client_id=2)
        await members.settle()
        _, void = await members.fork(2, 3)
        bob = members.peers["bob"]
        for order_id in void.order_id, members.first.order_id:
            with pytest.raises(gb.OrderVoided, match="It may still rest: cancel it"):
                await bob.submit([bid(9), gb.ReplaceOrder(order_id, price=50)], retry=True)
        assert await bob.submit(replacement, client_id=2) == replaced, "a retry is still answered"

        later = await bob.submit(bid(5))
        await bob.submit(gb.ReplaceOrder(later.order_id, price=6))
        await members.settle()
        assert final_bids(bob) == [2, 4, 6]


async def fork_while_the_host_is_away(members):
    """Let Bob sign a cancel and 18 bids, and then a bid at 3 against his copy's at 2. Cat holds all
    of that. Return the receipt of Bob's last bid.
    """
    await members.stop("ann")
    bob = members.peers["bob"]
    await bob.submit(gb.CancelOrder(members.first.order_id))
    for _ in range(18):
        await bob.submit(bid(7))
    await members.stop("bob")
    members.copy("bob", "spare")
    await (await members.start("spare", "cat", alone=True)).submit(bid(2))
    await trio.sleep(1)
    await members.stop("spare")
    disputed = await (await members.start_cut_off(contact="cat")).submit(bid(3))
    members.network.heal()
    await until(members.peers["bob"].proofs, "Bob has the proof", within_s=60)
    await trio.sleep(1)
    return disputed


async def test_entries_below_the_fork_become_final_when_the_host_returns(tmp_path):
    async with open_members(tmp_path, "cat", patient=True) as members:
        disputed = await fork_while_the_host_is_away(members)
        await members.stop("bob")
        ann = await members.start("ann", "cat")
        await members.settle()
        assert final_bids(ann) == [7] * 18, "the cancel counts"
        await members.start("bob", "ann")
        await members.settle()
        assert set(members.reported()) == {disputed.command_id}


async def test_submission_waits_for_the_seal_and_is_then_checked(tmp_path):
    async with open_members(tmp_path, "cat", patient=True) as members:
        disputed = await fork_while_the_host_is_away(members)
        bob = await members.restart("bob", "cat")
        with pytest.raises(gb.OwnHeadUnconfirmed, match="until the witnesses have recorded"):
            await bob.submit(bid(4))
        assert await outcome(bob, disputed) == "pending"

        async def replace():
            with pytest.raises(gb.OrderVoided, match="cannot be replaced"):
                await bob.submit(gb.ReplaceOrder(disputed.order_id, price=9), retry=True)

        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(replace)
                nursery.start_soon(lambda: bob.submit(bid(4), retry=True))
                await trio.sleep(20)
                ann = await members.start("ann", "cat")
        await members.settle()
        assert final_bids(ann) == [4] + [7] * 18


async def test_void_cancel_is_reported_with_the_order_that_stays_open(tmp_path):
    async with open_members(tmp_path) as members:
        await members.order_from_copy(2)
        bob = await members.start_cut_off()
        cancel = await bob.submit(gb.CancelOrder(members.first.order_id))
        members.network.heal()
        with pytest.raises(gb.OrderVoided, match="may still rest"):
            await bob.wait_until_final(cancel)
        await members.settle()
        (event,) = members.seen("bob", gb.CommandsVoided)
        assert event.order_ids == (members.first.order_id,)
        assert "leaves its order open" in str(event)
        assert final_bids(bob) == [1, 2]


async def test_void_commands_are_named_at_the_prompt_and_on_the_web(tmp_path):
    async with open_members(tmp_path) as members, trio.open_nursery() as nursery:
        await members.order_from_copy(2)
        bob = await members.start_cut_off()
        session, messages = Session(bob), []
        nursery.start_soon(session.news.watch)
        nursery.start_soon(PeerSubject(bob).run, lambda message, _: messages.append(message))
        await bob.submit([bid(3)] * 24 + [gb.CancelOrder(members.first.order_id)], client_id=7)
        members.network.heal()
        await members.settle()
        news = session.news.take()
        nursery.cancel_scope.cancel()

        (notice,) = [item for item in news.fields["news"] if item["kind"] == "void"]
        (event,) = [item for item in messages if item.get("event") == "CommandsVoided"]
        assert notice["commands"] == event["commands"] == messages[-1]["void_commands"]
        assert [command["number"] for command in event["commands"][:2]] == ["2", "2.2"]
        assert event["commands"][24] == {
            "number": "2.25",
            "id": f"TEA/{bob.peer_id.hex()}/1/24",
            "market": "TEA",
            "order": "1",
            "client_id": "7",
            "certain": True,
        }
        text = " ".join(line.text for line in news.lines)
        assert "#2.20 in TEA, and 5 more, up to #2.25 in TEA (to change #1)" in text
        assert "new key" not in text and "replace-key" not in text


async def test_claim_of_further_entries_defers_a_proof_only_briefly(tmp_path):
    async with open_members(tmp_path, "cat") as members:
        ann, cat = members.peers["ann"], members.peers["cat"]
        liar = members.keys["cat"]
        versions = [
            sign_entry(
                liar,
                network_id=ann.genesis.network_id,
                seq=1_000,
                prev=b"p" * 32,
                hlc=hlc,
                payload=b"",
            )
            for hlc in (1, 2)
        ]
        proof = prove_fork(ann.genesis.network_id, *map(signed_header, versions))
        claims = [(ann.running.link_to(cat.peer_id).id, 1_000)]
        with patch.object(ann.running._fetching, "claims", return_value=claims):
            ann.replica.add_proof(proof, local_ms=ann.running.local_ms)
            await ann.place(bid(2))
            await trio.sleep(4)
            assert not ann.replica.has_ended(cat.peer_id)
            await trio.sleep(2)
            assert ann.replica.has_ended(cat.peer_id)


async def test_two_running_copies_fork_only_twice(tmp_path):
    async with open_members(tmp_path) as members:
        await members.stop("bob")
        members.copy("bob", "spare")
        copies = {name: await members.start(name, "ann", alone=True) for name in ("bob", "spare")}
        for linked, cut_off in [("bob", "spare"), ("spare", "bob")] * 4:
            members.network.partition([cut_off])
            await trio.sleep(40)
            for price, name in enumerate([linked, cut_off], 2):
                with suppress(gb.OwnHeadUnconfirmed):
                    await copies[name].submit(bid(price))
        assert len(members.peers["ann"].proofs()) == 2


async def test_process_that_has_signed_in_two_forked_logs_needs_a_restart(tmp_path):
    async with open_members(tmp_path) as members:
        await members.fork(2, 3)
        bob = members.peers["bob"]
        await members.settle()
        members.copy("bob", "spare")
        members.network.partition(["bob"])
        await bob.submit(bid(5))
        await trio.sleep(30)
        await (await members.start("spare", "ann", alone=True)).place(bid(4))
        await members.stop("spare")
        members.network.heal()
        await members.settle()
        with pytest.raises(gb.OwnHeadUnconfirmed, match="If you keep this peer, restart it"):
            await bob.submit(bid(6))
        bob = await members.restart("bob", "ann")
        assert (await bob.place(bid(6))).receipt.order_id.seq == 2 * SECOND_LOG


async def test_start_check_waits_for_the_entries_of_a_later_log(tmp_path):
    async with open_members(tmp_path) as members:
        await members.stop("bob")
        members.copy("bob", "oldest")
        await members.start("bob", "ann")
        await members.fork(2, 3)
        await members.stop("bob")
        members.copy("bob", "older")
        await (await members.start("bob", "ann")).place(bid(4))
        await members.stop("bob")
        for count, name in enumerate(["oldest", "older"], 1):
            stale = await members.start(name, "ann")
            result = await stale.place(bid(4 + count), retry=True)
            assert result.receipt.order_id.seq == SECOND_LOG + count
            await members.stop(name)
        assert len(members.peers["ann"].proofs()) == 1


async def test_start_check_compares_the_heads_of_the_present_log(tmp_path):
    """Bob's copy has another entry in the second log. A check of lengths alone would pass."""
    async with open_members(tmp_path) as members:
        await members.fork(2, 3)
        await members.order_from_copy(4)
        void = await (await members.start_cut_off()).submit(bid(5))
        await members.stop("bob")
        members.network.heal()
        bob = await members.start("bob", "ann")
        receipt = await bob.submit(bid(6), retry=True)
        assert receipt.order_id.seq == 2 * SECOND_LOG
        assert members.reported()[1:] == [void.command_id]


# ---------------------------------------------------------------- stores


@either_store
async def test_store_is_not_lost_after_a_fork(tmp_path, users_stores):
    async with open_members(tmp_path, users_stores=users_stores) as members:
        await members.fork(2, 3)
        for price in 4, 5:
            bob = await members.restart("bob", "ann")
            findings = bob.running.finality.market.signing.findings
            assert not (findings.is_store_lost or findings.is_log_damaged)
            await bob.place(bid(price))


@either_store
@pytest.mark.parametrize("void_count", [1, 3])
async def test_store_with_the_void_branch_is_intact_at_every_checkpoint(
    tmp_path, caplog, users_stores, void_count
):
    """Bob prunes first to a checkpoint between the sealed branch and the proof."""
    async with open_members(tmp_path, users_stores=users_stores) as members:
        ann = members.peers["ann"]
        sealed = await members.order_from_copy(2)
        sealed_at = ann.replica.sealed.number
        while ann.replica.checkpoints[-1].number < sealed_at:
            await ann.place(gb.MarketOrder("TEA", "buy", quantity=1))
        bob = await members.start_cut_off()
        voids = [await bob.submit(bid(3)) for _ in range(void_count)]
        members.network.heal()
        for _ in range(3):
            await members.settle()
            pruned_to = bob.replica.checkpoints[0].number
            while bob.replica.checkpoints[0].number == pruned_to:
                await ann.place(gb.MarketOrder("TEA", "buy", quantity=1))
                await trio.sleep(1)
            bob = await members.restart("bob", "ann")
            assert bob.is_final(sealed) and not any(map(bob.is_final, voids))
        assert "corrupt" not in caplog.text
        assert members.reported() == [void.command_id for void in voids], "each is reported once"
        assert final_bids(bob) == [1, 2]


async def test_archive_and_tape_replay_across_forks(tmp_path):
    async with open_members(tmp_path) as members:
        ann = await members.restart("ann", "bob", keep="all")
        for price in 2, 4:
            await members.fork(price, 9)
            await members.peers["bob"].place(bid(price + 1))
        await ann.place(ask(2, quantity=4))
        await fill_history(ann)
        await members.settle()
        root = ann.root
    report, trades = record_and_replay(tmp_path / "ann/db")
    assert report["book_root"] == root.hex() and len(trades) == 1 + 4
    for name in "ann", "bob":
        audit = command("audit", tmp_path / name / "db", "--json")
        assert '"problems": []' in audit
    assert '"own_length": 5' in audit


# ---------------------------------------------------------------- forks that nobody can prove


async def lose_to_pruned_branch(members):
    """Return the receipts of two offline bids, whose place Ann has sealed and pruned."""
    await members.order_from_copy(2)
    bob = await members.start_cut_off()
    voids = [await bob.submit(bid(price), client_id=price) for price in (3, 4)]
    await fill_history(members.peers["ann"])
    await members.restart("ann", alone=True)  # which forgets what it has kept for Bob
    members.network.partition(["bob"])
    return voids


@either_store
async def test_member_proves_a_fork_whose_sealed_branch_is_pruned(tmp_path, users_stores):
    async with open_members(tmp_path, users_stores=users_stores) as members:
        voids = await lose_to_pruned_branch(members)
        members.network.heal()
        bob = members.peers["bob"]
        await members.settle()
        assert [await outcome(bob, void) for void in voids] == [gb.OrderVoided] * 2
        assert members.reported() == [void.command_id for void in voids]
        (proof,) = members.peers["ann"].proofs()
        assert proof.seq == 2, "at the end of the log, so that it voids nothing"
        assert (await bob.place(bid(3), client_id=3)).receipt.order_id.seq == SECOND_LOG


async def test_stop_between_state_sync_and_proof_loses_neither_report_nor_proof(tmp_path):
    async with open_members(tmp_path) as members:
        voids = await lose_to_pruned_branch(members)
        with patch.object(NextLog, "after_step"), patch.object(VoidReports, "after_step"):
            members.network.heal()
            await members.settle()
            with pytest.raises(gb.OwnHeadUnconfirmed, match="two copies"):
                await members.peers["bob"].submit(bid(5))
            await members.stop("bob")
        assert not members.reported() and not members.peers["ann"].proofs()
        bob = await members.start("bob", "ann")
        assert not any(map(bob.is_final, voids))
        assert (await bob.place(bid(5))).receipt.order_id.seq == SECOND_LOG
        await members.settle()
        assert members.reported() == [void.command_id for void in voids]


async def test_member_proves_no_fork_before_the_upgrade_is_certain(tmp_path):
    async with open_members(tmp_path) as members:
        await lose_to_pruned_branch(members)
        bob = members.peers["bob"]
        is_bobs = property(lambda replica: replica is bob.replica)
        with patch.object(SealedReplica, "awaits_activation", is_bobs):
            members.network.heal()
            await members.settle()
            assert members.reported() and not bob.proofs()
        await until(bob.proofs, "Bob proves his fork", within_s=30)


async def test_old_copy_of_a_promoted_key_proves_no_fork(tmp_path):
    """Bob stops before his proof, and his store still has him as a plain member."""
    witnesses = ["ann", "cat", "dan"]
    async with open_members(tmp_path, *witnesses[1:], witnesses=witnesses) as members:
        await members.order_from_copy(2)
        bob = await members.start_cut_off()
        voids = [await bob.submit(bid(price)) for price in (3, 4)]
        await fill_history(members.peers["ann"])
        with patch.object(NextLog, "after_step"):
            members.network.heal()
            await members.settle()
            await members.stop("bob")
        assert members.reported() == [void.command_id for void in voids]
        for name in witnesses:
            await members.peers[name].approve(gb.Admit(bob.peer_id, witness=True))
        await members.settle()
        bob = await members.start("bob", "ann")
        await members.settle()
        assert await outcome(bob, voids[1]) == gb.OrderVoided, "although its log has not ended"
        assert not bob.proofs() and final_bids(bob) == [1, 2]


async def test_plain_restore_leaves_pruned_orders_unknown_and_forks_nothing(tmp_path):
    async with open_members(tmp_path) as members:
        await members.stop("bob")
        unsent = await (await members.start_cut_off()).submit(bid(2))
        await members.stop("bob")
        members.copy("bob", "backup")
        members.network.heal()
        bob = await members.start("bob", "ann")
        for price in 3, 4:
            await bob.place(bid(price))
        await members.stop("bob")
        await fill_history(members.peers["ann"])
        members.copy("backup", "bob")
        bob = await members.start("bob", "ann")
        await members.settle()
        (event,) = members.seen("bob", gb.CommandsVoided)
        assert event.command_ids == (unsent.command_id,) and not event.is_certain
        assert "submit" not in str(event), "without a client id, that would double a final order"
        assert await outcome(bob, unsent) == gb.HistoryForgotten
        assert (await bob.place(bid(5))).receipt.order_id.seq == 4 and not bob.proofs()


async def test_order_with_an_unknown_outcome_cannot_be_replaced(tmp_path):
    """Its id names the copy's offer, which the replacement would sell for 5."""
    async with open_members(tmp_path) as members:
        await members.stop("bob")
        members.copy("bob", "spare")
        unsent = await (await members.start_cut_off()).submit(bid(2))
        await members.stop("bob")
        members.network.heal()
        spare = await members.start("spare", "ann")
        for order in ask(90, quantity=100), bid(3):
            await spare.place(order)
        await members.stop("spare")
        await fill_history(members.peers["ann"])
        await members.start("bob", "ann")
        await members.settle()
        assert members.reported(is_certain=False) == [unsent.command_id]
        bob = await members.restart("bob", "ann")
        with pytest.raises(gb.OrderVoided, match="cannot be replaced"):
            await bob.submit(gb.ReplaceOrder(unsent.order_id, price=5), retry=True)
        await bob.submit(gb.ReplaceOrder(members.first.order_id, price=4))
        await members.settle()
        assert final_bids(bob) == [3, 4]


async def test_lost_store_has_no_doubt_about_the_last_entry_that_it_fetches(tmp_path):
    """That entry proves Ann's claim, and arrives before the checkpoint that covers it."""
    async with open_members(tmp_path) as members:
        ann, bob = members.peers["ann"], members.peers["bob"]
        await fill_history(ann)
        last = (await bob.place(bid(2))).receipt
        await members.stop("bob")
        while not ann.replica.checkpoints[-1].covers(bob.peer_id, last.command_id.seq):
            await ann.place(gb.MarketOrder("TEA", "buy", quantity=1))
        members.lose_store("bob")
        bob = await members.start("bob", "ann")
        await bob.place(bid(3), retry=True)
        assert not members.seen("bob", gb.CommandsVoided)
        await fill_history(ann)
        await members.settle()
        assert await outcome(bob, last) == "final"


# ---------------------------------------------------------------- carried entries


async def carry_and_restore(members, count):
    """Let only Cat hold Bob's next bids, and Bob sign another from a backup, which Ann prunes.
    Return the receipts of the carried bids.
    """
    await members.stop("ann", "bob")
    members.copy("bob", "backup")
    bob = await members.start("bob", "cat", alone=True)
    carried = [await bob.submit(bid(2)) for _ in range(count)]
    await members.settle()
    await members.stop("bob", "cat")
    members.copy("backup", "bob")
    ann = await members.start("ann", alone=True)
    await (await members.start("bob", "ann", alone=True)).place(bid(3))
    await fill_history(ann)
    await members.settle()
    return carried


async def test_carried_entries_stay_void_after_a_restart(tmp_path):
    async with open_members(tmp_path, "cat") as members:
        carried = await carry_and_restore(members, 2)
        await members.start("cat", "ann", "bob")
        await members.settle()
        assert sorted(members.reported()) == [receipt.command_id for receipt in carried]
        bob = await members.restart("bob", "ann")
        assert not any(map(bob.is_final, carried))
        assert all(bob.replica.lost.is_void(receipt.entry_id) for receipt in carried)
        assert (await bob.place(bid(4))).receipt.order_id.seq == SECOND_LOG


async def test_more_carried_entries_than_fit_do_not_bar_their_author(tmp_path):
    async with open_members(tmp_path, "cat") as members:
        carried = await carry_and_restore(members, 30)
        bob = members.peers["bob"]
        limit = "gossipbook.finality.replica.history.lost_entries.MAX_CARRIED_BYTES_PER_KEY"
        with patch(limit, 2_000):
            await members.start("cat", "ann", "bob")
            await members.settle()
        reported = sorted(members.reported())
        assert 2 < len(reported) < 30
        assert len(members.seen("bob", gb.CommandsVoided)) < len(reported) / 2, "they come together"
        assert reported == [receipt.command_id for receipt in carried[: len(reported)]]
        with trio.fail_after(5):
            await bob.place(bid(4))
        assert not any(map(bob.is_final, carried))


# ---------------------------------------------------------------- keys that do not go on


async def test_removed_member_is_told_without_a_word_of_copies(tmp_path):
    async with open_members(tmp_path) as members:
        ann, bob = members.peers["ann"], members.peers["bob"]
        with patch.object(bob.running._push, "spread"), patch.object(ann.running._push, "on_head"):
            unsent = await bob.submit(bid(2))
            await ann.approve(gb.Remove(bob.peer_id), wait=True)
            await trio.sleep(2)
        (event,) = members.seen("bob", gb.CommandsVoided)
        assert event.command_ids == (unsent.command_id,) and event.is_key_closed
        assert "copy" not in str(event)


# ---------------------------------------------------------------- continuations


async def continue_at_ann(members, *followers):
    if "ann" in members.peers:
        await members.stop("ann")
    file = members.root / f"{members.genesis.first_seal}.network"
    members.genesis = gb.continue_network(members.root / "ann/db", file)
    await members.start("ann", *followers, alone=True)


async def test_key_goes_on_in_its_present_log_after_a_continuation(tmp_path):
    async with open_members(tmp_path) as members:
        _, void = await members.fork(2, 3)
        members.network.partition(["bob"])
        await members.peers["bob"].submit(bid(4))
        await members.stop("bob")
        members.network.heal()
        await continue_at_ann(members)
        bob = await members.start("bob", "ann")
        assert (await bob.place(bid(5), retry=True)).receipt.order_id.seq == SECOND_LOG + 1
        assert final_bids(bob) == [1, 2, 4, 5] and not bob.is_final(void)
        assert members.reported() == [void.command_id]


async def test_continuation_that_seals_the_proof_reports_the_void_order(tmp_path):
    async with open_members(tmp_path, "cat", patient=True) as members:
        disputed = await fork_while_the_host_is_away(members)
        await members.stop("bob", "cat")
        terms = members.genesis.changed(witnesses=[members.keys["cat"].peer_id])
        members.genesis = gb.continue_network(
            tmp_path / "cat/db", tmp_path / "next.network", terms, accept_loss=True
        )
        await members.start("cat", alone=True)
        bob = await members.start("bob", "cat")
        assert (await bob.place(bid(4), retry=True)).receipt.order_id.seq == SECOND_LOG
        await members.settle()
        assert final_bids(bob) == [4] + [7] * 18
        assert set(members.reported()) == {disputed.command_id}


async def test_continuation_without_the_proof_leaves_the_disputed_order_unknown(tmp_path):
    async with open_members(tmp_path, "cat", patient=True) as members:
        disputed = await fork_while_the_host_is_away(members)
        await members.stop("bob", "cat")
        await continue_at_ann(members)
        bob = await members.start("bob", "ann")
        await members.settle()
        assert final_bids(bob) == [7] * 18, "the undisputed entries are signed again"
        assert set(members.reported(is_certain=False)) == {disputed.command_id}


async def test_unsent_entries_of_an_ended_log_are_reported_and_not_signed_again(tmp_path):
    async with open_members(tmp_path) as members:
        await members.stop("bob")
        members.copy("bob", "laptop")
        laptop = await members.start_cut_off("laptop")
        unsent = [await laptop.submit(bid(price)) for price in (8, 9)]
        await members.stop("laptop")
        members.network.heal()
        await members.start("bob", "ann")
        await members.fork(2, 3)
        await members.stop("bob")
        await continue_at_ann(members)
        laptop = await members.start("laptop", "ann")
        await members.settle()
        assert final_bids(laptop) == [1, 2] and not any(map(laptop.is_final, unsent))
        assert members.reported("laptop", is_certain=False) == [unsent[0].command_id]
        assert members.reported("laptop") == [unsent[1].command_id]
        assert (await laptop.place(bid(4))).receipt.order_id.seq == SECOND_LOG


@pytest.mark.parametrize("is_pruned", [False, True], ids=["first state", "later checkpoint"])
async def test_order_that_a_continuation_has_displaced_is_reported_and_amends_nothing(
    tmp_path, is_pruned
):
    """Nobody has seen both branches. Signed again, the replacement would reach the copy's bid."""
    async with open_members(tmp_path) as members:
        await members.order_from_copy(2)
        bob = await members.start_cut_off()
        displaced = await bob.submit(bid(3), client_id=7)
        replacement = await bob.submit(gb.ReplaceOrder(displaced.order_id, price=50))
        await members.stop("bob")
        members.network.heal()
        await continue_at_ann(members)
        if is_pruned:
            await fill_history(members.peers["ann"])
        bob = await members.start("bob", "ann")
        await members.settle()
        assert final_bids(bob) == [1, 2]
        assert members.reported(is_certain=False) == [displaced.command_id]
        assert members.reported() == [replacement.command_id]
        bob = await members.restart("bob", "ann")
        assert await outcome(bob, displaced) == gb.HistoryForgotten
        assert await outcome(bob, replacement) == gb.OrderVoided
        assert (await bob.place(bid(3), client_id=7)).receipt.order_id.seq == SECOND_LOG


async def test_included_order_is_final_at_a_store_that_fetches_the_first_state(tmp_path):
    async with open_members(tmp_path, "cat") as members:
        await members.stop("ann")
        bob = members.peers["bob"]
        included = await bob.submit(bid(2))
        await members.settle()
        members.network.partition(["bob"])
        await bob.submit(gb.ReplaceOrder(included.order_id, price=3))
        await members.stop("bob", "cat")
        members.network.heal()
        terms = members.genesis.changed(witnesses=[members.keys["cat"].peer_id])
        members.genesis = gb.continue_network(
            tmp_path / "cat/db", tmp_path / "next.network", terms, accept_loss=True
        )
        await members.start("cat", alone=True)
        bob = await members.start("bob", "cat")
        await members.settle()
        assert final_bids(bob) == [1, 3] and bob.is_final(included)
        assert not members.seen("bob", gb.CommandsVoided)
