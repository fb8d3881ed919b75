"""Lets many scripts share one fault: they play up to it, the fault strikes and heals, and they go on.

A failover repairs much: the new leader starts all timers anew, and lists the waiting tasks again. So the next fault
waits until the holds that the present leader has inherited have been taken again, and its tasks have been handed out.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from kingslayer.history.scripts import FAULT_ENDS
from kingslayer.workloads.scripts import script as notation
from kingslayer.workloads.scripts.clients import PATIENT_S
from kingslayer.workloads.scripts.options import Mode
from kingslayer.workloads.scripts.play import Outage, Play, within
from kingslayer.workloads.scripts.player import Player
from kingslayer.workloads.scripts.script import Script, Ttl
from kingslayer.workloads.scripts.source import FaultPlan, Round, UsualLoad
from kingslayer.workloads.scripts.times import AGED_S, LONG_MAX_S, SLOW_S, TICK_S, now_s, until

BETWEEN_FAULTS_S: Final = 10.0
"""A long hold outlasts each outage by this much, for the steps before and after it."""
MEDIUM_MARGIN_S: Final = 1.5
"""A medium hold outlasts the expected outage by this much."""
SETUP_S: Final = 8.0
"""The longest wait for scripts to reach a fault. Late ones sit it out."""
RECOVERY_POLL_S: Final = 0.5
LOAD_LEAD_S: Final = 0.3
"""A usual load that has paused for the scripts gets so long to have requests under way when the fault strikes."""
ABANDONED_PER_TTL: Final = 4
"""How many holds are abandoned within their time to live, so that each failover meets one although requests fail."""


class Strike(NamedTuple):
    """A fault, or several that the run does not wait between.

    Attributes:
        name: equal for strikes of the same kind.
        restarts: servers or their database start again from what they have stored.
        is_crash: it begins by ending servers, and needs no load for that.
        changes_leader_again: it ends with further failovers, each of which may restart every time to live.
        awaited_writes: how many of its faults wait for a write, each perhaps by another leader.
    """

    name: str
    lasts_s: float
    restarts: bool
    is_crash: bool
    is_last: bool
    changes_leader_again: bool = False
    awaited_writes: int = 0


class SharedFaults:
    """Leads the scripts through a run's faults. For each, the run calls `prepare`, `began` and `ended`.

    Args:
        start_s: how long the servers took to start, which is the first estimate of a restart.

    Attributes:
        missing: the tasks that have not come back after the last strike. A further fault could hide their loss.
    """

    def __init__(self, player: Player, start_s: float) -> None:
        self._player = player
        self._source = player.source
        self._is_thorough = player.source.mode is Mode.FAULTS
        self._defers_overdue = self._is_thorough and player.asks_sides
        self._start_s = start_s
        self._recoveries_s: dict[bool, float] = {}  # the longest so far, with and without a restart
        self._strikes = Counter[str]()
        self._outlasted: set[str] = set()  # the kinds of strike that a medium hold has outlasted
        self._strike: Strike | None = None
        self._prepared_s = 0.0
        self._round_plan: FaultPlan | None = None
        self.missing: Sequence[str] = ()

    @property
    def recovered_by(self) -> Sequence[str]:
        """The operations of which one must succeed before scripts go on; empty if any will do.

        A server that waits for old holds answers everything but a request for a new one.
        """
        return () if self._source.shares_state else self._source.changes[:1]

    async def prepare(self, strike: Strike, others_at_cue: Callable[[], Awaitable[None]]) -> None:
        """Play a new round of scripts up to their fault. Their last steps wait for the cluster's other workloads."""
        player = self._player
        source = self._source
        await player.has_begun.wait()
        source.allow_usual_load(UsualLoad.PAUSED)
        is_first_strike = not self._strikes
        if is_first_strike:
            await player.find_limits(LONG_MAX_S)

        # A server may lose only its very last change, and any later one would flush it. So each operation gets its
        # turn to be the last one before a crash. The turn of grants comes last.
        self._strikes[strike.name] += 1
        last_f = source.changes[self._strikes[strike.name] % len(source.changes)]
        self._strike = strike
        player.is_quiet = self._is_thorough and strike.is_crash
        player.stage.outage.is_quiet_before = player.is_quiet
        player.stage.progress_s = now_s()
        plan = self._plan(strike, last_f)
        self._round_plan = plan
        if not player.given:
            if player.sides:
                await self._play_up_to_cue(Round(source.on_both_sides(plan)), last_f)
            for scripts in source.across(plan, player.random):
                await self._play_up_to_cue(scripts, last_f)
        elif not player.plays:  # otherwise they wait for their next fault
            await self._play_up_to_cue(await player.given_round(), last_f)

        await others_at_cue()
        if player.is_quiet:
            await until(lambda: not player.busy, PATIENT_S)
        await self._play_last_steps(last_f)
        self._prepared_s = now_s()
        if source.shares_state and not self._is_thorough:
            source.allow_usual_load(UsualLoad.FREE)
            await asyncio.sleep(LOAD_LEAD_S)

    def began(self) -> None:
        """Let the usual load go on, and play the steps that are meant for the time of the fault."""
        assert self._strike is not None
        assert self._round_plan is not None
        plan = self._round_plan
        player = self._player
        self._source.allow_usual_load(UsualLoad.ADDS if player.is_quiet or plan.has_backlog else UsualLoad.FREE)
        player.is_quiet = False
        if player.sides:
            player.sides.begin_search()
        player.stage.outage.began.set()
        player.spawn(self._begin_during(player.stage.outage, self._strike.lasts_s))
        for ttl in plan.abandoned_ttls:
            player.spawn(self._abandon_during(player.stage.outage, ttl))

    async def ended(self) -> None:
        """Play the rest of the scripts, now that the cluster serves again. Then wait for what else must come back."""
        strike = self._strike
        if strike is None:
            return
        self._strike = None

        # Remember how long the outage took, for the plans of later strikes.
        outage_s = now_s() - self._prepared_s
        recovery_s = outage_s - strike.lasts_s
        self._recoveries_s[strike.restarts] = max(recovery_s, self._recoveries_s.get(strike.restarts, 0.0))
        medium_hold_outlasted = outage_s + MEDIUM_MARGIN_S / 2 < self._source.times.seconds(Ttl.MEDIUM)
        if medium_hold_outlasted:
            self._outlasted.add(strike.name)

        stage = self._player.stage
        self._source.allow_usual_load(UsualLoad.PAUSED)
        stage.outage.ended.set()
        stage.outage = Outage()
        stage.progress_s = now_s()
        await self._player.await_parked()
        if self._round_plan and self._round_plan.awaits_returns:
            self.missing = await self._source.await_returns()
        self._source.allow_usual_load(UsualLoad.FREE)

    def _plan(self, strike: Strike, last_f: str) -> FaultPlan:
        """Fit the times to live to the expected outage, and decide which waits the round has time for."""
        times = self._source.times

        # Expect the longest recovery so far. The key says whether servers were restarted.
        recovery_s = self._recoveries_s.get(False, 0.0)
        if strike.restarts:
            recovery_s = self._recoveries_s.get(True, max(recovery_s, self._start_s))
        outage_s = strike.lasts_s + recovery_s
        times.medium_s = max(outage_s + MEDIUM_MARGIN_S, 2 * AGED_S)
        # Nobody needs an abandoned key again, but the end of a run must wait for each abandoned task.
        outages = 2 if self._is_thorough else 1
        times.long_s = outages * (outage_s + BETWEEN_FAULTS_S) if self._source.shares_state else LONG_MAX_S

        holds_come_back = times.expires and not self._player.stage.has_waited_in_vain
        awaits_expiry = holds_come_back and (strike.is_last or not times.is_slow)
        times.awaits_expiry = awaits_expiry
        can_outlast = times.seconds(Ttl.MEDIUM) >= times.medium_s

        # A medium hold tests something new if none has outlasted this kind of strike yet, or if a renewal is the
        # last request before a crash.
        is_new_test = strike.name not in self._outlasted or (self._player.is_quiet and last_f == self._source.renewal)
        has_time = (self._is_thorough and not strike.changes_leader_again) or strike.lasts_s < SLOW_S / 2
        ends_deferred_waits = self._defers_overdue and strike.is_last
        is_worth_waiting = times.is_slow or (is_new_test and has_time) or ends_deferred_waits
        plan = FaultPlan(
            awaits_expiry=awaits_expiry,
            awaits_medium=awaits_expiry and can_outlast and is_worth_waiting,
            restarts=strike.restarts,
            spans_next=self._is_thorough and not strike.is_last,
            is_first=self._strikes.total() == 1,
            outlasts_old_timers=strike.changes_leader_again and awaits_expiry and strike.lasts_s >= SLOW_S / 2,
            defers_overdue=self._defers_overdue and not strike.is_last,
            has_backlog=self._has_backlog(strike),
        )

        if self._player.given or self._source.is_hurried or not awaits_expiry:
            return plan
        return plan._replace(
            abandoned_ttls=self._abandoned_ttls(strike),
            awaits_returns=not (strike.is_last or self._source.may_lose_state),  # the final phase follows the last
        )

    def _has_backlog(self, strike: Strike) -> bool:
        """Return whether a queue's tasks wait throughout a strike. The other strikes meet workers that claim."""
        source = self._source
        if not (self._is_thorough and source.shares_state):
            return False
        number = self._strikes.total()
        if source.has_attempt_limit:
            # Only before the first failover are there no claims of unknown outcome, which would excuse a loss.
            return self._player.asks_sides if number == 1 else number % 2 == 0
        # The old leader leads again, and finds the tasks of its earlier term and those of its successor.
        return strike.changes_leader_again and number > 1 and not source.is_hurried

    def _abandoned_ttls(self, strike: Strike) -> Sequence[Ttl]:
        """Return the times to live of the holds that are abandoned during a strike.

        A node may get a snapshot or restart several failovers before it leads, and only a medium hold lasts so long.
        Its wait is long, too, so each kind of strike gets one.
        """
        is_new_kind = self._strikes[strike.name] == 1
        if strike.awaited_writes > 1 and is_new_kind:
            return (Ttl.SHORT, Ttl.MEDIUM)
        return (Ttl.SHORT,)

    async def _play_up_to_cue(self, scripts: Round, last_f: str) -> None:
        """Begin as many scripts as there are clients and time for.

        Each stops short of its last step before the fault.
        """
        player = self._player
        pool = player.stage.pool
        end_s = now_s() + SETUP_S
        for number, script in enumerate((*scripts.scripts, *scripts.optional)):
            is_first_optional = number == len(scripts.scripts)
            if is_first_optional:
                end_s = min(end_s, now_s() + scripts.optional_s)
            if now_s() >= end_s or len(player.plays) >= scripts.at_once:
                break
            await pool.await_slot()
            play = await player.begin(script, within_s=2 * TICK_S)
            # Where clients are scarce, a script with a long hold goes ahead, and leaves its client to the next one.
            if play and play.actors and not pool.holds_many:
                is_long = script.requests[0].ttl is Ttl.LONG
                if is_long and _last_f(play) != last_f:
                    play.cue.set()
        await player.await_parked(math.inf if player.given else SETUP_S)

    async def _play_last_steps(self, last_f: str) -> None:
        """Play each script's last step, one kind of request after the other.

        Grants come first, because a claim would take the task that another script has just left waiting.
        """
        grant_f = self._source.changes[0]

        def rank(play: Play) -> tuple[bool, bool, str]:
            ttls = [request.ttl or Ttl.USUAL for request in play.cued_requests if request.f == grant_f]
            goes_last = _last_f(play) == last_f
            takes_no_grant = not ttls
            ttl_group = ttls[-1] if ttls else ""
            return goes_last, takes_no_grant, ttl_group

        waiting = sorted((play for play in self._player.plays if not play.cue.is_set()), key=rank)
        for _, plays in itertools.groupby(waiting, rank):
            for play in plays:
                play.cue.set()
            await self._player.await_parked(math.inf if self._player.given else PATIENT_S)

    async def _begin_during(self, outage: Outage, lasts_s: float) -> None:
        """Spread new scripts over a fault, so that each further fault of the strike meets fresh holds.

        After that, begin scripts slowly until the cluster recovers. Their fresh keys show the recovery even if all
        keys of the usual load are held.
        """
        scripts = self._source.during(self._player.random)
        if scripts and self._player.given:
            scripts = [self._recovery_probe()]
        for number, script in enumerate(itertools.cycle(scripts)):
            pause_s = max(TICK_S, lasts_s / len(scripts)) if number < len(scripts) else RECOVERY_POLL_S
            if await within(pause_s, outage.ended.wait()) or self._player.stage.run_ends.is_set():
                return
            await self._player.begin(script, within_s=0)

    async def _abandon_during(self, outage: Outage, ttl: Ttl) -> None:
        """Abandon holds until the cluster recovers. Earlier ones may expire before the last failover of the strike."""
        script = self._source.abandoned_hold(ttl)
        if script is None:
            return
        ttl_s = self._source.times.seconds(ttl)
        pause_s = min(RECOVERY_POLL_S, ttl_s / ABANDONED_PER_TTL)
        plays: list[Play] = []
        rests_until_s = 0.0
        while not await within(max(TICK_S, pause_s), outage.ended.wait()):
            if self._player.stage.run_ends.is_set():
                return

            # A script that has got its hold waits for the end of the fault. Without one, the next client tries.
            if any(play.is_parked and not play.is_done for play in plays):
                rests_until_s = now_s() + ttl_s / ABANDONED_PER_TTL - 2 * pause_s  # the grant is one pause old
            plays = [play for play in plays if not play.is_parked]
            if now_s() >= rests_until_s and (play := await self._player.begin(script, within_s=0)):
                plays.append(play)

    def _recovery_probe(self) -> Script:
        """Return a script that asks for a short hold during the fault. A grant shows that the cluster serves again."""
        return notation.script(*self._source.trial(Ttl.SHORT).lines, FAULT_ENDS)


def _last_f(play: Play) -> str:
    """Return the operation that a script sends last before its fault; an empty string if there is none."""
    return play.cued_requests[-1].f if play.cued_requests else ""
