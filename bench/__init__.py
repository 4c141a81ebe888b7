"""Benchmarks of gossipbook. Run ``python -m bench --small``; README.md defines the measures."""
