"""What the workers do with a user's functions.

Most of the time they ask at the same instants, so that they race, and each holder has a behaviour. In a rush, the
winner gives back at once and asks again, so that rare races get their chance. Some workers start late, during a hold.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from collections.abc import Generator as Steps
from dataclasses import dataclass, field
from random import Random
from typing import Final

from kingslayer.addons.libraries.checkers.holders import HOLDS_MIN
from kingslayer.addons.libraries.checkers.renewals import CALM_TIMEOUTS, LAPSES_MIN, LONG_TIMEOUTS
from kingslayer.addons.libraries.checkers.shared import READ, WRITE
from kingslayer.addons.libraries.checkers.workers import AGAIN
from kingslayer.addons.libraries.library.board import ScriptBoard
from kingslayer.addons.libraries.library.filling import Filling
from kingslayer.addons.libraries.library.promises import OVERLAP_S, Promises
from kingslayer.generator.script import Script
from kingslayer.history.op import Call, EventType

ROUND_S: Final = 0.04
"""The time between two of these instants."""

CYCLE_S: Final = 5.0
RUSH_S: Final = 1.5
"""Each cycle ends with a rush of this length."""
RUSH_ROUND_S: Final = 0.01

KILL_HOLD_S: Final = 2.0
"""How long a worker waits at most, with what it has, for a killed server to come back and give it to another one."""

BACKLOG: Final = 4
"""This many tasks per worker wait when the server is killed: more than the claims that the kill leaves in doubt."""
BACKLOG_S: Final = 0.5
"""How long before the kill the workers begin to submit them."""

DELIVERIES_MAX: Final = 16
"""How often a task is claimed at most, to show that the queue does not drop tasks whose workers die."""

SETTLE_S: Final = 1.0
"""After this time without a fault, a worker that waits for something that is free has got it."""

STALLS_S_MAX: Final = 3.0
"""Workers wait this much longer at most because of gaps, which calls that hang cause too."""

OUTAGE_WAITS_MAX: Final = 3
"""An outage of the server starts the workers' wait again, unless they have already waited this many times as long."""

READERS: Final = (0.8, 0.2)
READERS_S: Final = 0.5
"""The shares of the requests for reading, which take turns of this length. Or readers would starve the writers."""

LULL: Final = 0.6
"""In this share of a long hold, nobody asks. A request that is refused may keep a lock fresh, and so hide its end."""

POLL_S: Final = 0.1
"""How often an elector is asked what its callbacks have said."""

GLANCE_S: Final = 0.005
"""How soon a program that is to be killed at the start of its term is seen to lead."""
BRIEF_TERM_EVERY: Final = 3

GRANTS_MIN: Final = 2 * HOLDS_MIN
"""On a slow machine, workers go on after the time limit until there were this many grants outside of rushes."""

BEHAVIOURS: Final = {"brief": 0.76, "any length": 0.04, "dies": 0.06, "slow": 0.14}
"""The shares of the ways in which a holder behaves. It dies or is slow only where holds expire."""
FIRST_BEHAVIOURS: Final = (
    "brief",
    "await newcomer",
    "brief",
    "await newcomer",
    "brief",
    "dies",
    "slow",
    "await newcomer",
    "longest",
)
"""Behaviour of the first holders, so that short runs cover each case. "await newcomer" waits for a late worker."""


