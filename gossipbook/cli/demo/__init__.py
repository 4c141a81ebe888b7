"""The fault scenario of `gossipbook demo` and `gossipbook simulate`, and its displays.

Modules, in reading order::

    the scenario        scenario.py, convergence.py, corruption.py, processes.py
    in a terminal       screen.py
    as a recorded page  recorder.py, root_recorder.py, page.py, page_file.py
    a live market       live_market.py
"""
