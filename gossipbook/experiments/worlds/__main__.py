"""Child process of one benchmark run: reads a JSON request on stdin, prints the JSON result.

``rows.py`` starts it in a directory that holds the package under test and the current harnesses. It
exits when its parent does.
"""

import json
import os
import sys
import traceback
from importlib import import_module
from math import isnan
from threading import Thread
from typing import Any

from gossipbook.experiments.worlds import Measures, MissingFeature, Unsupported, module_of


def main() -> None:
    """Execute one request."""
    request = json.loads(sys.stdin.readline())
    # The parent keeps stdin open without writing, so end of file means that the parent has exited.
    Thread(target=lambda: (sys.stdin.read(), os._exit(1)), daemon=True).start()
    output, sys.stdout = sys.stdout, sys.stderr
    print(json.dumps(execute(request)), file=output, flush=True)


def execute(request: dict[str, Any]) -> dict[str, Any]:
    """Run the requested harness, and return a dict with one key. The key is "measures" on success,
    "lacks" if a required feature is missing, and "error" otherwise.
    """
    try:
        world = import_module(module_of(request["world"]))
        return {"measures": _without_nan(world.run(request["settings"], request["seed"]))}
    except Exception as error:
        return _failure(error)


def _without_nan(measures: Measures) -> Measures:
    """Replace each NaN with None. NaN marks a measure that is unavailable on this platform."""
    absent = [name for name, value in measures.items() if isinstance(value, float) and isnan(value)]
    return measures | dict.fromkeys(absent)


def _failure(error: BaseException) -> dict[str, str]:
    """Describe a run's failure: an expected error in one sentence, and any other error by its
    traceback.
    """
    cause = error
    while isinstance(cause, BaseExceptionGroup):  # raised by a nursery
        cause = cause.exceptions[0]
    if isinstance(cause, ModuleNotFoundError) and cause.name and "." not in cause.name:
        remedy = "install it there, in a checkout: pip install -e '.[dev,bench]'"
        return {"error": f"{sys.executable} cannot import {cause.name}; {remedy}"}
    if isinstance(
        cause, MissingFeature | ImportError
    ):  # an older package may lack an imported name
        return {"lacks": str(cause)}
    # Not imported at the top, where a missing dependency would crash the process without a result.
    errors = sys.modules.get("gossipbook.errors")
    if isinstance(cause, Unsupported) or (errors and isinstance(cause, errors.UsageError)):
        return {"error": str(cause)}
    return {"error": "".join(traceback.format_exception(error))}


if __name__ == "__main__":
    main()
