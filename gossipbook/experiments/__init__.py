"""Experiments on simulated peers: sweeps that resume, with summaries and figures.

::

    found = experiments.run({"follow": 20, "sweep": {"peers": [16, 64]}}, results="results")
    print(found.summary("equal_s"))

``python -m gossipbook.experiments`` does the same for a TOML file. ``diagram`` draws the messages
of one simulated cluster.
"""

from gossipbook.experiments.space_time import diagram
from gossipbook.experiments.study import Results, run

__all__ = ["Results", "diagram", "run"]
