"""Utilities that know nothing of order books or peers: clocks, files, limits and text."""
