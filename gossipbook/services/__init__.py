"""Services of a running peer: the web page and HTTP API, Prometheus metrics, health checks, systemd
notifications, and LAN discovery.

``web``, ``metrics`` and ``lan`` each need optional dependencies, so import the modules
individually, as in ``gossipbook.services.metrics``.

Modules, in reading order::

    the page and the HTTP API  web/, json_fields.py, recent_trades.py
    monitoring                 health.py, metrics.py, systemd.py
    discovery                  lan.py
    listening sockets          ports.py
"""
