"""Approvals: what a witness checks before it signs one, tracks afterwards, and asks of the others.

Nothing here is replicated. The replica counts sealed approvals, and applies their changes.

Modules, in reading order::

    before signing            approving.py (listings), stating.py (names and key successions)
    afterwards                own_approvals.py, own_listings.py, open_change.py
    the outcome               goals.py
    the other witnesses       approval_requests.py, held_answers.py
    signing again             renewals.py, roster_repeater.py
    stores of older releases  legacy_losses.py, legacy_approvals.py
"""
