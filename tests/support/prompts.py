"""Runs the `gossipbook peer` commands of a page, and compares the answers that it shows."""

import re
from contextlib import contextmanager

from support.plain_market import Terminals

LAUNCHER = """
import runpy, sys
sys.argv.insert(1, "peer")
runpy.run_module("gossipbook", run_name="__main__")
"""


@contextmanager
def prompts_of(text, folder):
    """Start the peers of a text's commands, whose prompts first wait until they have caught up."""
    (folder / "launcher.py").write_text(LAUNCHER)
    with Terminals(folder, "launcher.py") as terminals:
        for name, options in re.findall(r"(?m)^    (\w+)\$ gossipbook peer \1 (.*)", text):
            terminals.start(name, *options.split())
            terminals.type(name, "wait caught-up")
        yield terminals


def dialogues_in(text):
    """Return each block that shows a prompt, as its typed lines with the lines of their answers."""
    blocks = re.findall(r"(?m)^    TEA> .*\n(?:    .*\n)*", text)
    turns = [[turn.splitlines() for turn in block.split("    TEA> ")[1:]] for block in blocks]
    return [[(typed, [line[4:] for line in shown]) for typed, *shown in block] for block in turns]


def expect(terminals, name, typed, shown):
    """Type a line, and wait for the lines shown. A key at the end of one is not compared."""
    terminals.type(name, typed)
    for line in shown:
        terminals.wait_for_text(name, re.sub(r"[0-9a-f]{8}\)?$", "", line))
