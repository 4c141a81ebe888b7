"""The simulator harness, under the name that scenario files of 0.5 import."""

from gossipbook.experiments.worlds.simulated import *  # noqa: F403
