"""Utilities that are independent of order books and peers: clocks, files, limits and text."""
