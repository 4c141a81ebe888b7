"""The `gossipbook` command line.

Modules, in reading order::

    the entry point                  app.py
    options and help of subcommands  commands/
    the work of the larger ones      prompt/, demo/, replay/, ledger/
    what several of them share       common/
"""
