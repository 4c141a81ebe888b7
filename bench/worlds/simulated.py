"""The simulator harness, under the name that scenario files of 0.5 import."""

from gossipbook.experiments.worlds._cluster import *  # noqa: F403
from gossipbook.experiments.worlds._flow import *  # noqa: F403
from gossipbook.experiments.worlds.simulated import *  # noqa: F403
