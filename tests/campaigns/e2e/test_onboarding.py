"""Real processes: a market's life with nothing but `start`, `join` and the prompt."""

import csv
import shutil
import time

import pytest
from campaigns.e2e.namespaces import Internet, why_unavailable
from support.programs import run_python

import gossipbook as gb
from bench.worlds._members import Member

pytestmark = pytest.mark.long

TIMEOUT_S = 120


class Club:
    def __init__(self, directory):
        self.directory, self.running = directory, {}

    def run(self, name, *words, prefix=()):
        member = self.running[name] = Member(name, self.directory, prefix)
        member.run(*words)
        return member

    def stop_all(self):
        while self.running:
            self.running.popitem()[1].leave()

    def until(self, condition, description):
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            logs = (f"\n--- {name}\n{member.logged()}" for name, member in self.running.items())
            assert time.monotonic() < deadline, description + "".join(logs)
            time.sleep(0.1)

    def trade(self, seller, buyer, *, final_count):
        for name, side in (seller, "sell"), (buyer, "buy"):
            self.until(lambda name=name: self.running[name].ask("status")["can_sign"], "can sign")
            self.running[name].ask(f"{side} 1 100")
        for member in self.running.values():
            self.until(
                lambda member=member: len(member.ask("ledger")["trades"]) == final_count,
                f"{final_count} trades are final at {member.name}",
            )

    def settlement(self, name):
        done = run_python(
            "-m", "gossipbook", "trades", f"{name}/me.db", "--net", cwd=self.directory
        )
        assert done.returncode == 0, done.stderr
        rows = csv.DictReader(done.stdout.splitlines())
        return {row["member"]: (row["quantity"], row["cash"]) for row in rows}


@pytest.fixture
def club(tmp_path):
    club = Club(tmp_path)
    yield club
    for member in club.running.values():
        member.kill()


@pytest.mark.release
def test_market_survives_restarts_a_lost_key_and_lost_stores(club):
    start = "start", "--market", "HONEY", "--funds", "10", "6000", "--listen"
    club.run("ann", *start, "127.0.0.1:0").read_invitation()
    address = club.running["ann"].ask("whoami")["address"]
    club.stop_all()

    first = club.run("ann", *start, address).read_invitation()  # nobody has joined yet
    for name in "bob", "José":
        club.run(name, "join", first)
    club.trade("bob", "José", final_count=1)
    club.stop_all()

    ann = club.run("ann", *start, address)
    assert ann.read_invitation() != first
    for name in "bob", "José":
        club.run(name, "join", first)  # the restart has revoked it, but these are members
    club.trade("ann", "bob", final_count=2)

    club.running.pop("ann").kill()
    ann = club.run("ann", *start, address)
    ann.read_invitation()  # a crash is no reason for a recovery

    club.running.pop("José").kill()
    shutil.rmtree(club.directory / "José")
    for_jose = ann.ask("invite josé lost-key")["invitation"]
    club.run("José", "join", for_jose)
    club.trade("bob", "José", final_count=3)
    assert club.running["José"].ask("funds")["available"][0]["quantity"] == "12"

    club.running.pop("bob").kill()
    remove_store(club.directory / "bob")
    club.run("bob", "join", first)
    club.trade("bob", "ann", final_count=4)

    club.stop_all()
    remove_store(club.directory / "ann")
    for _ in "lost", "still lost, though the file exists now":
        ann = club.run("ann", *start, address)
        assert not ann.ask("status")["can_sign"]
        assert "is lost or old" in ann.logged()
        club.stop_all()
    club.run("ann", *start, address)
    club.run("bob", "join", first)
    club.run("José", "join", for_jose)
    club.trade("ann", "José", final_count=5)

    club.run("dan", "join", club.running["ann"].ask("invite dan")["invitation"])
    club.trade("dan", "bob", final_count=6)
    settled = {
        "ann": ("-1", "100.00"),
        "bob": ("-1", "100.00"),
        "José": ("3", "-300.00"),
        "dan": ("-1", "100.00"),
    }
    assert {name: club.settlement(name) for name in settled} == dict.fromkeys(settled, settled)
    club.stop_all()

    secrets = [invitation[-12:].encode() for invitation in (first, for_jose)]
    for file in filter(lambda file: file.is_file(), club.directory.rglob("*")):
        assert not any(secret in file.read_bytes() for secret in secrets), file


@pytest.mark.release
def test_guest_of_a_pruned_network_starts_from_the_inviters_checkpoint_and_knows_all_names(club):
    ann = club.running["ann"] = Member("ann", club.directory)
    ann.key.parent.mkdir()
    members = {"ann": gb.Keypair.load_or_create(ann.key).peer_id}
    gb.Genesis(
        "club", [gb.Market("TEA")], members, witnesses=members.values(), checkpoint_every=8
    ).save(ann.network)
    ann.start("--listen", "127.0.0.1:0", "--alone")
    invitation = ann.ask("invite 2")["invitation"]
    club.run("bob", "join", invitation)
    for count in range(1, 21):
        club.trade("ann", "bob", final_count=count)

    cat = club.run("cat", "join", invitation)
    assert cat.ask("status")["can_sign"], "the prompt opens once the guest has caught up"
    assert cat.ask("status")["checkpoint"] and not (club.directory / "cat/checkpoint").exists()
    club.until(
        lambda: (
            [member["name"] for member in cat.ask("members")["members"]] == ["ann", "bob", "cat"]
        ),
        "cat knows all names",
    )

    dan = club.run("dan", "join", invitation)
    assert dan.process.wait() == 2 and "used up: it was for 2 guests" in dan.logged()
    assert not (club.directory / "dan").exists()


