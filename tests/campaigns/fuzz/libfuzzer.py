"""A fork server that runs targets under libFuzzer, for ``python -m tests.campaigns fuzz``.

Each input line is a JSON list of a target, a log file and libFuzzer's arguments. The answer is the
exit code, which is 0 unless an input fails. Instrumenting takes several seconds, and libFuzzer ends
its process, so each target gets a fork.

Only ``gossipbook`` is instrumented, so coverage of the targets and harnesses does not guide the
fuzzer.
"""

import json
import os
import sys

import atheris

with atheris.instrument_imports(include=["gossipbook"]):
    from campaigns.fuzz.targets import TARGETS


def main() -> None:
    for name, log_path, *arguments in map(json.loads, sys.stdin):
        if not os.fork():
            with open(log_path, "w") as log:
                for stream in (sys.stdout, sys.stderr):
                    os.dup2(log.fileno(), stream.fileno())
            atheris.Setup([name, *arguments], TARGETS[name].run)
            atheris.Fuzz()  # never returns
        print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)


if __name__ == "__main__":
    main()
