"""The harnesses of our own benchmarks. ``gossipbook.experiments.worlds`` has their interface."""

from gossipbook.experiments.worlds import Measures, MissingFeature, Unsupported, percentile, tables

__all__ = ["Measures", "MissingFeature", "Unsupported", "percentile", "tables"]
