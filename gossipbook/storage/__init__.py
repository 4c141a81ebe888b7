"""Storage: persists a peer's logs across restarts, in an SQLite file or in memory."""
