"""One run in a process of its own: a request comes as a line of JSON, its answer goes the same way.

``rows.py`` starts this in a folder that holds the package under test beside today's worlds. The
process ends when its parent does.
"""

import json
import os
import sys
import traceback
from importlib import import_module
from math import isnan
from threading import Thread
from typing import Any

from bench.worlds import Lacks, Measures, Unsupported


def main() -> None:
    """Answer one request."""
    request = json.loads(sys.stdin.readline())
    # The parent keeps this input open, and never writes to it again.
    Thread(target=lambda: (sys.stdin.read(), os._exit(1)), daemon=True).start()
    answer_to, sys.stdout = sys.stdout, sys.stderr
    print(json.dumps(answer(request)), file=answer_to, flush=True)


def answer(request: dict[str, Any]) -> dict[str, Any]:
    """Return the run's "measures", what the package under test "lacks", or an "error"."""
    try:
        world = import_module(f"bench.worlds.{request['world']}")
        return {"measures": _without_nan(world.run(request["settings"], request["seed"]))}
    except Exception as error:
        return _failure(error)


def _without_nan(measures: Measures) -> Measures:
    """Replace by None each measure that this platform cannot give."""
    absent = [name for name, value in measures.items() if isinstance(value, float) and isnan(value)]
    return measures | dict.fromkeys(absent)


def _failure(error: BaseException) -> dict[str, str]:
    """Describe an expected failure in a sentence, and any other by its traceback."""
    cause = error
    while isinstance(cause, BaseExceptionGroup):  # of a nursery
        cause = cause.exceptions[0]
    if isinstance(cause, ModuleNotFoundError) and cause.name and "." not in cause.name:
        remedy = "install it there, in a checkout: pip install -e '.[dev,bench]'"
        return {"error": f"{sys.executable} cannot import {cause.name}; {remedy}"}
    if isinstance(cause, Lacks | ImportError):  # an older package may not have what worlds import
        return {"lacks": str(cause)}
    # Not imported at the top, where a missing dependency would leave the request without an answer.
    errors = sys.modules.get("gossipbook.errors")
    if isinstance(cause, Unsupported) or (errors and isinstance(cause, errors.UsageError)):
        return {"error": str(cause)}
    return {"error": "".join(traceback.format_exception(error))}


if __name__ == "__main__":
    main()
