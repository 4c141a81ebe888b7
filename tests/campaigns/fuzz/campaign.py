"""The fuzzing campaign: runs the targets under atheris, one process at a time.

Inputs that add coverage are saved in the corpus folder, and the next run starts from them. A seed
therefore repeats a run only on the same corpus, and a failure is replayed from its input.
"""

import importlib.util
import json
import re
import sys
from collections import Counter
from math import ceil
from pathlib import Path
from subprocess import PIPE, Popen

from campaigns.fuzz.seeds import write_seeds
from campaigns.fuzz.targets import TARGETS

TESTS = Path(__file__).parents[2]
RUN_INPUTS = 1_000_000
LIBFUZZER = ("-print_final_stats=1", "-timeout=30", "-rss_limit_mb=2048", "-verbosity=0")


def fuzz(seed, *, count=RUN_INPUTS, minutes=0, only="all", replay=None, folder=Path(".fuzz")):
    """Share the inputs of a run among the targets, or run one target on the file ``replay``."""
    if only not in TARGETS and (replay or only != "all"):
        raise SystemExit(f"{only!r} is no target: give --only with one of {', '.join(TARGETS)}")
    if replay:
        TARGETS[only].run(Path(replay).read_bytes())
        return Counter(inputs=1)
    if importlib.util.find_spec("atheris") is None:
        raise SystemExit("atheris is not installed: run pip install --group fuzz")
    names, counts = list(TARGETS) if only == "all" else [only], Counter()
    total = sum(TARGETS[name].share for name in names)
    command = [sys.executable, "-m", "campaigns.fuzz.libfuzzer"]
    with Popen(command, cwd=TESTS, stdin=PIPE, stdout=PIPE, text=True) as server:
        for name in names:
            flags = [
                f"-runs={ceil(min(count, RUN_INPUTS) * TARGETS[name].share / total)}",
                f"-max_total_time={ceil(60 * minutes / len(names))}",
                f"-seed={1 + seed % 2**30}",  # 0 would select a random one
            ]
            counts[name] = _fuzz_target(server, name, folder.resolve(), flags)
            print(f"{name}: {counts[name]:,} inputs", flush=True)
    return counts + Counter(inputs=counts.total())


def _fuzz_target(server: Popen, name: str, corpus: Path, flags: list[str]) -> int:
    """Run libFuzzer on a target, and return the number of inputs."""
    found, crashes, log = corpus / name, corpus / "crashes", corpus / f"{name}.log"
    if not found.exists():
        write_seeds(name, found)
    crashes.mkdir(exist_ok=True)
    own = f"-max_len={TARGETS[name].max_bytes}", f"-artifact_prefix={crashes}/{name}-", str(found)
    print(json.dumps([name, str(log), *LIBFUZZER, *flags, *own]), file=server.stdin, flush=True)
    exit_code = int(server.stdout.readline())
    output = log.read_text(errors="replace")
    advice = "".join(
        f"\nreproduce: python -m tests.campaigns fuzz --only {name} --replay {crash}"
        f"\nthen copy that file to tests/campaigns/fuzz/regressions/{name}/"
        for crash in re.findall(r"Test unit written to (.+)", output)
    )
    assert exit_code == 0, f"{output}\n{name}: exit code {exit_code}{advice}"
    return int(re.search(r"number_of_executed_units: *(\d+)", output)[1])
