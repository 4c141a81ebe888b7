"""A forked child neither holds nor releases its parent's locks and sockets."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.repetition import distinct
from support.store_files import opened
from support.store_ledgers import block, blocks_in

pytestmark = pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")

PRELUDE = """
import os, sys
from pathlib import Path

sys.path[:0] = {search_path!r}

from gossipbook.errors import StoreError
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile
from reference.authors import GENESIS
from support.store_files import OWNER, written_by

path, log = Path(sys.argv[1]), written_by(1, 4)

def fork_idle_child():
    started, notify = os.pipe()
    if os.fork() == 0:
        os.write(notify, b"!")
        os.read(0, 1)  # until the test closes stdin
        os._exit(0)
    os.read(started, 1)
"""


def start(program: str, path: Path) -> subprocess.Popen[bytes]:
    """Run a program in a new process. The idle child that it forks lives until the ``with`` block
    ends.
    """
    source = PRELUDE.format(search_path=sys.path) + program
    return subprocess.Popen([sys.executable, "-c", source, str(path)], stdin=subprocess.PIPE)


CLOSED_THEN_KILLED = """
file = LogFile(path, GENESIS, OWNER)
fork_idle_child()
file.close()
file = LogFile(path, GENESIS, OWNER)
file.append(Write(log))
fork_idle_child()
os.kill(os.getpid(), 9)
"""


@pytest.mark.long
def test_lock_ends_when_the_parent_closes_the_store_or_is_killed(tmp_path: Path) -> None:
    with start(CLOSED_THEN_KILLED, tmp_path / "peer.db") as parent:
        assert parent.wait() == -9
        assert len(opened(tmp_path / "peer.db").entries) == 4


CHILD_EXITS = """
file = LogFile(path, GENESIS, OWNER)
file.append(Write(log[:2]))
if os.fork() == 0:
    {cleanup}
    sys.exit()
assert os.wait()[1] == 0
try:
    LogFile(path, GENESIS, OWNER)
except StoreError as error:
    assert "in use by another peer" in str(error), error
    file.append(Write(log[2:]))
    os.kill(os.getpid(), 9)
"""


@pytest.mark.long
@pytest.mark.parametrize("cleanup", distinct(["pass", "del file", "file.close()"], in_ci=1))
def test_exiting_child_leaves_lock_and_write_ahead_log_alone(tmp_path: Path, cleanup: str) -> None:
    with start(CHILD_EXITS.format(cleanup=cleanup), tmp_path / "peer.db") as parent:
        assert parent.wait() == -9
    assert len(opened(tmp_path / "peer.db").entries) == 4


CHILD_UNWINDS = """
import trio
import gossipbook as gb

async def main():
    try:
        async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
            await store.write(Write(log[:2]))
            if os.fork() == 0:
                await store.write(Write(log[2:]))
                os._exit(1)
            assert os.wait()[1] == 0
            await store.write(Write(log[2:]))
            os.kill(os.getpid(), 9)
    except StoreError as error:
        os._exit(0 if "after a fork" in str(error) else 1)

import signal
signal.alarm(20)
trio.run(main)
"""


@pytest.mark.long
def test_child_cannot_write_through_the_parents_store(tmp_path: Path) -> None:
    with start(CHILD_UNWINDS, tmp_path / "peer.db") as parent:
        assert parent.wait() == -9
    assert len(opened(tmp_path / "peer.db").entries) == 4


CHILD_USES_LEDGER = """
import signal
import trio
import gossipbook as gb
from support.store_ledgers import block

async def main():
    try:
        async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
            await store.ledger.put([block(1)])
            if os.fork() == 0:
                await store.ledger.put([block(2)])
                os._exit(1)
            assert os.wait()[1] == 0
            await store.ledger.put([block(3)])
    except StoreError as error:
        os._exit(0 if "after a fork" in str(error) else 1)

signal.alarm(20)
trio.run(main)
"""


@pytest.mark.long
def test_child_cannot_write_through_the_parents_ledger(tmp_path: Path) -> None:
    with start(CHILD_USES_LEDGER, tmp_path / "peer.db") as parent:
        assert parent.wait() == 0
    assert blocks_in(tmp_path / "peer.db.ledger") == [block(1), block(3)]


LISTENERS = """
import socket
import trio
import gossipbook as gb
from gossipbook.cli.prompt.control_socket import listen

async def main():
    key = gb.Keypair.generate()
    transport = gb.TlsTransport(listen="127.0.0.1:0")
    async with gb.open_peer(GENESIS, key, transport=transport) as peer, listen(str(path)):
        address = str(peer.address)
        fork_idle_child()
    async with gb.open_peer(GENESIS, key, transport=gb.TlsTransport(listen=address)):
        pass
    with socket.socket(socket.AF_UNIX) as client:
        assert client.connect_ex(str(path)) != 0, "the control socket still accepts"

trio.run(main)
"""


@pytest.mark.long
def test_forked_child_does_not_hold_the_port_or_the_control_socket(tmp_path: Path) -> None:
    with start(LISTENERS, tmp_path / "s") as parent:
        assert parent.wait() == 0
