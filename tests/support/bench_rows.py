"""Sample benchmark rows, for the tests of tables and figures."""

from typing import Any

from gossipbook.experiments.rows import Row


def row(*, commit: str = "new", seed: int = 1, **values: Any) -> Row:
    named = {name.replace("__", "."): value for name, value in values.items()}
    return {"run": "", "world": "simulated", "commit": commit, "seed": seed, **named}


ROWS = [
    row(seed=seed, peers=peers, link__loss=loss, all_s=peers / 10 + seed / 100, hops=seed)
    for peers in (8, 16)
    for loss in (0.0, 0.2)
    for seed in (1, 2, 3)
]
