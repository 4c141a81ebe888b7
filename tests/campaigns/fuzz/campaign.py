"""The fuzzing campaign: runs the targets under atheris, one process at a time.

Inputs that add coverage are saved in the corpus folder, and the next round starts from them. A seed
therefore repeats a round only on the same corpus, and a failure is replayed from its input.
"""

import importlib.util
import re
import subprocess
import sys
from collections import Counter
from math import ceil
from pathlib import Path

from campaigns.fuzz.seeds import write_seeds
from campaigns.fuzz.targets import TARGETS

TESTS = Path(__file__).parents[2]
ROUND_INPUTS = 1_000_000
LIBFUZZER = ("-print_final_stats=1", "-timeout=30", "-rss_limit_mb=2048", "-verbosity=0")


def fuzz(seed, *, count=ROUND_INPUTS, minutes=0, only="all", replay=None, folder=Path(".fuzz")):
    """Share a round of inputs among the targets, or run one target on the file ``replay``."""
    if only not in TARGETS and (replay or only != "all"):
        raise SystemExit(f"{only!r} is no target: give --only with one of {', '.join(TARGETS)}")
    if replay:
        TARGETS[only].run(Path(replay).read_bytes())
        return Counter(inputs=1)
    if importlib.util.find_spec("atheris") is None:
        raise SystemExit("atheris is not installed: run pip install -e '.[fuzz]'")
    names, counts = list(TARGETS) if only == "all" else [only], Counter()
    share = sum(TARGETS[name].per_mille for name in names)
    for name in names:
        flags = [
            f"-runs={ceil(min(count, ROUND_INPUTS) * TARGETS[name].per_mille / share)}",
            f"-max_total_time={ceil(60 * minutes / len(names))}",
            f"-seed={1 + seed % 2**30}",  # 0 would select a random one
        ]
        counts[name] = _fuzz_target(name, folder.resolve(), flags)
        print(f"{name}: {counts[name]:,} inputs", flush=True)
    return counts + Counter(inputs=counts.total())


def _fuzz_target(name: str, corpus: Path, flags: list[str]) -> int:
    """Run libFuzzer on a target, and return the number of inputs."""
    found, crashes = corpus / name, corpus / "crashes"
    if not found.exists():
        write_seeds(name, found)
    crashes.mkdir(exist_ok=True)
    command = [sys.executable, "-m", "campaigns.fuzz.libfuzzer", name, *LIBFUZZER, *flags]
    command += [f"-max_len={TARGETS[name].max_bytes}", f"-artifact_prefix={crashes}/{name}-", found]
    ended = subprocess.run(command, cwd=TESTS, stderr=subprocess.PIPE, text=True, check=False)
    advice = "".join(
        f"\nreproduce: python -m tests.campaigns fuzz --only {name} --replay {crash}"
        f"\nthen copy that file to tests/campaigns/fuzz/regressions/{name}/"
        for crash in re.findall(r"Test unit written to (.+)", ended.stderr)
    )
    assert ended.returncode == 0, f"{ended.stderr}\n{name}: exit code {ended.returncode}{advice}"
    return int(re.search(r"number_of_executed_units: *(\d+)", ended.stderr)[1])
