"""Seed scripts for the protocol target, which reach states that a fuzzer is slow to find.

A scenario is a fixed script for a code path that takes several steps in the right order, such as a
fork search, a divergence claim or the recovery of a corrupt own log. The fuzzer recombines their
pieces. The other seeds are openings, which repeat one kind of step, and random scripts.
"""

from collections.abc import Iterator

from campaigns.fuzz.script import ATTACKERS, FURTHER_SEEDS, LEDGER_SEEDS, STEPS, Kind, Pace

from gossipbook.randomness import SeededRandom

MAIN, LATE, AHEAD, EARLY = range(4)
"""The indexes of the branches of each author's presigned log."""

RANDOM_SCRIPTS = 150

# Indices into the message kinds of `Grammar`.
_COMPARE, _PING, _EVIDENCE, _GET_SEALS, _GET_HANDOVERS, _FLAGS = 2, 7, 11, 15, 17, 26
_SLOW_DOWN_PING = (25, 3, 64)  # the kinds about links, the last of them, and its flags
ONE_ORDER = (0, 0, 0, 3, 4, 0)
_TRUE_CUT, _FALSE_CUT, _NO_CUT = (0,), (1, 0, 0), (2,)  # one choice for each of four cuts
# The kind and the offset of an offer. After another reply, both are read as idle steps.
_TWO_LATER_OFFERS, _NO_OFFER = 2 << 6 | 5 << 3, 2 << 3 | 1
_SECOND, _MANY = 7, 7
_HIGHEST, _ZERO = 4, (0, 0)  # numbers


def scripts() -> Iterator[bytes]:
    """Yield all seed scripts."""
    yield from scenarios()
    yield from openings()
    yield from random_scripts()


def random_scripts() -> Iterator[bytes]:
    """Yield pseudorandom scripts from a fixed seed."""
    random = SeededRandom(1)
    for _ in range(RANDOM_SCRIPTS):
        length = random.between(20, 200)
        yield random.bits(8 * length).to_bytes(length, "big")


def scenarios() -> Iterator[bytes]:
    """Yield the fixed scenarios."""
    yield from offences()
    yield from unequal_histories()
    yield from histories_that_meet()
    yield from claims_of_divergence()
    yield from claims_of_a_checkpoint()
    yield from ledger_scenarios()
    yield both_lose_a_certified_seal()
    yield proofs_about_non_members()
    yield submit_behind_a_fork()
    yield void_by_our_own_entry()
    yield recheck_behind_a_write()
    yield false_request_to_slow_down()
    yield offers_that_cease()
    yield from further_logs()
    yield budgets_filled_differently()
    yield old_copy_after_a_clean_stop()
    yield fork_while_a_vote_awaits_its_write()


# -------------------------------------------------------------------- scenarios


def further_logs() -> Iterator[bytes]:
    """Yield scripts in which an attacker begins more logs than may hold entries back, dated ahead
    or after gaps. In a network with witnesses, one log is too many.
    """
    pace = FURTHER_SEEDS[0] | Pace.ALL
    for kind in (Kind.ATTACKER, Kind.ATTACKER | Kind.LINKED, Kind.ATTACKER | Kind.MEMBERS_ONLY):
        for seq, date in ((0, 2), (1, 0), (0, 0)):
            one_run, many_logs = (0, 1, 0, 0), (1, seq, 0, date, 1)
            yield opening(kind, pace) + step("send_entries", *one_run, *many_logs, 0)


def budgets_filled_differently() -> bytes:
    """Return a script in which each side holds back other logs of one key, until the end of time.
    Neither has room for those of the other, so their frontiers never become equal.
    """
    script = opening(Kind(0), FURTHER_SEEDS[0] | Pace.ALL)
    for side, first_log in (("A", 0), ("B", 2)):
        one_run, many_logs = (0, 1, 0, 0), (1, 0, first_log, 2, 1)
        script += step("link_attacker", 0, 2, side=side)
        script += step("send_entries", *one_run, *many_logs, 0, side=side)
    return script


