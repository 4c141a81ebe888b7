"""The peer in node/ passes the published vectors.

Unlike the reference models, it shares no decoder with the library. Change it only by following
docs/reference/wire.md, so that it keeps showing the gaps of that page.
"""

import shutil
import subprocess

import pytest
from blake3 import blake3
from compatibility.vectors.files import FOLDER, read
from second_peer.process import SOURCE

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js"),
]


def test_second_peer_passes_every_vector_that_needs_no_seal() -> None:
    files = "matching", "payloads", "labels", "signatures"
    cases = [case for file in files for case in read(file)["cases"]]
    expected = [case["name"] for case in cases if not case.get("revisions")]
    assert node("vectors.mjs", str(FOLDER)) == expected


def test_second_peer_hashes_like_blake3_at_the_ends_of_blocks_and_chunks() -> None:
    sizes = [0, 1, 63, 64, 65, 1_023, 1_024, 1_025, 2_048, 2_049, 7_169, 65_536]
    program = f"""
        import {{ blake3 }} from "./blake3.mjs";
        for (const size of {sizes})
          console.log(blake3(Buffer.alloc(size).map((_, at) => at % 251)).toString("hex"));
    """
    expected = [blake3(bytes(at % 251 for at in range(size))).hexdigest() for size in sizes]
    assert node("--input-type=module", "--eval", program) == expected


def node(*arguments: str) -> list[str]:
    return subprocess.check_output(["node", *arguments], cwd=SOURCE, text=True).splitlines()
