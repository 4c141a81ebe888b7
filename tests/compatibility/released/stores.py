"""Finds and unpacks the stores that releases wrote, for the tests that open them."""

import gzip
import json
import subprocess
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

from click.testing import CliRunner
from compatibility.released.write import READ_AT_S, companions, open_store

import gossipbook as gb
from gossipbook.cli.app import gossipbook

HERE = Path(__file__).parent
RELEASES = sorted(path.parent for path in HERE.glob("*/keys.json"))
STORES = [path for release in RELEASES for path in sorted(release.glob("*.db.gz"))]
CONTINUED_STORES = [path for path in STORES if path.name in ("continued.db.gz", "listed.db.gz")]


class Released(NamedTuple):
    """An unpacked copy of a store, and the state that its release read from it."""

    store: Path
    tape: Path
    recorded: dict[str, Any]
    genesis: gb.Genesis
    keypair: gb.Keypair

    def opening(self, at_s: float = READ_AT_S, **options: Any) -> Any:
        """Return a context manager that opens the store's peer, by default without a transport."""
        return open_store(self.store, self.genesis, self.keypair, at_s, **options)


def load_store(packed: Path, folder: Path) -> Released:
    """Unpack a store into ``folder``, and read the files that belong to it."""
    base = packed.with_suffix("")
    recorded = read_json(base.with_suffix(".json"))
    keypair = gb.Keypair.from_seed(bytes.fromhex(recorded["seed"]))
    network_file = recorded.get("network_file", f"{recorded['peer']['network']}.network")
    genesis = gb.Genesis.load(packed.parent / network_file)
    for companion in companions(base, ".gz"):
        unpack(companion, folder)
    return Released(unpack(packed, folder), base.with_suffix(".tape"), recorded, genesis, keypair)


@asynccontextmanager
async def linked(*stores: Released) -> AsyncIterator[list[gb.Peer]]:
    """Open the peers of these stores, each of which dials the first."""
    network = gb.MemoryNetwork(seed=1)
    async with AsyncExitStack() as stack:
        peers = list[gb.Peer]()
        for index, released in enumerate(stores):
            transport, bootstrap = network.transport(str(index)), ["0"] if index else []
            opening = released.opening(transport=transport, bootstrap=bootstrap)
            peers.append(await stack.enter_async_context(opening))
        yield peers


def unpack(packed: Path, folder: Path) -> Path:
    """Decompress a file into ``folder``, and return its path there."""
    path = folder / packed.stem
    path.write_bytes(gzip.decompress(packed.read_bytes()))
    return path


def unpack_tar(packed: Path, folder: Path) -> None:
    """Extract the folders of an archive into ``folder``, with their modes."""
    subprocess.run(["tar", "xzf", packed, "-C", folder], check=True)


def read_json(path: Path) -> Any:
    """Read a JSON file, or else its compressed form."""
    if path.exists():
        return json.loads(path.read_text())
    return json.loads(gzip.decompress(Path(f"{path}.gz").read_bytes()))


def named(path: Path) -> str:
    """Return the test id of a fixture: its release and its name."""
    return f"{path.parent.name}/{path.name.removesuffix('.gz').removesuffix('.db')}"


def record_and_replay(store: Path) -> tuple[dict[str, Any], list[str]]:
    """Record a new tape, and return the report of its replay and the lines of its trades."""
    tape, trades = store.with_name("new.tape"), store.with_name("trades.csv")
    command("record", store, "--output", tape)
    report = json.loads(command("replay", tape, "--json", "--trades", trades))
    return report, trades.read_text().splitlines()


def recorded_trades(recorded: dict[str, Any]) -> list[str]:
    """Return the lines that a release's `replay --trades` wrote, with today's columns. Before 0.17,
    no order had a reference.
    """
    header, *rows = recorded["trades"]
    if header.endswith(",maker_ref"):
        return [header, *rows]
    return [f"{header},taker_ref,maker_ref", *[f"{row},," for row in rows]]


def command(*arguments: object) -> str:
    """Run a subcommand in this process, and return its stdout."""
    result = CliRunner().invoke(gossipbook, [str(argument) for argument in arguments])
    assert result.exit_code == 0, result.output
    return result.stdout