def newcomers(slots: Sequence[str]) -> list[str]:
    """Return the slots that start late: the last three eighths, and at least one."""
    return [*slots[-max(1, 3 * len(slots) // 8) :]]


@dataclass(slots=True)
class WorkerScripts:
    """The scripts of the workers. After a worker got something, its next call ends or renews that hold.

    After the time limit and the last heal, workers only ask for the tasks that still wait, or until the holder changes.

    Attributes:
        board: shared with the clients.
        methods: those that the user's class has.
        promises: the guarantees that the user declared for the library.
        now_s: returns the time since the start of the run.
        next_fault_s: returns the start of the earliest fault that is not over; infinity if there is none.
        absent: the newcomers that have not started yet.
        kills_s: when the server will be killed.
        is_paused: returns whether a worker is paused.
        is_cut_off: returns whether a fault is active that may keep a request from the server.
        awaits_rare_site: returns the breakpoint of a fault that waits for code that runs rarely; else None.
        leads: returns whether the program of a slot says that it leads; None if the workers are not programs.
        has_links: whether workers reach a server through relays.
    """

    board: ScriptBoard
    methods: Collection[str]
    promises: Promises
    now_s: Callable[[], float]
    next_fault_s: Callable[[], float]
    absent: list[str]
    kills_s: Sequence[float] = ()
    is_paused: Callable[[], bool] = lambda: False
    is_cut_off: Callable[[], bool] = lambda: False
    awaits_rare_site: Callable[[], object] = lambda: None
    leads: Callable[[str], bool] | None = None
    has_links: bool = False
    _leading_slots: set[str] = field(default_factory=set)
    _terms: int = 0
    _brief_term: int = 0
    _progress_s: float = 0.0
    _calm_s: float = -math.inf
    _fault_seen_s: float = -math.inf
    _lull_end_s: float = 0.0
    _asked_s: float = 0.0
    _stalled_s: float = 0.0
    _ignore_kills_until_s: float = 0.0
    _grants: int = 0
    _is_handed_over: bool = False
    _resigns: bool = False
    _provoked_breakpoint: object = None
    _grants_by_is_read: Counter[bool] = field(default_factory=Counter)
    _overdue_holders: int = 0
    _overtime_max_s: float = math.inf
    _lapses: list[bool] = field(default_factory=list)
    _is_in_long_hold: bool = False
    _probe: str = ""
    _last_led_s: dict[str, float] = field(default_factory=dict)
    _behaviours: Iterator[str] = field(default_factory=lambda: iter(FIRST_BEHAVIOURS))
    _filling: Filling = field(init=False)

    def __post_init__(self) -> None:
        permits = self.promises.permits or 1
        attempt_s = self.promises.longest_hold_s
        self.board.claims_expire = bool(self.promises.tested_timeout_s)
        self._filling = Filling(self.board, permits, attempt_s, self.now_s, self._keeps_waiting)

    def start(self, steps: Callable[[WorkerScripts, str, Random], Script], slot: str, random: Random) -> Script:
        """Return the script of a new worker.

        If a fault may have made the slot's previous worker hang, restart the wait for progress.
        """
        self.board.held.pop(slot, None)
        is_soon_after_fault = self.now_s() < self._calm_s + self.promises.patience + 1
        if is_soon_after_fault:
            self._progress_s = self.now_s()
        return steps(self, slot, random)

    def claims(self, slot: str, random: Random) -> Script:
        """Submit tasks, claim them, and report on them."""
        board = self.board
        has_won = False
        yield from self._arrive(slot)
        while (
            wants_tasks := self._in_main_phase() or len(board.claims) < GRANTS_MIN or self._needs_long_holds()
        ) or self._is_left():
            if not (self._in_main_phase() or self._keeps_waiting()):
                return

            # Submit a task: for the backlog before a kill, as the probe, or at random while few tasks wait.
            if self._is_kill_near() and len(board.waiting) < BACKLOG * len(board.present):
                if (yield from self._submit(board.new_name("t"))):
                    continue
            elif not (self._probe or wants_tasks) and self._needs_probe():
                self._probe = board.new_name("t")
                yield from self._submit(self._probe)
            elif wants_tasks and random.random() < (1 if self._is_rush() else 1 / 2) / (1 + len(board.waiting) / 2):
                yield from self._submit(board.new_name("t"))

            yield self._next_round_s(has_won)
            if has_won := (yield Call("claim")) == "ok":
                task = board.held[slot]
                fails = "fail" in self.methods and random.random() < 0.2
                if task == self._probe and self._needs_delivery():
                    self._progress_s = self.now_s()
                    yield self._dying(task)
                    continue
                yield from self._hold(slot, Call("fail" if fails else "complete", task), random)
                if board.claims[task] <= 2:  # a queue that hands out one task for ever must not prolong the run
                    self._progress_s = self.now_s()

    def lock(self, slot: str, random: Random) -> Script:
        """Acquire the lock and release it."""
        has_won = False
        yield from self._arrive(slot)
        if slot in self.board.unreleased:
            yield from self._release_again(slot)
        while self._needs_grant():
            yield self._next_round_s(has_won)
            if has_won := (yield Call("acquire", None, mode := self._mode(random))) == "ok":
                self._grants_by_is_read[mode == READ] += not self._is_rush()
                is_last = self._granted(slot)
                yield from self._hold(slot, Call("release"), random)
                if is_last:
                    return

    def semaphore(self, slot: str, random: Random) -> Script:
        """Use the semaphore as a lock, and at the end take all its permits."""
        yield from self.lock(slot, random)
        if self.promises.is_shared:
            yield from self._filling.steps(slot)

    def leader(self, slot: str, random: Random) -> Script:
        """Ask who leads. A leader goes on asking for some rounds, and then resigns or dies."""
        ending = Call("resign" if "resign" in self.methods else "die")
        timeout_s = self.promises.tested_timeout_s
        has_won = False
        yield from self._arrive(slot)
        while self._needs_grant():
            yield self._next_round_s(has_won)
            if not (has_won := (yield Call("lead")) == "ok"):
                continue
            if self._granted(slot):
                yield from self._hold(slot, ending, random)
                return
            if timeout_s and self.now_s() < timeout_s:
                yield 0.6 * timeout_s  # the first leader renews once, and then depends on that renewal
            elif random.random() < 0.4:
                yield from self._hold(slot, ending, random)

    def elector(self, slot: str, random: Random) -> Script:
        """Watch a campaign. A leader stays for longer than its first lease, and then resigns or dies, in turn.

        A program campaigns from its start. So the slot of a dead leader is watched, too: its new worker may win. Some
        programs are killed as soon as they lead: they may not have set up the expiry of their lease yet.
        """
        leads_since_s = None
        is_last_term = False
        has_ended_last_term = False
        while leads_since_s is not None or self._needs_grant():
            if leads_since_s is None:
                self._leading_slots.discard(slot)
            yield from self._await_poll(slot)
            if (yield Call("lead")) != "ok":
                leads_since_s = None
                continue

            if leads_since_s is None and self._is_brief_term_due():
                self.board.granted(slot)
                self._brief_term = self._terms
                self._progress_s = self.now_s()
                yield Call("die")
                continue

            self._leading_slots.add(slot)
            self._terms += leads_since_s is None
            self._last_led_s[slot] = self.now_s()
            if len(self._last_led_s) == 1:  # only this slot has ever led, and the others must wait out its term
                self._progress_s = self.now_s()
            if leads_since_s is None:
                leads_since_s = self.now_s()
                is_last_term = self._granted(slot, least=0)
                self._is_handed_over |= has_ended_last_term

            if self._may_end_term(slot, leads_since_s):
                self._resigns = "resign" in self.methods and not self._resigns
                if self._resigns and (yield Call("resign")) == "ok":
                    yield from self._await_successor(slot)
                    if not self._needs_grant():
                        return
                if not self._is_handed_over:
                    self._leading_slots.discard(slot)
                    yield Call("die")
                leads_since_s = None
                self._progress_s = self.now_s()
                has_ended_last_term = is_last_term

    def _is_brief_term_due(self) -> bool:
        """Return whether to kill the next leader at once.

        The kill must not hide a second leader, or leave the next fault without a leader to hit.
        """
        # Only programs (which have `leads`) are killed, after the first term and before the final handover.
        if self.leads is None or not self._terms or self._leading_slots or self._is_handed_over:
            return False
        is_turn = not self._brief_term or (self._in_main_phase() and self._terms >= self._brief_term + BRIEF_TERM_EVERY)
        return is_turn and self.next_fault_s() - self.now_s() > 1.5 * (self.promises.timeout or 0) + OVERLAP_S / 2

    def _await_poll(self, slot: str) -> Script:
        """Wait until an elector's next poll. Return early if a program begins a term in which it is to be killed."""
        if self.leads is None:
            yield self._until_next(POLL_S)
            return
        end_s = self.now_s() + self._until_next(POLL_S)
        while self.now_s() < end_s:
            yield GLANCE_S
            if self.leads(slot) and self._is_brief_term_due():
                return

    def _mode(self, random: Random) -> dict[str, str] | None:
        """Draw READ or WRITE for a read-write lock. At the end only writers ask, so that a stuck reader shows."""
        is_plain_lock_or_semaphore = self.promises.permits is not None
        if is_plain_lock_or_semaphore:
            return None

        # Periods with mostly readers and with mostly writers alternate.
        allows_readers = self._in_main_phase() or self._lacks_modes()
        read_share = READERS[int(self.now_s() / READERS_S) % len(READERS)] if allows_readers else 0
        return READ if random.random() < read_share else WRITE

    def _lacks_modes(self) -> bool:
        """Return whether a read-write lock has had too few readers or writers, and there is still time for more."""
        is_in_time = self.now_s() < max(self.promises.time_limit, self._calm_s) + self.promises.patience
        is_read_write_lock = self.promises.permits is None
        return (
            is_read_write_lock
            and min(self._grants_by_is_read[True], self._grants_by_is_read[False]) < GRANTS_MIN
            and is_in_time
        )

    def _until_next(self, period_s: float) -> float:
        """Return the time until the next multiple of a period, but never 0, which would stop virtual time."""
        return max(period_s - self.now_s() % period_s, period_s / 100)

    def _await_successor(self, slot: str) -> Script:
        """Keep an elector that has resigned alive until somebody leads. Its death would hide that it still renews."""
        self._progress_s = self.now_s()
        while self.board.holder == slot and self._needs_grant():
            yield self._until_next(POLL_S)
            if (yield Call("lead")) == "ok":
                return

    def _may_end_term(self, slot: str, since_s: float) -> bool:
        """Return whether an elector's term may end: no fault is meant for it, and no second leader would be missed."""
        now_s = self.now_s()
        timeout_s = self.promises.timeout or 0
        overlap_s = (self.promises.deadline or 0) + OVERLAP_S
        self._fault_seen_s = now_s if self.next_fault_s() <= now_s else self._fault_seen_s
        if now_s - self._fault_seen_s < OVERLAP_S / 2:  # a leader that was paused has not been asked again yet
            return False

        has_rival = any(other != slot and now_s - at_s < OVERLAP_S / 3 for other, at_s in self._last_led_s.items())
        if has_rival:
            # Another slot has just led, too. Keep both until the overlap is long enough to be proven.
            return not self._in_main_phase() and now_s > self._progress_s + 2 * overlap_s

        term_s = 1.5 * timeout_s + OVERLAP_S / 2
        # In the last phase a term may be short, once the leases from before the last heal have ended. The first leader
        # always gets a full term, to show that it renews.
        if not self._in_main_phase() and len(self._last_led_s) > 1:
            return now_s - since_s > OVERLAP_S / 2 and now_s - self._calm_s > term_s
        # This leader has had a full term, and its successor can have one before the next fault.
        return min(now_s - since_s, self.next_fault_s() - now_s) > term_s

    def _arrive(self, slot: str) -> Script:
        """Let a newcomer wait until a holder invites it, at most for half of the run."""
        while slot in self.absent:
            if self.now_s() > self.promises.time_limit / 2:
                self.absent.remove(slot)
            yield ROUND_S

    def _granted(self, slot: str, least: int = GRANTS_MIN) -> bool:
        """Note a grant of the lock or the leadership. Return whether it is this worker's last one."""
        self._grants += not self._is_rush()
        is_last = (
            not self._in_main_phase()
            and self._grants >= least
            and not (self._needs_long_holds() or self._lacks_modes())
        )
        # While another worker is spared, the lock must still pass on from a dead holder.
        is_last &= self.board.spared in (None, slot)
        self._is_handed_over |= is_last and self.board.holder not in (None, slot)
        self.board.granted(slot)
        self._progress_s = self.now_s()
        return is_last

    def _submit(self, task: str) -> Steps[Call, EventType | None, bool]:
        """Submit a task, and return whether that has succeeded."""
        self.board.claims[task] = 0
        # Another worker may claim the task before the submission returns.
        if (is_submitted := (yield Call("submit", task)) == "ok") and not self.board.claims[task]:
            self.board.waiting.add(task)
        return is_submitted

    def _is_left(self) -> bool:
        """Return whether a task must still be handed out, or a long hold needs workers that ask for its task."""
        return bool(self.board.waiting) or self._is_in_long_hold

    def _is_kill_near(self) -> bool:
        """Return whether a kill of the server is about to come, or only waits for the end of an earlier fault."""
        next_fault_s = self.next_fault_s()
        near_kills_s = (at_s for at_s in self.kills_s if next_fault_s <= at_s < self.now_s() + BACKLOG_S)
        # If the kill itself is the earliest unfinished fault, an active fault means that it has already begun.
        return any(at_s > next_fault_s or not self.is_cut_off() for at_s in near_kills_s)

    def _needs_probe(self) -> bool:
        """Return whether tasks are overdue, and the queue may have dropped them because their workers died too often.

        One more task can rule that out: its workers die even more often, and it still comes back.
        """
        timeout_s = self.promises.tested_timeout_s
        board = self.board
        if not timeout_s or self.now_s() < max(self._calm_s, self._progress_s) + timeout_s + SETTLE_S:
            return False
        # Claims of unknown outcome could have taken each missing task, but less often than the probe can be delivered.
        return len(board.waiting) <= board.doubts < len(board.waiting) * (DELIVERIES_MAX - 1)

    def _needs_delivery(self) -> bool:
        """Return whether the probe task must be abandoned and delivered once more.

        It must, while claims of unknown outcome could have taken each missing task as often as the probe has come back.
        """
        deliveries = self.board.claims[self._probe]
        missing = len(self.board.waiting)
        return missing > 0 and missing * (deliveries - 1) <= self.board.doubts and deliveries < DELIVERIES_MAX

    def _release_again(self, slot: str) -> Script:
        """Try a release of unknown outcome again, when no fault is in its way.

        A library that does not check the owner may free another worker's lock, or count one release too many. So it is
        asked only if the lock is evidently still taken.
        """
        board = self.board
        until_s = self.now_s() + self.promises.wait_s
        board.unreleased.remove(slot)
        while True:
            while self.is_cut_off() and self.now_s() < until_s:
                yield ROUND_S
            yield 2 * ROUND_S
            refusals_before = board.refusals
            settled_s = self.now_s() + SETTLE_S
            while not self.promises.checks_owner and board.refusals == refusals_before and self.now_s() < settled_s:
                yield ROUND_S
            # The next fault would excuse a refusal, and without an expiry nothing else can show that the lock is stuck.
            is_fault_near = self.has_links and self.next_fault_s() < self.now_s() + 3 * ROUND_S
            if self.promises.timeout or board.holder != slot or not is_fault_near:
                break

        # A new refusal shows that the lock is still taken. If the library never refuses, it is enough that nobody else
        # got the lock while no fault was active.
        is_taken = board.holder == slot and (
            board.refusals > refusals_before or not (refusals_before or self.is_cut_off())
        )
        if self.promises.checks_owner or (is_taken and not self.promises.is_shared):
            yield Call("release", None, AGAIN)

    def _needs_long_holds(self) -> bool:
        """Return whether renewal is promised, and too few long holds have either lapsed or lasted to judge it."""
        return self.promises.renews and max(map(self._lapses.count, (True, False))) < LAPSES_MIN

    def _hold_long(self, slot: str) -> Script:
        """Keep a hold for many timeouts, or until another worker gets it. Note whether the lease lapsed."""
        is_lost = self.board.loss_of(slot)
        self._is_in_long_hold = True
        until_s = self.now_s() + LONG_TIMEOUTS * (self.promises.timeout or 0)
        while not is_lost() and self.now_s() <= until_s:
            self._progress_s = self.now_s()
            yield ROUND_S
        yield ROUND_S
        self._lapses.append(is_lost())
        self._is_in_long_hold = False

    def _hold_too_long(self, slot: str, timeout_s: float, random: Random) -> Script:
        """Keep a hold past its timeout, until the next holder is at work. A lease may outlast its timeout."""
        is_lost = self.board.loss_of(slot)
        until_s = self.now_s() + timeout_s
        until_s += min(self._overtime_max_s, self.promises.overtime_s, self.promises.patience / 3)
        self._overdue_holders += 1
        yield timeout_s
        while not is_lost() and self.now_s() < until_s:
            yield ROUND_S / 2
        # If nobody took over during the overtime, later slow holders do not wait beyond the timeout.
        self._overtime_max_s = self._overtime_max_s if is_lost() else 0.0
        yield random.uniform(0, ROUND_S)
        self._overdue_holders -= 1

    def _dying(self, task: str | None) -> Call:
        """Return the call by which a holder dies without ending its hold. Note its task, if any, as abandoned."""
        if task is not None:
            self.board.abandoned(task)
        return Call("die", task)

    def _hold(self, slot: str, ending: Call, random: Random) -> Script:
        """Keep a hold for a while, and then end it with the call `ending`, or by dying."""
        timeout_s = self.promises.tested_timeout_s
        rare_breakpoint = self.awaits_rare_site()
        is_calm = self.now_s() > self._calm_s + CALM_TIMEOUTS * (self.promises.timeout or 0) + SETTLE_S
        if self.board.spared == slot:
            yield ending
            yield ROUND_S
        elif self.board.spared:
            # Die while the spared worker lives: its object may wrongly renew this holder's lease.
            self.board.has_died_since = True
            yield self._dying(ending.key)
        elif timeout_s and rare_breakpoint is not None and rare_breakpoint is not self._provoked_breakpoint:
            # Rarely run code often cleans up after dead holders, so die once for each such breakpoint.
            self._provoked_breakpoint = rare_breakpoint
            yield self._dying(ending.key)
        elif self._needs_long_holds() and not (self._is_in_long_hold or self._in_main_phase()) and is_calm:
            yield from self._hold_long(slot)
            yield ending
            yield ROUND_S
        else:
            yield from self._behave(slot, ending, random)
        self.board.held.pop(slot, None)

    def _behave(self, slot: str, ending: Call, random: Random) -> Script:
        """Keep and end a hold as a fault or a rush requires, or else with one of the BEHAVIOURS."""
        if (length_s := self._hold_before_kill_s()) is not None:
            yield length_s
            yield ending
            yield ROUND_S
            return

        is_lock_or_leadership = ending.key is None
        if is_lock_or_leadership and self.promises.tested_timeout_s and self._has_delayed_worker():
            yield from self._outlast(self._has_delayed_worker)
            yield ending
            yield ROUND_S
            return

        if self._is_rush() and ending.f != "die":
            yield 0.001 if random.random() < 0.1 else 0.0  # even a wait of 0 lets other workers' answers be read
            yield ending
            return

        timeout_s = self.promises.tested_timeout_s
        longest_s = self.promises.longest_hold_s
        drawn = random.choices([*BEHAVIOURS], [*BEHAVIOURS.values()])[0] if self._in_main_phase() else "brief"
        match next(self._behaviours, drawn):
            case "await newcomer" if self.absent:
                newcomer = self.absent.pop()
                yield from self._outlast(lambda: newcomer not in self.board.present)
            case "longest":
                self._begin_lull(ending, LULL * longest_s)
                yield longest_s
            case "any length":
                length_s = longest_s * 30 ** -random.random()  # log-uniform, from 1/30 of the longest hold
                self._begin_lull(ending, LULL * length_s)
                yield length_s
            case "dies" if timeout_s:
                ending = self._dying(ending.key)
            case "slow" if timeout_s and self.promises.checks_owner and not self.promises.renews:
                ending = Call("fail", ending.key) if "fail" in self.methods else ending
                yield from self._hold_too_long(slot, timeout_s, random)
            case "slow" if timeout_s:
                yield 0.8 * timeout_s
            case _:
                yield random.uniform(0, 2 * ROUND_S)
        yield ending
        yield ROUND_S  # or the fastest worker would win every round

    def _has_delayed_worker(self) -> bool:
        """Return whether a worker is paused or holds for too long. Its next call should meet another holder."""
        return self._overdue_holders > 0 or self.is_paused()

    def _hold_before_kill_s(self) -> float | None:
        """Return the length of a hold that begins shortly before a kill of the server; None if no kill is near.

        These holds are short, except the last one, which outlasts the kill.
        """
        now_s = self.now_s()
        longest_s = min(self.promises.longest_hold_s, KILL_HOLD_S)
        until_kill_s = min(
            (at_s - now_s for at_s in self.kills_s if at_s >= max(now_s, self._ignore_kills_until_s)), default=math.inf
        )
        if until_kill_s >= longest_s / 4:
            return ROUND_S if until_kill_s < 1.5 * longest_s else None
        self._ignore_kills_until_s = now_s + 2 * longest_s  # others need a turn, too
        return longest_s

    def _begin_lull(self, ending: Call, length_s: float) -> None:
        """Let nobody ask for the lock or the leadership for a while, unless a fault needs their requests."""
        is_lock_or_leadership = ending.key is None
        if is_lock_or_leadership and (end_s := self.now_s() + length_s) < self.next_fault_s():
            self._lull_end_s = end_s

    def _outlast(self, goes_on: Callable[[], bool]) -> Script:
        """Wait while `goes_on()` is true, and four more rounds, but no longer than the longest hold."""
        longest_s = self.promises.longest_hold_s
        until_s = self.now_s() + longest_s
        while goes_on() and self.now_s() < until_s - 4 * ROUND_S:
            yield ROUND_S
        yield min(4 * ROUND_S, longest_s)

    def _in_main_phase(self) -> bool:
        """Return whether the time limit or a heal is still to come. Until the last heal, move `_calm_s` up to now."""
        if self.next_fault_s() < math.inf:
            self._calm_s = self.now_s()
            return True
        return self.now_s() < self.promises.time_limit

    def _is_rush(self) -> bool:
        """Return whether it is the time of a rush. A worker that waits in a call may get nothing until its end."""
        length_s = min(RUSH_S, self.promises.patience / 3)
        return self.now_s() % CYCLE_S > CYCLE_S - length_s and self._in_main_phase()

    def _needs_grant(self) -> bool:
        """Return whether to go on asking. A new holder after the time limit shows that nothing is stuck."""
        return self._in_main_phase() or (not self._is_handed_over and self._keeps_waiting())

    def _keeps_waiting(self) -> bool:
        """Return whether to go on waiting for progress after the time limit.

        As in the checker, a gap between two requests counts for at most a tenth of the wait. The rest of the gap is
        a stall, and extends the wait.
        """
        now_s = self.now_s()
        wait_s = self.promises.wait_s
        wait_start_s = max(self.promises.time_limit, self._calm_s, self._progress_s)
        wait_start_s = max(wait_start_s, min(self.board.outage_s, wait_start_s + OUTAGE_WAITS_MAX * wait_s))

        gap_s = now_s - max(wait_start_s, self._asked_s)
        self._stalled_s = (self._stalled_s if self._asked_s > wait_start_s else 0.0) + max(0.0, gap_s - wait_s / 10)
        self._asked_s = now_s
        return now_s < wait_start_s + 1.2 * wait_s + 1 + min(self._stalled_s, STALLS_S_MAX)

    def _next_round_s(self, has_won: bool) -> float:
        """Return the delay until a worker's next request. In a rush, the last winner asks again at once."""
        if not self._is_rush():
            begin_s = max(self.now_s(), self._lull_end_s)
            return begin_s + ROUND_S - begin_s % ROUND_S - self.now_s()
        return 0.0 if has_won else self._until_next(RUSH_ROUND_S)
