"""`gossipbook start` and `join`: their folders, their output, and what they refuse."""

import json
import os
import shutil
import subprocess
import sys

import pytest
import trio
from click.testing import CliRunner
from support.programs import ROOT, run_python
from unit.peer.folder.markets import handed_over

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands import join
from gossipbook.cli.commands.start import make_market
from gossipbook.finality.signing.evidence import FileState
from gossipbook.peer.folder import joining
from gossipbook.peer.folder.founding import found
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.resuming import Member
from gossipbook.transport.join_frames import Waiting, Welcome

INVITATION = f"127.0.0.1:1/{'a' * 32}"
START = "-m", "gossipbook", "start", "--as", "ann", "--listen", "127.0.0.1:0"


@pytest.fixture
def ann(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folder = MemberFolder(tmp_path / "ann")
    trio.run(found, folder, make_market("HONEY", ("10", "6000")), "ann")
    return folder


def error_of(line, status=2):
    result = CliRunner().invoke(gossipbook, line.split())
    assert result.exit_code == status, result.output
    return " ".join(result.output.split())


@pytest.mark.parametrize("command", ["start", f"join {INVITATION}"])
def test_contradicting_options_of_the_autopilot_create_nothing(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert "contradicts" in error_of(f"{command} --as bob --autopilot --no-autopilot")
    assert not any(tmp_path.iterdir())


def test_founder_is_the_only_member_and_witness_and_her_new_store_is_not_lost(ann, tmp_path):
    genesis, key = gb.Genesis.load(ann.network), gb.Keypair.load(ann.key).peer_id
    assert genesis.witnesses == genesis.members == (key,) and genesis.names == {key: "ann"}
    assert trio.run(Member.load, ann).evidence.state is FileState.UNTOUCHED
    assert [*tmp_path.iterdir()] == [ann.path] and ann.path.stat().st_mode & 0o077 == 0


def test_alone_is_refused_with_a_store_from_a_backup(ann):
    error_of("backup ann/me.db copy", status=0)
    shutil.copy("copy/me.db", ann.store)
    assert "could fork your log" in error_of("start --as ann --listen 127.0.0.1:0 --alone")


@pytest.mark.parametrize("terms", ["--market TEA", "--funds 10 5000", "--patient"])
def test_other_terms_are_not_silently_ignored_on_resuming(ann, terms):
    assert "holds the market HONEY" in error_of(f"start --as ann {terms}")


def test_patient_market_is_started_and_resumed_with_or_without_the_option(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    markets = []
    monkeypatch.setattr(
        "gossipbook.cli.commands.start.run_member",
        lambda member, *_, **__: markets.append(member.genesis.markets[0]),
    )
    for option in ("--patient", "--patient", ""):
        error_of(f"start --as ann --listen 127.0.0.1:0 {option}", status=0)
    assert [market.patient for market in markets] == [True] * 3


@pytest.mark.parametrize(
    ("command", "remedy"),
    [("start", "gossipbook continue"), (f"join {INVITATION}", "invite ann lost-key")],
)
def test_store_without_its_key_is_left_alone(ann, command, remedy):
    ann.key.unlink()
    assert remedy in error_of(f"{command} --as ann")
    assert ann.store.exists() and not ann.key.exists()


@pytest.mark.parametrize("command", ["start", f"join {INVITATION}"])
def test_unrelated_folder_is_left_alone(ann, tmp_path, command):
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "cat.jpg").touch()
    assert "is not a member's folder" in error_of(f"{command} --as photos")
    assert os.listdir("photos") == ["cat.jpg"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("start --as bob --funds ten 5", "ten"),
        ("start --as bob --rate 5", "require --bot"),
        ("start --as ../bob", "is not allowed"),
        (f"join {INVITATION} --as NAME", "replace NAME with your own name"),
        (f"join {INVITATION[:-1]} --as bob", "incomplete"),
        ("start --as bob --listen 127.0.0.1:99999", "outside 1 to 65535"),
        (f"join {INVITATION} --as bob --web nonsense", "not HOST:PORT"),
        (f"join {INVITATION} {INVITATION} --as bob", "too many arguments"),
        (f"join {INVITATION} --as Mary Ann", "--as Mary-Ann"),
        (f"join {INVITATION[:-12]} {INVITATION[-12:]} --as bob", "an invitation has no spaces"),
        (f"join bob --as {INVITATION}", "does not belong here"),
        (f"start --as bob --join {INVITATION}", "run `gossipbook join INVITATION`"),
        (INVITATION, "run `gossipbook join INVITATION`"),
        (f"start --as bob --web {INVITATION}", "does not belong here"),
        (f"start --as bob --metrics {INVITATION}", "does not belong here"),
        (f"start --as bob --rate {INVITATION}", "does not belong here"),
        (f"start {INVITATION}", "does not belong here"),
        (f"members {INVITATION}", "does not belong here"),
        (f"join {INVITATION} --as bob --alone", "for the folder of a sole witness"),
        ("start bob", "a name follows --as"),
        ("peer", "run `gossipbook start`"),
    ],
)
def test_invalid_command_creates_nothing(ann, line, error):
    message = error_of(line)
    assert error in message and INVITATION[-12:] not in message
    assert os.listdir() == ["ann"]


def test_members_of_a_store_have_the_names_of_the_network_file(ann):
    (member,) = json.loads(error_of("members ann/me.db --json", status=0))["members"]
    assert member["name"] == "ann"


def test_absent_inviter_is_a_temporary_failure(ann):
    assert "nobody answers at 127.0.0.1:1" in error_of(f"join {INVITATION} --as bob", status=75)


def test_guest_runs_its_peer_with_the_checkpoint_of_the_inviter(ann, monkeypatch):
    checkpoint, started = f"7:{'ab' * 32}", []
    replies = [Waiting("ben\x1b[2J must approve"), Welcome(ann.network.read_text(), checkpoint)]

    async def ask_inviter(*_, **__):
        return replies.pop(0)

    monkeypatch.setattr(joining, "ask_inviter", ask_inviter)
    monkeypatch.setattr(joining, "FIRST_PAUSE_S", 0)
    monkeypatch.setattr(join, "run_member", lambda member, *_, **__: started.append(member))
    assert error_of(f"join {INVITATION} --as bob", status=0) == r"waiting: ben\x1b[2J must approve"
    replies.append(Waiting("the first run ended before it had caught up"))
    error_of(f"join {INVITATION} --as bob", status=0)
    assert [member.evidence.state for member in started] == [FileState.NEW, FileState.UNMARKED]
    assert started[1].folder.checkpoint.read_text().strip() == checkpoint


@pytest.mark.long
@pytest.mark.release
def test_greeting_follows_the_present_role_and_not_the_command(tmp_path, monkeypatch):
    def output_of(*words):
        done = run_python("-m", "gossipbook", *words, cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        return done.stdout

    monkeypatch.chdir(tmp_path)
    invitation, address = trio.run(handed_over)
    for command in ["join", invitation], ["start"]:
        printed = output_of(*command, "--as", "bob")
        assert "you alone" in printed and f"gossipbook join {address}/" in printed
    assert "whose witnesses are bob" in output_of("start", "--as", "ann")
    shutil.copytree("bob", "moved")
    assert "start once with --alone" in output_of("join", invitation, "--as", "moved")
    printed = output_of("join", invitation, "--as", "moved", "--alone", "--no-listen")
    assert "you alone" in printed and "guests cannot dial this peer" in printed


@pytest.mark.long
def test_command_to_join_goes_to_a_pipe_with_the_advertised_address_and_not_to_the_log(tmp_path):
    done = run_python(*START, "--advertise", "ann.example.org:9", "--log-level=debug", cwd=tmp_path)
    witness, _, invite, *_ = done.stdout.splitlines()
    assert "you alone" in witness
    command, code = invite.removesuffix(" --as NAME").split("/")
    assert command == "invite   gossipbook join ann.example.org:9"
    assert len(code) == 32 and code not in done.stderr and "is open" in done.stderr


@pytest.mark.long
def test_no_invitation_is_printed_into_the_journal_of_systemd(tmp_path):
    with open(tmp_path / "journal", "w") as journal:
        status = os.fstat(journal.fileno())
        variables = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}", "PYTHONPATH": str(ROOT)}
        subprocess.run(
            [sys.executable, *START],
            cwd=tmp_path,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=journal,
            stderr=journal,
            check=True,
        )
    logged = (tmp_path / "journal").read_text()
    assert "gossipbook ask ann/me.db invite" in logged and "gossipbook join" not in logged
