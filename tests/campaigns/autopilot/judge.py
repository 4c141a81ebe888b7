"""What a market with the autopilot must do, whoever comes and goes."""

from contextlib import suppress

import trio
from campaigns.autopilot.club import Kind
from campaigns.blackbox.history import require
from campaigns.blackbox.scenes import until

import gossipbook as gb

PROMPT_S = 8
"""The time for an order after clean stops, which may have taken a relay away."""
PATIENCE_S = 25
"""Enough to find a dead link while idle, and to dial again."""
SETTLING_S = 240
"""Longer than the probation of a volunteer that has lost three seats."""
QUIET_S = 12
"""Longer than any wait of the policy, apart from probations."""


class Judge:
    def __init__(self, club, counts):
        self._club, self._counts = club, counts
        self._seals = {}
        self._witnesses = None

    def check_history(self):
        """Check what must hold at any time."""
        for member in self._club.members:
            for seal, _ in member.peer.replica.seals:
                is_same = self._seals.setdefault(seal.number, seal.id) == seal.id
                require(is_same, "there is one final history", f"seal {seal.number} of {member}")
            bans = member.peer.running.statistics.refused_messages
            require(not bans, "honest members ban nobody", f"{member} has")
        witnesses = self._club.witnesses()
        if witnesses != self._witnesses:
            self._witnesses = witnesses
            self._counts["changes"] += 1
            self._club.note(f"the witnesses are {witnesses}")
        others = [member for member in witnesses if member.kind is not Kind.VOLUNTEER]
        require(not others, "only volunteers are promoted", f"{others}")
        require(len(witnesses) <= 5, "there are at most five witnesses", f"{witnesses}")

    async def check_clean_stops(self, durations_s):
        """Check stops on a healthy network. Behind NAT, it is healthy only with an open port."""
        require(max(durations_s) <= 10, "a stop takes at most 10 s", f"{durations_s}")
        if any(member.is_dialable for member in self._club.volunteers):
            rule = "clean stops leave no volunteer without finality"
            is_final = await self._finalizes(self._club.volunteers[-1], PROMPT_S)
            require(is_final, rule, f"not within {PROMPT_S} s")
            self._counts["judged clean stops"] += len(durations_s)
        for member in self._club.witnesses():
            if not (member.is_running or member.process.is_crashed):
                is_told = any("is closing as a witness" in line for line in member.process.warnings)
                require(is_told, "a witness without a successor says so", f"{member}")

    async def check_progress(self):
        """Demand a final order if a quorum can vote. Return whether there was one."""
        for limit_s in PROMPT_S, PATIENCE_S:
            if not self._has_quorum():
                break
            if await self._finalizes(self._club.volunteers[-1], limit_s):
                return True
            self._club.share_addresses()
            self._counts["addresses given"] += 1
        require(not self._has_quorum(), "a quorum makes progress", f"not within {PATIENCE_S} s")
        self._counts["stalls without a quorum"] += 1
        return False

    def _has_quorum(self):
        healthy = self._club.healthy
        if not any(member.is_dialable for member in healthy):
            return False
        voters = [member for member in self._club.witnesses(healthy) if member.is_healthy]
        return len(voters) >= self._club.membership(healthy).quorum

    async def _finalizes(self, member, limit_s):
        with trio.move_on_after(limit_s):
            while True:
                with suppress(*gb.RETRYABLE_ERRORS):
                    await member.peer.place(self._club.order_of(member))
                    return True
                await trio.sleep(0.5)
        return False

    # ---------------------------------------------------------------- once the faults have ended

    @property
    def is_calm(self):
        """Whether all running members are healthy and current, and all witnesses run."""
        club = self._club
        running = [member for member in club.members if member.is_running]
        witnesses = club.membership().witnesses
        return set(club.witnesses()) <= set(running) and all(
            member.is_healthy
            and member.peer.caught_up
            and member.peer.can_submit
            and member.peer.membership.witnesses == witnesses
            and member.peer.finality.present
            and not any(link.is_stale for link in member.peer.running.links)
            for member in running
        )

    @property
    def is_settled(self):
        club = self._club
        size = max(size for size in (1, 3, 5) if size <= max(1, len(club.volunteers)))
        witnesses = club.witnesses()
        are_seated = len(witnesses) == size and set(witnesses) <= set(club.volunteers)
        heads = {(member.peer.finality.seal, member.peer.root) for member in club.healthy}
        is_final = all(member.peer.finality.complete for member in club.healthy)
        return are_seated and len(heads) == 1 and is_final and not club.membership().proposals

    async def wait_until_settled(self):
        rule = "the volunteers fill five, three or one seats"
        await until(lambda: self.is_settled, rule, within_s=SETTLING_S, poll_s=0.5)

    async def check_end(self):
        await self.wait_until_settled()
        await trio.sleep(2)  # for the roster, which follows a checkpoint
        await self.wait_until_settled()
        peers = [member.peer for member in self._club.healthy]
        roots = [peer.frontier_root for peer in peers]
        await trio.sleep(QUIET_S)
        is_quiet = roots == [peer.frontier_root for peer in peers]
        require(is_quiet, "changes end once the faults have", "an idle market has signed")
        self.check_history()
        ledgers = {tuple(trade.id for trade in await peer.ledger("TEA")) for peer in peers}
        require(len(ledgers) == 1, "there is one final history", f"{ledgers}")
        self._counts["final trades"] += len(ledgers.pop())
        names = {member.key: member.member for member in self._club.members}
        for peer in peers:
            require(peer.all_names == names, "all members have names", f"{peer.all_names}")

    def describe(self):
        lines = [""]
        for member in filter(lambda member: member.is_running, self._club.members):
            peer = member.peer
            links = [other for other in self._club.members if other.key in peer.peers()]
            lines.append(
                f"{member} {member.key.hex()[:8]}: seal {peer.finality.seal} of "
                f"{self._club.witnesses([member])}, links {links}, caught up {peer.caught_up}, "
                f"{peer.submit_obstacle}, {peer.stall and peer.stall.cause}, "
                f"{[str(proposal.change) for proposal in peer.membership.proposals]}"
            )
        return "\n".join(lines)
