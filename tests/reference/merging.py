"""A naive three-way merge of markets, which are dicts with a value for each term that is set."""

FIELDS = ("tick_size", "lot_size", "self_trade", "opens", "closes")


def terms_of(market):
    terms = {name: getattr(market, name) for name in FIELDS} | dict(market.funds or {})
    return {term: value for term, value in terms.items() if value is not None}


def merge(base, ours, theirs):
    """Return ``theirs`` with our changes since ``base``, or None if they conflict."""
    base_rows, our_rows, their_rows = map(_rows, (base, ours, theirs))
    if base_rows and our_rows != base_rows != their_rows and bool(our_rows) != bool(their_rows):
        return None  # one side has removed the limits, and the other has changed them
    merged = {}
    for term in {*base, *ours, *theirs}:
        old, our, their = base.get(term), ours.get(term), theirs.get(term)
        if our != old and their != old and our != their:
            return None
        value = their if our == old else our
        if value is not None:
            merged[term] = value
    return merged


def _rows(terms):
    return {term: value for term, value in terms.items() if term not in FIELDS}
