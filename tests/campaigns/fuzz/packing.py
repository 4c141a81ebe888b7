"""The scripts of the target ``protocol``, without witnesses and with tiny windows.

A fuzzer's inputs are short and mostly send messages, so they leave little to pack. These scripts
are drawn from a seed instead. They are longer, and have more orders.
"""

from collections import Counter
from random import Random

from campaigns.fuzz import script
from campaigns.fuzz.script import LEDGER_SEEDS, STEPS, Kind
from support.tiny_windows import with_tiny_windows

SCRIPT_BYTES = (200, 600, 1_500)
FAVOURED_STEPS = ("submit", "submit", "send_entries", "wait")
FAVOURED_SHARE = 0.3
"""The bytes that select a favoured step, wherever they are not consumed as a parameter."""


@with_tiny_windows
def play_tiny(seed: int, *, size: int = 20) -> Counter[str]:
    """Play ``size`` scripts. Raises AssertionError if an invariant is violated."""
    for number in range(size):
        data = draw_script(Random(f"script {seed} {number}"))
        try:
            script.play(data)
        except Exception as error:
            error.add_note(f"script {number}: {data.hex()}")
            raise
    return Counter(scripts=size)


def draw_script(random: Random) -> bytes:
    """Return a script for the open network, which has no witnesses."""
    data = bytearray(
        [random.randrange(256) & ~Kind.MEMBERS_ONLY.value, random.randrange(LEDGER_SEEDS)]
    )
    for _ in range(random.choice(SCRIPT_BYTES)):
        if random.random() < FAVOURED_SHARE:
            side = random.choice((0, 3)) << 6
            data.append(side | STEPS.index(random.choice(FAVOURED_STEPS)))
        else:
            data.append(random.randrange(256))
    return bytes(data)
