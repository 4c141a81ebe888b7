"""Writes the member folders that a release's `start` and `join` leave behind.

``freeze.py`` runs it with the release's code. It needs root, for a network namespace.

    ann    the founder, on the second default port; she stopped while her invitation was open
    bob    a guest who has stopped, and has his own name for Ann
    José   a guest who was killed
    dan    a guest who has only a key, because he came after Ann had stopped

Bob has sold 1 to Ann and 1 to José, each at 100, and still offers 2 at 150.
"""

from __future__ import annotations

from pathlib import Path

from compatibility.released.members import Members
from compatibility.released.write import write_json, write_tar

TERMS = "--market", "HONEY", "--funds", "10", "6000"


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
