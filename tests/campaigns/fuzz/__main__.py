"""Coverage-guided fuzzing: ``python -m tests.campaigns.fuzz --inputs 10000000``.

The targets in ``targets`` run under atheris, one process at a time, in rounds of a million inputs
in total. Inputs that add coverage are saved in the corpus folder, so the next run starts from them,
even after an interruption. The first failing input ends the run with exit code 1, and prints the
command that reproduces it. Arguments after ``--`` are passed to libFuzzer (``-- -seed=1``).
"""

from __future__ import annotations

import argparse
import importlib.util
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

from campaigns.fuzz.seeds import write_seeds
from campaigns.fuzz.targets import TARGETS

TESTS = Path(__file__).parents[2]
ROUND_INPUTS = 1_000_000
LIBFUZZER = ("-print_final_stats=1", "-timeout=30", "-rss_limit_mb=2048", "-verbosity=0")


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.campaigns.fuzz", description="Fuzz gossipbook."
    )
    parser.add_argument("--target", default="all", choices=["all", *TARGETS])
    parser.add_argument("--inputs", type=int, default=ROUND_INPUTS, help="total (%(default)s)")
    parser.add_argument("--corpus", type=Path, default=Path(".fuzz"))
    parser.add_argument("--reproduce", type=Path, metavar="FILE", help="run the target on FILE")
    parser.add_argument("libfuzzer", nargs="*", help="after --: arguments for libFuzzer")
    options = parser.parse_args(arguments)
    if options.reproduce is not None:
        if options.target == "all":
            parser.error("--reproduce needs the target: --target NAME")
        TARGETS[options.target].run(options.reproduce.read_bytes())
        print(f"{options.target}: {options.reproduce} passes")
        return 0
    if importlib.util.find_spec("atheris") is None:
        parser.error("atheris is not installed: run pip install -e '.[fuzz]'")
    names = list(TARGETS) if options.target == "all" else [options.target]
    share = sum(TARGETS[name].per_mille for name in names)
    for done in range(0, options.inputs, ROUND_INPUTS):
        inputs = min(ROUND_INPUTS, options.inputs - done)
        for name in names:
            runs = -(-inputs * TARGETS[name].per_mille // share)
            if not _fuzz(name, runs, options.corpus.resolve(), options.libfuzzer):
                return 1
    print("no failure")
    return 0


def _fuzz(name: str, runs: int, corpus: Path, libfuzzer: Sequence[str]) -> bool:
    """Run a target on ``runs`` inputs, and return whether all of them passed."""
    print(f"{name}: {runs:,} inputs", flush=True)
    found, crashes = corpus / name, corpus / "crashes"
    if not found.exists():
        write_seeds(name, found)
    crashes.mkdir(exist_ok=True)
    before = {*crashes.iterdir()}
    command = [sys.executable, "-m", "campaigns.fuzz.libfuzzer", name, *LIBFUZZER, f"-runs={runs}"]
    command += [f"-max_len={TARGETS[name].max_bytes}", f"-artifact_prefix={crashes}/{name}-"]
    command += [*libfuzzer, str(found)]
    ended = subprocess.run(command, cwd=TESTS, stderr=subprocess.PIPE, text=True, check=False)
    if ended.returncode == 0:
        return True
    print(f"{ended.stderr}\nFAILED: {name} ended with code {ended.returncode}")
    for crash in {*crashes.iterdir()} - before:
        print(
            f"rerun: python -m tests.campaigns.fuzz --target {name} --reproduce {crash}\n"
            f"then copy that file to tests/campaigns/fuzz/regressions/{name}/ as a regression test"
        )
    return False


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted; progress is saved in the corpus folder")
