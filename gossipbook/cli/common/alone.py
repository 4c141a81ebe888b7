"""The one rule for `--alone` with witnesses, which commands and manual state in the same words."""

ALONE_RULE = (
    "Use --alone only if the peer must sign before any other can confirm its log, and its "
    "store has everything that its key has signed in this network. Pass it only until the peer has "
    "signed."
)
