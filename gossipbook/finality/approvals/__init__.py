"""Approvals: what a witness checks before it signs one, tracks afterwards, and asks of the others.

A running network has no administrator, but its members, names and markets must be able to change.
So a change takes effect once a quorum of the witnesses has signed an *approval* of it, which is an
entry in the witness's own log. Operators act minutes apart, and meanwhile other changes take effect
and peers restart.

For example, Ann is one of four witnesses, and halts TEA. That is a *listing*: a change that adds a
market, or makes a new *revision* of one. Her peer checks that the halt could take effect, and signs
it. The other three are notified, and Bob and Cat agree. If another change of TEA takes effect
first, their peers sign the halt again for the new revision.

This package is one witness's side of that, and nothing in it is replicated. The replica counts the
sealed approvals, and applies their changes.

Modules, in reading order::

    before signing            approving.py (listings), stating.py (names and key successions),
                              late_orders.py (the halt of a patient market)
    afterwards                own_approvals.py, own_listings.py, open_change.py
    the outcome               goals.py
    the other witnesses       approval_requests.py, held_answers.py
    signing again             renewals.py, roster_repeater.py
    stores of older releases  legacy_approvals.py
"""
