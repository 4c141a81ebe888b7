"""The redial wait's policy with witnesses, where signing too early forks the key.

So without ``rejoin_times_out``, the wait among strangers has no time limit. In return, there are
two more ways for a link to show that it knows our key: it delivers a seal that only we can have
made, or it is a witness with an intact store.
"""

from gossipbook.finality.signing.consent import ACCEPT_LOSS, Consent
from gossipbook.finality.signing.first_state import KeyFindings
from gossipbook.finality.signing.queries import Queries
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.gossip.signing.redial_wait import RedialPolicy
from gossipbook.gossip.signing.start import KeyUse

AWAITS_REDIALS = (
    "this peer rejoins without its log, and no linked peer can confirm it. Before it signs, it "
    "waits up to {seconds} s, over all restarts, for a peer that can, because signing too early "
    "would disable the key and change past trades. A peer that holds entries which this store "
    "lacks ends the wait, so name one (bootstrap, --join). A witness may then still await its "
    "votes, as `health` shows. To begin afresh, delete key and store together"
)

WAYS_OUT = (
    "Start a peer that has this key's orders, and name it (--join, bootstrap). If the store lacks "
    f"none, as with an unused key or a current backup, {ACCEPT_LOSS}. Otherwise take a new name, "
    "and so a new key"
)

AWAITS_LOG = (
    "this key has lost its store, and signs nothing until a peer returns its log, because signing "
    f"too early would void its orders and change past trades. {WAYS_OUT}"
)


def redial_policy(
    context: Context,
    peering: Peering,
    findings: KeyFindings,
    consent: Consent,
    queries: Queries,
) -> RedialPolicy:
    """Return the policy. A sole witness whose key is new, but old, waits as if its store were lost.
    That wait always ends.
    """
    replica, stored_seal = context.replica, context.replica.sealed.number
    is_key_old = findings.start.key_use is KeyUse.PROBABLY_NEW

    def is_key_known() -> bool:
        is_sole_witness = replica.sealed.sole_witness == context.own_id
        if is_sole_witness and replica.sealed.number > stored_seal:
            return True
        witness_links = peering.preferred_links()
        return any(
            link.has_pinged and not link.has(StatusFlag.LOST_VOTES) for link in witness_links
        )

    return RedialPolicy(
        is_needed=findings.is_store_lost or (is_key_old and findings.are_votes_in_doubt),
        times_out=lambda: context.config.rejoin_times_out or consent.accepts_loss or is_key_old,
        is_key_known=is_key_known,
        awaits_operator=lambda: queries.recovery().awaits_operator,
        reason=AWAITS_REDIALS,
        reason_without_limit=AWAITS_LOG,
    )
