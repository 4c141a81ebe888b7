"""`gossipbook start` and `join`: their folders, their output, and what they refuse."""

import json
import os
import shutil
import subprocess
import sys
import time
from dataclasses import replace

import pytest
import trio
from click.testing import CliRunner
from support.programs import ROOT, run_python

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands import join, start
from gossipbook.cli.commands.start import make_market
from gossipbook.folder import joining
from gossipbook.folder.founding import COPIED, LOST, doubt_about, found
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.watermark import Watermark
from gossipbook.transport.join_frames import Waiting, Welcome

INVITATION = f"127.0.0.1:1/{'a' * 32}"
START = "-m", "gossipbook", "start", "--as", "ann", "--listen", "127.0.0.1:0"


@pytest.fixture
def ann(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folder = MemberFolder(tmp_path / "ann")
    trio.run(found, folder, make_market("HONEY", ("10", "6000")), "ann")
    return folder


def doubt_of(folder):
    return doubt_about(folder, Watermark.read(folder))


def error_of(line, status=2):
    result = CliRunner().invoke(gossipbook, line.split())
    assert result.exit_code == status, result.output
    return " ".join(result.output.split())


def test_founder_is_the_only_member_and_witness_and_her_new_store_is_not_lost(ann, tmp_path):
    genesis, key = gb.Genesis.load(ann.network), gb.Keypair.load(ann.key).peer_id
    assert genesis.witnesses == genesis.members == (key,) and genesis.names == {key: "ann"}
    assert not doubt_of(ann)
    assert [*tmp_path.iterdir()] == [ann.path] and ann.path.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("content", [None, b"", b"not a database" * 100])
def test_missing_empty_or_corrupt_store_is_lost(ann, content):
    ann.store.unlink()
    if content is not None:
        ann.store.write_bytes(content)
    assert doubt_of(ann) == LOST
    assert "--alone could fork your log" in error_of("start --as ann --alone")


def test_store_from_a_backup_counts_as_lost(ann):
    error_of("backup ann/me.db copy", status=0)
    shutil.copy("copy/me.db", ann.store)
    assert doubt_of(ann) == LOST


def test_after_a_crash_the_store_must_have_reached_the_watermark(ann):
    running = replace(Watermark.read(ann), store_times=None)
    for bounds, doubt in ({}, ()), ({"seal_number": 1}, COPIED), ({"log_length": 1}, LOST):
        replace(running, **bounds).write(ann)
        assert doubt_of(ann) == doubt


def test_restored_watermark_confirms_nothing_but_keeps_its_bounds(ann):
    replace(Watermark.read(ann), seal_number=7).write(ann)
    fields = json.loads(ann.watermark.read_text())
    ann.watermark.write_text(json.dumps(fields | {"written_ns": fields["written_ns"] - 10**10}))
    assert doubt_of(ann) == COPIED and Watermark.read(ann).seal_number == 7


@pytest.mark.parametrize("content", ["", "[]", '{"written_ns": 0, "log_length": "x"}', "\xff"])
def test_corrupt_watermark_confirms_nothing(ann, content):
    ann.watermark.write_text(content, "latin-1")
    assert doubt_of(ann) == COPIED


@pytest.mark.parametrize("restored", ["nothing", "folder", "store", "key"])
def test_double_sign_check_is_skipped_only_with_the_files_of_the_last_run(
    ann, monkeypatch, restored
):
    started = []
    monkeypatch.setattr(
        start, "run_with_options", lambda _, open_peer, **__: started.append(open_peer.__self__)
    )
    shutil.copytree("ann", "copy")
    time.sleep(0.02)  # file times advance in ticks of up to 10 ms
    if restored == "folder":
        shutil.rmtree("ann")
        shutil.copytree("copy", "ann")
    elif restored != "nothing":
        shutil.copy2(f"copy/{getattr(ann, restored).name}", "ann")
    for _ in "first start", "next start, though no member has confirmed the log":
        error_of("start --as ann --listen 127.0.0.1:0", status=0)
    is_intact = restored == "nothing"
    assert [(run.alone, run.rejoin) for run in started] == [(is_intact, not is_intact)] * 2


@pytest.mark.parametrize("terms", ["--market TEA", "--funds 10 5000"])
def test_other_terms_are_not_silently_ignored_on_resuming(ann, terms):
    assert "holds the market HONEY" in error_of(f"start --as ann {terms}")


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
    monkeypatch.setattr(join, "run_with_options", lambda options, **_: started.append(options))
    assert error_of(f"join {INVITATION} --as bob", status=0) == r"waiting: ben\x1b[2J must approve"
    replies.append(Waiting("the first run ended before it had caught up"))
    error_of(f"join {INVITATION} --as bob", status=0)
    assert [(options.checkpoint, options.rejoin) for options in started] == [(checkpoint, True)] * 2
    assert "repeat `gossipbook join`" in error_of("start --as bob")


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
