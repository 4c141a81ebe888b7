"""The autopilot: automatic reconfiguration of the witnesses, as members come and go.

Trades become final only while a quorum of the witnesses runs. Among friends with laptops, no fixed
set of machines is always on, and nobody wants to change the witnesses by hand every evening.

For example, Ann founds a market and is its sole witness. Bob and Cat join, and her autopilot
promotes both. When Ann's laptop crashes, those two are still a majority of three. They demote her,
and promote Dan, who has joined in the meantime.

The members that run the autopilot are *volunteers*, and a place among the witnesses is a *seat*.
The volunteers keep five, three or one of the seats filled. A witness's autopilot also *seconds*
what other volunteers propose: it signs the same approval, without asking its operator. So the
members must trust each other.

The autopilot signs only approvals that an operator could type, and changes no replicated rule. A
mistake here can therefore stall finality, but cannot change a final trade.

Modules, in reading order::

    what to sign              policy.py
    who is there, since when  presence.py
    who should have a seat    ranking.py
    who may volunteer         fitness.py
    hosting without a seat    requests.py, intents.py
    the component             pilot.py
"""