@pytest.mark.release
@pytest.mark.parametrize("accident", ["old copy", "lost store"])
def test_founder_signs_nothing_on_the_word_of_a_member_who_is_out_of_date(club, accident):
    folder, copy = club.directory / "ann", club.directory / "copy"
    invitation = club.run("ann", "start", "--listen", "127.0.0.1:0").read_invitation()
    start = "start", "--listen", invitation.partition("/")[0]
    club.run("bob", "join", invitation).ask("whoami")
    club.stop_all()
    shutil.copytree(folder, copy)
    ann = club.run("ann", *start)
    club.run("cat", "join", ann.read_invitation())  # although no member has confirmed her log
    club.trade("ann", "cat", final_count=1)
    club.running.pop("ann").leave()
    club.stop_all()

    remove_store(folder)
    if accident == "old copy":
        shutil.copy(copy / "me.db", folder)
    ann = club.run("ann", *start)
    assert not ann.ask("status")["can_sign"]
    club.run("bob", "join", invitation)
    ann.ask("wait peers 1 within 100")
    ann.ask("wait seconds 2")
    assert not ann.ask("status")["can_sign"]
    club.run("cat", "join", invitation)
    club.trade("ann", "bob", final_count=2)
    club.stop_all()
    assert club.run("ann", *start).read_invitation(), "the recovered store is trusted again"


def remove_store(folder):
    for file in folder.glob("me.db*"):
        file.unlink()


@pytest.mark.release
def test_guests_behind_routers_join_a_founder_who_gave_no_option(club):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet() as internet:
        server = internet.server()  # it has no default route
        invitation = club.run("ann", "start", prefix=server.prefix).read_invitation()
        assert invitation.startswith(f"{server.public_ip}:7000/")
        for name in "ben", "cat":
            club.run(name, "join", invitation, prefix=internet.laptop(kbit_per_s=1_000).prefix)
        club.trade("ben", "cat", final_count=1)

        club.running["ann"].ask("admit ben witness")
        dan = club.run("dan", "join", invitation, prefix=internet.laptop(kbit_per_s=1_000).prefix)
        club.until(lambda: "must approve: ben" in dan.logged(), "dan learns who must approve")
        (pending,) = club.running["ben"].ask("members")["changes"]
        club.running["ben"].ask(pending["command"])
        club.trade("dan", "cat", final_count=2)
        assert club.settlement("dan").keys() == {"ben", "cat", "dan"}


def test_founder_prints_her_lan_address_and_keeps_the_port_that_was_free(club):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet() as internet:
        prefix = internet.laptop(kbit_per_s=1_000).prefix
        for name, port in ("ann", 7000), ("eve", 7001):
            invitation = club.run(name, "start", prefix=prefix).read_invitation()
            assert invitation.startswith(f"192.168.0.2:{port}/")
        club.stop_all()
        invitation = club.run("eve", "start", prefix=prefix).read_invitation()
        assert invitation.startswith("192.168.0.2:7001/")


def make_four_witnesses(club, founder, machines):
    """Return the invitation, and the answer to the last `admit`."""
    invitation = club.run("ann", "start", prefix=founder.prefix).read_invitation()
    voters = [club.running["ann"]]
    guests = [club.run(name, "join", invitation, prefix=at.prefix) for name, at in machines.items()]
    for guest in guests:
        address = guest.ask("whoami")["address"]
        assert f"listens  at {address}" in guest.logged()
    for guest in guests:
        for voter in voters:
            answer = voter.ask(f"admit {guest.name} witness")
        voters.append(guest)
        club.until(
            lambda: all(votes_seen_by(voter) == len(voters) for voter in voters), "all of them vote"
        )
    return invitation, answer


def votes_seen_by(member):
    return sum(other.get("votes", False) for other in member.ask("members")["members"])


@pytest.mark.release
def test_lan_of_four_trades_without_its_founder_also_after_a_restart(club):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet(subnet="192.168.1") as lan:
        machines = {name: lan.server() for name in ("ben", "cat", "dan")}
        invitation, answer = make_four_witnesses(club, lan.server(), machines)
        assert "notice" not in answer
        club.running.pop("ann").kill()
        club.trade("ben", "cat", final_count=1)
        club.stop_all()
        machines["dan"] = lan.server()  # with another address
        for name, machine in machines.items():
            club.run(name, "join", invitation, prefix=machine.prefix)
        club.trade("cat", "dan", final_count=2)


@pytest.mark.release
def test_homes_become_witnesses_and_are_told_that_they_depend_on_the_founder(club):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet() as internet:
        machines = {name: internet.laptop(kbit_per_s=1_000) for name in ("ben", "cat", "dan")}
        _, answer = make_four_witnesses(club, internet.server(), machines)
        assert "depends on ann" in answer["notice"]
        club.trade("ben", "dan", final_count=1)
        for member in club.running.values():
            assert member.ask("status")["notice"] == answer["notice"]
            assert member.ask("health")["warnings"] == {"links": answer["notice"]}


@pytest.mark.release
def test_guest_can_decline_to_listen(club):
    invitation = club.run("ann", "start", "--listen", "127.0.0.1:0").read_invitation()
    assert club.run("bob", "join", invitation, "--no-listen").ask("whoami")["address"] is None
    cat = club.run("cat", "join", invitation, "--no-listen", "--listen", "127.0.0.1:0")
    assert cat.process.wait() == 2 and "give only one of them" in cat.logged()
