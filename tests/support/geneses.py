"""Geneses that only a test, or a release before 0.16, can make."""

import gossipbook as gb


def with_witness_terms(
    genesis: gb.Genesis, *, quorum=None, checkpoint_every: int | None = None
) -> gb.Genesis:
    """Return the genesis with these terms, although it may have no witnesses. That lets one genesis
    serve clusters with any number of witnesses, including none.
    """
    return genesis._with_witness_terms(
        quorum or genesis.quorum, checkpoint_every or genesis.checkpoint_every
    )
