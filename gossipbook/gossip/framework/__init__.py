"""The framework of the protocol: what its components are built from, and what they exchange with a
driver.

Nothing here does I/O or defines a message. Each component handles inputs and appends outputs to a
shared outbox; ``peer/core/machine.py`` combines the components into one state machine.

Modules, in reading order::

    inputs and outputs    interface.py, events.py, timers.py, outbox.py
    events of finality    witness_events.py
    a component           component.py, config.py
    distrusting peers     decoding.py, claims.py
    batching shared work  write_queue.py, apply_scheduler.py
"""
