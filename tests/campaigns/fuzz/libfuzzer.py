"""Runs one target under libFuzzer: ``python -m tests.campaigns.fuzz.libfuzzer NAME [FLAGS]``.

Only ``gossipbook`` is instrumented, so coverage of the targets and harnesses does not guide the
fuzzer. libFuzzer exits with code 0 after the requested runs, and with another code if an input
fails. ``python -m tests.campaigns fuzz`` is the front end that starts this program.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

import atheris

with atheris.instrument_imports(include=["gossipbook"]):
    from campaigns.fuzz.targets import TARGETS


def main() -> None:
    target = TARGETS[sys.argv.pop(1)]
    atheris.Setup(sys.argv, target.run)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
