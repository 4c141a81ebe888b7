"""Services of a running peer: Prometheus metrics, health checks, and LAN discovery.

``metrics`` and ``lan`` each need an optional dependency, so import the modules individually, as in
``gossipbook.services.metrics``.
"""
