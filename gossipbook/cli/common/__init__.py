"""Output, logging and parsing that several commands share.

Modules::

    output              output.py, logs.py, progress.py
    reports             terms.py, settlement.py, store_report.py
    defining a network  network_options.py, family_options.py, genesis_toml.py, market_toml.py
    temporary copies    termination.py
    a running peer      signals.py, start_failure.py, capacity.py, alone.py, bot.py
"""
