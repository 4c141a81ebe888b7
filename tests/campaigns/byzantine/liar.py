"""Decides which rules apply to each frame and entry of the liar, and when the frames are sent."""

from collections import Counter, defaultdict
from random import Random

from campaigns.byzantine.fields import FIELDS, root_of
from campaigns.byzantine.forms import Entry
from campaigns.byzantine.mutations import Mutator
from campaigns.byzantine.rewriter import Rewriter

from gossipbook.finality.messages import KINDS, NUMBERS, decode_message, encode_message
from gossipbook.gossip.overlay.pings import Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.log.entry import sign_entry

OFFER_BIT = ping_token(StatusFlag.CORRECTED_CLOCK, 0, mesh=0)
TRICKLE_GAP_S = 15
"""Just below the longest time for which a peer waits for the next part of a download."""


class Liar:
    """The rules of a run, and what they have changed so far."""

    def __init__(self, signer, *, keys, seed):
        self.signer = signer
        self.changed = Counter()
        """How many frames or entries each rule has changed."""
        self.false_time = None
        self.has_mistimed = False
        """The act ``Mistime``, once it has begun."""
        self.false_offer = None
        """The act ``Misoffer``, once it has begun."""
        self.false_address = None
        """The address that it advertises, once the act ``Squat`` has begun."""
        self._random = Random(seed)
        self._rewriter = Rewriter(signer, Mutator(self._random, keys))
        self._rules = defaultdict(list)  # by the name of the message
        self._spent = set()  # pairs of a rule and the recipient or link for which it has ended
        self._malformed = set()  # the rules that have sent a malformed frame
        self._rewritten_by = {}  # the rules, by frame
        self._trickle_until_s = {}  # by link
        # A message without fields needs no example.
        self._overheard = {
            kind.__name__: encode_message(kind()) for kind in NUMBERS if not kind._fields
        }

    def adopt(self, rule):
        self._rules[root_of(rule.path)].append(rule)

    def overhear(self, frame):
        """Remember a frame of any peer, which the liar may volunteer later."""
        self._overheard[name_of(frame)] = frame

    def retire_rules(self, frame, recipient):
        """Stop applying the rules that rewrote this frame to the recipient, who has banned the liar
        for it. Return whether there were any.
        """
        rules = self._rewritten_by.get(frame, ())
        if rules and self._rewriter.is_well_formed(frame):  # a malformed one is not repeated
            self._spent.update((rule, recipient) for rule in rules)
        return bool(rules)

    # ---------------------------------------------------------------- frames

    def mistime(self, frame, *, slept_us):
        """Put the false time into a pong, for a recipient that has slept this long in all."""
        if self.false_time is None or name_of(frame) != "Pong":
            return frame
        pong = decode_message(frame, max_size=len(frame))
        self.has_mistimed = True
        error_us = round(self.false_time.by_s * 1e6)
        if self.false_time.denies_sleep:
            error_us -= slept_us
        token = pong.token | OFFER_BIT
        return encode_message(pong._replace(token=token, wall_us=pong.wall_us + error_us))

    def misoffer(self, frame, *, recipient, wall_us):
        """Put the false offers into a pong. Return pairs of a delay in seconds and a frame."""
        if self.false_offer is None or name_of(frame) != "Pong":
            return [(0, frame)]
        token = decode_message(frame, max_size=len(frame)).token & ~OFFER_BIT
        self.has_mistimed = True
        pongs = []
        for delay_s, error_s in self.false_offer.errors_s(recipient, self._random):
            offer_us = wall_us + round(error_s * 1e6)
            if self.false_offer.how == "leading":
                pongs.append((delay_s, Pong(token | OFFER_BIT, offer_us)))
            else:
                pongs.append((delay_s, Pong(token, wall_us, offer_us)))
        pongs = pongs or [(0, Pong(token, wall_us))]
        return [(delay_s, encode_message(pong)) for delay_s, pong in pongs]

    def replace_frame(self, frame, *, recipient, link, now_s):
        """Return what to send instead of a frame, as pairs of a delay in seconds and a frame."""
        frames = [frame]
        if name_of(frame) == "Ping":  # sent on each new link, and then at least every 10 s
            frames += self._volunteered(recipient, link)
        return [pair for each in frames for pair in self._falsify(each, recipient, link, now_s)]

    def _volunteered(self, recipient, link):
        for name, frame in self._overheard.items():
            for rule in self._applicable(name, recipient, link):
                if rule.mutation == "volunteer":
                    self._record(rule, link)
                    self._rewritten_by[frame] = [rule]
                    yield frame

    def _falsify(self, frame, recipient, link, now_s):
        name, delays_s, applied = name_of(frame), [0], []
        for rule in self._applicable(name, recipient, link):
            if rule.mutation == "volunteer":
                continue
            if FIELDS[rule.path].shape == "message":
                delays_s = self._delays_s(rule, link, now_s)
            elif (rewritten := self._rewrite(frame, rule)) != frame:
                frame = rewritten
            else:
                continue
            self._record(rule, link)
            applied.append(rule)
            if not self._rewriter.is_well_formed(frame):
                break
        if applied:
            self._rewritten_by[frame] = applied
        return [(delay_s, frame) for delay_s in delays_s]

    def _rewrite(self, frame, rule):
        """Apply a rule. Only its first malformed result is used, since the receiver reads none."""
        rewritten = self._rewriter.rewrite_frame(frame, rule)
        if rewritten == frame or self._rewriter.is_well_formed(rewritten):
            return rewritten
        if rule in self._malformed:
            return frame
        self._malformed.add(rule)
        return rewritten

    def _delays_s(self, rule, link, now_s):
        if rule.mutation == "trickle":
            until_s = max(self._trickle_until_s.get(link, 0), now_s) + TRICKLE_GAP_S
            self._trickle_until_s[link] = until_s
            return [until_s - now_s]
        if rule.mutation == "delay":
            return [self._random.uniform(0.2, 3)]
        return {"withhold": [], "replay": [0, 0.3, 2]}[rule.mutation]

    def _applicable(self, name, recipient, link):
        return [
            rule
            for rule in self._rules.get(name, ())
            if (not rule.to or recipient in rule.to)
            and self._spent.isdisjoint([(rule, recipient), (rule, link)])
        ]

    def _record(self, rule, link):
        self.changed[rule] += 1
        if rule.once or rule.mutation in ("at limit", "over limit"):  # long lists are slow
            self._spent.add((rule, link))

    # ---------------------------------------------------------------- entries

    def retire_entry_rules(self):
        """Stop rewriting entries. A witness repeats a statement until it is sealed, so a liar that
        spoils each of its own would keep the network busy, like a member that trades.
        """
        self._spent.update((rule, "log") for rule in self._entry_rules)

    @property
    def _entry_rules(self):
        return (*self._rules["Commands"], *self._rules["Approval"], *self._rules["Entry"])

    def sign_entry(self, keypair, *, network_id, log, seq, prev, **fields):
        """Stand in for the product's ``sign_entry``, and apply the rules if the liar signs."""
        body = Entry(**fields)
        if keypair.peer_id == self.signer.peer_id:
            for rule in self._entry_rules:
                is_spent = (rule, "log") in self._spent
                if not is_spent and (rewritten := self._rewriter.rewrite_entry(body, rule)) != body:
                    body = rewritten
                    self._record(rule, "log")
        place = {"network_id": network_id, "log": log, "seq": seq, "prev": prev}
        return sign_entry(keypair, **place, **body._asdict())


def name_of(frame):
    """Return the name of a frame's message class, without decoding the rest."""
    start = 1 + {0x98: 1, 0x99: 2}.get(frame[0], 0)  # after the length of the CBOR array
    number = frame[start + 1] if frame[start] == 0x18 else frame[start]
    return KINDS[number].__name__
