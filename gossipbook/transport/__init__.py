"""Transports: carry frames between peers, over TLS or an in-memory network."""
