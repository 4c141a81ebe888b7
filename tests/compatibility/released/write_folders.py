"""Writes the member folders that a release's `start` and `join` leave behind.

``freeze.py`` runs it with the release's code. It needs root, for a network namespace.

``folders.tar.gz`` has a market that its founder runs:

    ann    the founder, on the second default port; she stopped while her invitation was open
    bob    a guest who has stopped, and has his own name for Ann
    José   a guest who was killed
    dan    a guest who has only a key, because he came after Ann had stopped

Bob has sold 1 to Ann and 1 to José, each at 100, and still offers 2 at 150.

``handed_over.tar.gz`` has a market that Ann has handed over to Bob:

    ann    the founder, now a plain member, whose folder still has a watermark
    bob    the sole witness, whose folder has had a watermark since the handover
    cat    a guest whom Bob has invited

Ann has sold 1 to Bob before the handover, and 1 to Cat after it.

``autopilot.tar.gz`` has a market whose sole seat the autopilot has passed on twice:

    ann    the founder, who handed over to Bob, and knows of nothing later
    bob    a volunteer who handed over to Cat
    cat    the sole witness, who began at Bob's checkpoint, and has filled the gap before it
    dan    a plain member who began at Cat's checkpoint, and whose gap is still open

Each has sold 1 to the next, while being the sole witness.
"""

from __future__ import annotations

from pathlib import Path

from compatibility.released.members import Members
from compatibility.released.write import write_json, write_tar

from bench.worlds._members import Member

TERMS = "--market", "HONEY", "--funds", "10", "6000"

LEAVE_GAPS_OPEN = """
from gossipbook.finality.sync.earlier_handovers import EarlierHandovers

EarlierHandovers._begin = lambda self: None
"""
"""A kill would leave a gap open too, but would have to win a race against the fetch."""


def write_member_folders(folder: Path, scratch: Path) -> None:
    with Members(scratch, isolated=True) as members:
        members.host("other")  # takes the first default port
        invitation = members.host("ann", *TERMS)
        members.stop("other")
        bob, _ = (members.run(name, "join", invitation) for name in ("bob", "José"))
        bob.ask("sell 2 150")
        bob.ask("name ann host")
        members.trade("bob", "ann", final_count=1)
        members.trade("bob", "José", final_count=2)
        bob.ask("wait seconds 2")  # so that José has stored the last seal
        members.running.pop("José").kill()
        members.stop("ann", "bob")
        members.fail("dan", "join", invitation)
    write_tar(folder / "folders.tar.gz", [scratch / name for name in ("ann", "bob", "José", "dan")])
    write_json(folder / "folders.json", {"invitation": invitation})


def write_handed_over_folders(folder: Path, scratch: Path) -> None:
    with Members(scratch, isolated=True) as members:
        first = members.host("ann", *TERMS)
        ann, bob = members.running["ann"], members.run("bob", "join", first)
        members.trade("ann", "bob", final_count=1)
        ann.ask("admit bob witness")
        members.until(bob, lambda member: witnesses_at(member) == {"ann", "bob"})
        for witness in ann, bob:
            witness.ask("demote ann")
        members.until(bob, lambda member: witnesses_at(member) == {"bob"})
        second = bob.ask("invite")["invitation"]
        members.run("cat", "join", second)
        members.trade("ann", "cat", final_count=2)
        members.stop("cat", "ann", "bob")
    write_tar(folder / "handed_over.tar.gz", [scratch / name for name in ("ann", "bob", "cat")])
    write_json(folder / "handed_over.json", {"bob": first, "cat": second})


def write_autopilot_folders(folder: Path, scratch: Path) -> None:
    with Members(scratch, isolated=True) as members:
        invitation, invitations = members.host("ann", *TERMS, "--autopilot"), {}
        for count, (giver, name) in enumerate([("ann", "bob"), ("bob", "cat")], 1):
            invitations[name] = invitation
            taker = members.run(name, "join", invitation, "--autopilot")
            members.trade(giver, name, final_count=count)
            taker.ask("wait seconds 6")  # until it counts as a volunteer
            members.stop(giver)
            assert witnesses_at(taker) == {name}
            invitation = taker.ask("invite")["invitation"]
        members.run("dan", "join", invitation, prelude=LEAVE_GAPS_OPEN)
        members.trade("cat", "dan", final_count=3)
        members.stop("dan", "cat")
    names = "ann", "bob", "cat", "dan"
    write_tar(folder / "autopilot.tar.gz", [scratch / name for name in names])
    write_json(folder / "autopilot.json", invitations | {"dan": invitation})


def witnesses_at(member: Member) -> set[str]:
    return {row["name"] for row in member.ask("members")["members"] if row["decides"]}
