"""Gossip: spreads log entries over the links of ``overlay``, and compares the results.

No server distributes the orders, and any message can be lost. Yet every peer must end with the same
entries, and with the same books. Three mechanisms see to that, each behind the one before.

Suppose that Ann signs an order, and her peer is linked to Bob's, which is linked to Cy's:

1. *Push* is fast. Ann's peer sends the entry to its links, and Bob's forwards it.
2. *Pull* is reliable. If the frame to Cy is lost, their peers soon find that the Merkle roots of
   their logs differ, and Cy's fetches what it lacks.
3. *Comparison* finds what neither can repair. If equal logs have led to different books, a peer is
   corrupt, and replays its history. If Ann has signed two different entries with one sequence
   number, the pair proves it to everybody.

Each mechanism is a component (see ``framework``), and does no I/O. ``peer/core/machine.py`` passes
them their inputs. The modules here use ``overlay``, and ``signing`` and catching up use them.

Modules, in reading order::

    what a component is    framework/, outbox.py, interface.py
    the links              overlay/
    push                   push.py, targets.py, turns.py
    pull                   anti_entropy.py, fetching.py, requests.py, head_pacing.py, downloads.py,
                           departure.py
    comparison             divergence.py, forks.py
    this peer's own log    signing/
    catching up            catch_up.py, freshness.py
    display names          names.py
    the messages           codec.py, routine.py
    constructing all this  wiring.py, components.py
"""