def old_copy_after_a_clean_stop() -> bytes:
    """Return a script in which A returns to the state of its clean stop, and signs again."""
    submit, leave, restore = step("submit", *ONE_ORDER), step("use", 0), step("restart", 1, 1)
    return opening(Kind.ALONE) + submit + leave + submit + restore + submit


def offences() -> Iterator[bytes]:
    """Yield scripts in which every attacker connects and violates the protocol."""
    for kind in (Kind.LINKED | Kind.TIGHT, Kind.LINKED | Kind.MEMBERS_ONLY):
        yield opening(kind) + b"".join(
            step("link_attacker", attacker, 2) + step("send_garbage", 0, 0)
            for attacker in range(len(ATTACKERS))
        )


def unequal_histories() -> Iterator[bytes]:
    """Yield scripts in which two linked peers receive conflicting logs, and one then restarts."""
    linked = Kind.LINKED | Kind.ATTACKER
    for more in (Kind(0), Kind.STOLEN_KEY, Kind.MEMBERS_ONLY, Kind.TIGHT, Kind.WATCHED):
        for first, second in ((MAIN, LATE), (LATE, MAIN), (MAIN, AHEAD), (EARLY, MAIN)):
            for author in (0, 1):
                yield opening(linked | more) + b"".join(
                    [
                        step("link_attacker", author, 2, side="B"),
                        entries_step(author, first),
                        entries_step(author, second, side="B"),
                        exchange(),
                        step("submit", 0, 0, 0, 3, 4, 0),
                        step("wait", _SECOND),
                        step("restart", author, 2),
                        step("wait", _SECOND),
                    ]
                )


def histories_that_meet() -> Iterator[bytes]:
    """Yield scripts in which the two peers receive conflicting logs before they connect, and must
    search for the fork.
    """
    for more in (Kind(0), Kind.TIGHT, Kind.WATCHED):
        for first, second in ((MAIN, LATE), (LATE, MAIN), (AHEAD, MAIN)):
            yield opening(Kind.ATTACKER | more) + b"".join(
                [
                    step("link_attacker", 1, 2, side="B"),
                    entries_step(0, first),
                    entries_step(0, second, side="B"),
                    step("wait", _SECOND),
                    step("connect"),
                    exchange(),
                    exchange(),
                ]
            )


def claims_of_divergence() -> Iterator[bytes]:
    """Yield scripts in which an attacker claims that the books differ at some cuts."""
    of_all, of_the_latest, of_none_but_the_latest = (
        _FALSE_CUT * 4,
        _TRUE_CUT * 2 + _FALSE_CUT * 2,
        _NO_CUT * 2 + _FALSE_CUT * 2,
    )
    second = step("wait", _SECOND) + step("send_message", _PING, _HIGHEST, _HIGHEST)

    def claiming(more: Kind, claim: tuple[int, ...], *, pauses_s: tuple[int, ...]) -> bytes:
        report = comparison(begins=_ZERO, cuts=(*claim, 0)) + step("wait", 4)
        reports = [second * pause_s + report for pause_s in pauses_s]
        return opening(Kind.ATTACKER | more) + entries_step(0, MAIN) + b"".join(reports)

    for more in (Kind(0), Kind.WATCHED, Kind.TIGHT):
        for claim in (of_all, of_the_latest, of_none_but_the_latest):
            yield claiming(more, claim, pauses_s=(3,))
    yield claiming(Kind(0), of_all, pauses_s=(3, 21))  # beyond the time for a repair


def claims_of_a_checkpoint() -> Iterator[bytes]:
    """Yield scripts in which an attacker claims to have pruned the entries that the side lacks.

    Fetching pauses for a checkpoint, and resumes when none arrives. The invariants must not mistake
    that pause for a lost fetch.
    """
    for more in (Kind(0), Kind.TIGHT, Kind.LINKED):
        yield opening(Kind.ATTACKER | Kind.MEMBERS_ONLY | more) + b"".join(
            [
                comparison(begins=(_HIGHEST,), cuts=(0,)),
                entries_step(0, MAIN, first=2),
                *[step("wait", 5)] * 3,
                step("wait", _SECOND),
            ]
        )


