"""Describes a decoded approval in the terms of ``reference/approvals.py``."""

from dataclasses import astuple

from gossipbook.replica import approval_payload
from gossipbook.replica.approval_payload import LegacyListing, SignedListing, Statements, Withdrawal
from gossipbook.replica.member_changes import MemberChange


def decoded_meaning(data: bytes) -> tuple:
    payload = approval_payload.decode_approval(data)
    subject, change, listing, statements = None, None, None, []
    match payload:
        case Withdrawal():
            subject = payload.subject
        case SignedListing():
            listing = payload.market, payload.base, False
        case LegacyListing():
            listing = payload.market, None, True
        case Statements():
            statements = list(payload.rows)
        case _ if isinstance(payload, MemberChange):
            change = type(payload).__name__, *astuple(payload)
    level = approval_payload.level_of(payload)
    return subject, change, listing, statements, level
