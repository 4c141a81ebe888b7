"""Reads the ledger of final trades, for `gossipbook trades` and `gossipbook audit`."""