def ledger_scenarios() -> Iterator[bytes]:
    """Yield scripts in which an attacker, with or without a ping, requests history
    and is asked for blocks.
    """
    lose, read, flood = (step("use", 4, how) for how in range(3))
    start = opening(Kind.ATTACKER, LEDGER_SEEDS | Pace.ALL)
    announce = step("send_message", _FLAGS, 1, *_ZERO)
    asking = step("send_message", _GET_SEALS, *_ZERO, 0) + step(
        "send_message", _GET_HANDOVERS, *_ZERO
    )
    # Either step lets the last block writes complete.
    for introduction in (step("wait", 0), announce):
        yield start + introduction + asking
        for true_none_or_forged in range(3):
            answer = step("answer", 0, true_none_or_forged)
            yield start + introduction + lose + read + step("wait", 0) + answer
    yield start + step("send_message", _FLAGS, 0, *_ZERO)
    yield start + flood + bytes([0, 0, 3])
    yield opening(Kind.ATTACKER, LEDGER_SEEDS) + flood + bytes([0, 0, 0])  # the disk stalls


def both_lose_a_certified_seal() -> bytes:
    """Return a script in which both stores lose their seals, and keep their certificates."""
    corruption = b"".join(step("restart", 2, 3, side=side) for side in "AB")
    start = opening(Kind.LINKED, LEDGER_SEEDS | Pace.ALL) + exchange()
    return start + corruption + step("connect") + exchange() * 3


def proofs_about_non_members() -> bytes:
    """Return a script that sends fork proofs about non-members, which an attacker can make without
    limit.
    """
    return opening(Kind.ATTACKER | Kind.MEMBERS_ONLY) + b"".join(
        step("send_message", _EVIDENCE, author, 0, 0, 0) for author in range(2 * len(ATTACKERS))
    )


def fork_while_a_vote_awaits_its_write() -> bytes:
    """Return a script in which a witness proposes an entry of its stolen key, whose write is held
    back. The key then proves to be forked, but the vote must still wait for that entry.
    """
    witnesses = Kind.MEMBERS_ONLY | Kind.ALONE | Kind.LINKED
    thief = Kind.ATTACKER | Kind.STOLEN_KEY
    stolen_log = len(ATTACKERS)  # it follows those of the attackers' own keys
    return (
        opening(witnesses | thief, Pace.ALL & ~Pace.WRITES)
        + step("submit", *ONE_ORDER)
        + entries_step(stolen_log, MAIN)
    )


def submit_behind_a_fork() -> bytes:
    """Return a script in which a peer receives a fork proof against its own key while a submission
    is queued behind a write.

    The submission must still get a reply.
    """
    stolen_key = Kind.ATTACKER | Kind.ALONE | Kind.STOLEN_KEY
    return opening(stolen_key, Pace.VERIFIES) + b"".join(
        [
            step("submit", *ONE_ORDER),
            step("submit", *ONE_ORDER),
            step("send_message", _EVIDENCE, len(ATTACKERS), 0, 2, 0),
            step("complete_write"),
            step("complete_write"),
        ]
    )


def void_by_our_own_entry() -> bytes:
    """Return a script in which a peer finishes writing an entry that conflicts with entries that an
    attacker signed with the peer's stolen key.

    The attacker's entries become void, and the books must then be updated.
    """
    stolen_key = Kind.ATTACKER | Kind.ALONE | Kind.STOLEN_KEY
    return opening(stolen_key, Pace.VERIFIES) + b"".join(
        [
            step("submit", *ONE_ORDER),
            entries_step(len(ATTACKERS), MAIN),
            step("wait", 6),
            step("complete_write"),
            step("complete_write"),
        ]
    )


def recheck_behind_a_write() -> bytes:
    """Return a script in which a new address triggers the double-sign check while a submission is
    queued behind a write.

    The submission must still be handled after that write fails.
    """
    return opening(Kind.LINKED, Pace.VERIFIES | Pace.DELIVERS) + b"".join(
        [
            step("wait", _SECOND),
            step("wait", _SECOND),
            step("submit", *ONE_ORDER),
            step("submit", *ONE_ORDER),
            step("use", 2, 4, 0),
            step("fail_write", 0),
        ]
    )


def false_request_to_slow_down() -> bytes:
    """Return a script in which an attacker asks a witness to slow down. The witness then has an
    order sealed, and idles until its rate is forgotten.
    """
    return opening(Kind.ATTACKER | Kind.LINKED | Kind.ALONE | Kind.MEMBERS_ONLY) + b"".join(
        [
            step("send_message", *_SLOW_DOWN_PING, *_ZERO),
            step("submit", *ONE_ORDER),
            *[step("wait", 4)] * 12,
            *[step("wait", _SECOND)] * 12,
        ]
    )


def offers_that_cease() -> bytes:
    """Return a script in which a member that is no witness offers a later time, twice for each
    ping. Its further pongs have no offer.
    """

    def pongs(how: int) -> bytes:
        pinged = step("send_message", _PING, _HIGHEST, _HIGHEST) + step("wait", _SECOND)
        return pinged + b"".join(step("answer", age, how) for age in (2, 1, 0))

    start = opening(Kind.ATTACKER | Kind.MEMBERS_ONLY)
    return start + pongs(_TWO_LATER_OFFERS) * 2 + pongs(_NO_OFFER) * 6


def openings() -> Iterator[bytes]:
    """Yield scripts that repeat each kind of step, in several configurations."""
    for kind in (
        Kind.ATTACKER | Kind.LINKED,
        Kind.ATTACKER | Kind.LINKED | Kind.ALONE,
        Kind.ATTACKER | Kind.LINKED | Kind.WATCHED | Kind.TIGHT | Kind.MEMBERS_ONLY,
        Kind.ATTACKER | Kind.WATCHED | Kind.ALONE | Kind.TIGHT | Kind.STOLEN_KEY,
        Kind.LINKED | Kind.ALONE | Kind.MORE_CONTACTS | Kind.MEMBERS_ONLY,
    ):
        for pace in (Pace.ALL, Pace.VERIFIES, Pace(0)):
            for name in dict.fromkeys(STEPS):
                yield opening(kind, pace) + varied(name) * 3


# -------------------------------------------------------------------- script fragments


def opening(kind: Kind, pace: int = Pace.ALL) -> bytes:
    """Return a script's first bytes: its configuration and, if ``kind`` includes an attacker, the
    parameters of that attacker's link.
    """
    return bytes([kind, pace]) + (bytes([0, 2]) if Kind.ATTACKER in kind else b"")


def step(name: str, *how: int, side: str = "A") -> bytes:
    """Encode one step with its parameters."""
    return bytes([STEPS.index(name) + (192 if side == "B" else 0), *how])


def entries_step(author: int, history: int, *, first: int = 0, side: str = "A") -> bytes:
    """Encode a step in which the side's only attacker sends one branch of an author's log."""
    return step("send_entries", 0, author, history | 7 << 2, first, 0, side=side)


def comparison(*, begins: tuple[int, ...], cuts: tuple[int, ...]) -> bytes:
    """Encode a step in which the only attacker sends a ``Compare`` with unknown logs and no
    seals."""
    a_root = 3, 0, 0
    return step("send_message", _COMPARE, *a_root, _HIGHEST, *_ZERO * 3, *begins, *cuts)


def exchange() -> bytes:
    """Encode steps that deliver the frames in flight, wait a second, and deliver again."""
    frames = step("deliver", _MANY) + step("deliver", _MANY, side="B")
    return frames * 4 + step("wait", _SECOND) + frames * 4


def varied(name: str) -> bytes:
    """Encode four variants of a step, each followed by a wait, deliveries and a reply."""
    return b"".join(
        step(name, *[how * 5] * 4)
        + step("wait", 4 + how)
        + step("deliver", _MANY)
        + step("deliver", _MANY, side="B")
        + step("answer", 0, how)
        for how in range(4)
    )
