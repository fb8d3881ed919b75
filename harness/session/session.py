"""`Session`: runs the requests of its sources within a budget, and records each outcome.

    source ──► Request ──► pool ──► Outcome ──► journal ──► record.py ──► result.py
      ▲                                │
      └────────────────────────────────┘

pytest, `hunt`, `campaign` and `Workers.check` only choose the sources and the pool. A session has no thread: the pool
executes the runs, and the session hands them out and takes them back while its caller iterates over `run`.

The pool sends a request's `config` to a child process, where cluster/testbeds.py starts the run loop.
The `Attempts` at a request are its outcomes so far, and the attempt that is still `due`; see attempts.py.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.harness.bugs.known import Known
from kingslayer.harness.request import Request
from kingslayer.harness.session.attempts import Attempts, needs_own_cluster
from kingslayer.harness.session.budget import Budget
from kingslayer.harness.session.journal import RunJournal, key_of
from kingslayer.harness.session.new_bugs import NewBugs
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import Pool, Ticket
from kingslayer.harness.session.sources.source import Source
from kingslayer.harness.session.suite.sharing import with_shared_rate


class Running(NamedTuple):
    """The requests on one cluster, and when it started by the journal's clock."""

    group: list[Attempts]
    started_s: float


class Session:
    """Many runs. Only a session whose journal can resume writes cases, and shrinks.

    Args:
        known: the marks.
        seconds: the time budget.
        knows_published: whether the bugs in docs/findings.md count as known.
        owes_case: whether the first bug is shrunk for a moment even past the budget.

    Attributes:
        budget: shares the time among runs, regression cases and shrinking.
        bugs: the new bugs so far, and their cases.
        watch: is called at least twice a second while the session waits, and after each outcome that it has recorded.
        check: gets each outcome first. If it raises, the session ends without that run, and repeats it on resuming.
    """

    def __init__(
        self,
        journal: RunJournal,
        known: Sequence[Known] = (),
        log: Callable[[str], None] = lambda line: None,
        seconds: float = math.inf,
        *,
        knows_published: bool = True,
        owes_case: bool = True,
    ) -> None:
        self.journal = journal
        self.known = known
        self.log = log
        self.knows_published = knows_published
        self.bugs = NewBugs(journal, known, log, knows_published=knows_published) if journal.can_resume else None
        self.budget = Budget(seconds, journal, self.bugs, owes_case=owes_case)
        self.watch: Callable[[], None] = lambda: None
        self.check: Callable[[Outcome], object] = lambda outcome: None

        self.running: dict[Ticket, Running] = {}
        self._waiting: deque[list[Attempts]] = deque()
        self._done: deque[Attempts] = deque()
        self._cancelled: set[bytes] = set()
        self._has_begun = bool(journal.outcomes or journal.of_cases)

    def run(self, source: Source, pool: Pool) -> Iterator[Attempts]:
        """Execute the requests of a source, and yield each when no further attempt will come.

        Runs that the journal has are not done again. A stopped pool or a late source starts none, but the runs under
        way are always awaited.

        Raises:
            ClusterError: the pool's workers cannot be reached.
            OSError: the journal cannot be written.
        """
        try:
            yield from self._until_idle(source, pool)
            yield from self._give_up_waiting(source, pool)
        finally:  # after an error, nothing is left for the next source
            self.running.clear()
            self._waiting.clear()
            self._done.clear()

    def new_outcomes(self, source: Source, pool: Pool) -> Iterator[tuple[int, Outcome]]:
        """Do as `run` does, and yield each outcome that the journal gets, with its number there."""
        count = len(self.journal.outcomes)
        for _ in self.run(source, pool):
            while count < len(self.journal.outcomes):
                count += 1
                yield count, self.journal.outcomes[count - 1]

    def attempts_at(self, request: Request) -> Attempts:
        """Return what the journal has of a request. A regression case repeats its run, so it counts for itself."""
        attempts = Attempts(request, due=request)
        while attempts.due and not request.case and (outcome := self.journal.outcome_of(attempts.due.config)):
            attempts.add(outcome)
        return attempts

    def is_late(self, source: Source) -> bool:
        """Return whether a source's time is over. Even then a fresh session fills its pool once, to test something."""
        return self._has_begun and source.is_late()

    def cancel(self, request: Request, pool: Pool) -> None:
        """End a request's run early, or keep it from starting. `run` soon yields it. A signal handler may call this."""
        key = key_of(request.config)
        self._cancelled.add(key)
        for running in [*self.running.values()]:
            for attempts in running.group:
                if attempts.due and key_of(attempts.request.config) == key:
                    pool.interrupt(attempts.due.config)
                    return
        self._done.append(self.attempts_at(request))

    def shrink(self, executor: ExecutorConfig, to: Path | None = None) -> bool:
        """Shrink each new bug to a case while time remains, the rarest first. Return False if interrupted.

        Args:
            to: the folder for the cases, if not the one in the session's own folder.
        """
        if self.bugs is None:
            return True
        self.bugs.write_cases()
        while unshrunk := self.bugs.unshrunk():
            seconds = self.budget.for_next_bug_s(len(unshrunk))
            if not seconds:
                self.bugs.leave_for_later(unshrunk)
                break
            if not self.bugs.shrink(unshrunk[0], seconds, to, executor):
                return False
        return True

    def _until_idle(self, source: Source, pool: Pool) -> Iterator[Attempts]:
        """Keep the pool busy, until no run is under way and none can start."""
        while True:
            may_have_more = self._start_runs(source, pool)
            yield from self._take_done(source)
            if not (self.running or may_have_more):
                return
            for ticket in pool.ended():
                self._end_runs(self.running.pop(ticket).group, ticket.result(), pool)
            yield from self._take_done(source)
            self.watch()

    def _give_up_waiting(self, source: Source, pool: Pool) -> Iterator[Attempts]:
        """Yield the requests whose next attempt has not started, with the outcomes that they have."""
        while self._waiting:
            for attempts in self._waiting.popleft():
                if attempts.due and attempts.set_aside and not pool.is_stopped:
                    self._record(attempts, attempts.set_aside, pool)
                self._done.append(attempts)
        yield from self._take_done(source)

    def _start_runs(self, source: Source, pool: Pool) -> bool:
        """Fill the pool. Return whether requests may be left for which it has had no room."""
        try:
            while not (pool.is_stopped or self.is_late(source)):
                if not pool.has_room():
                    return True
                if not (self._waiting or self._take_from(source)):
                    return False
                if self._waiting and not self._start_next(pool):
                    return True
            return False
        finally:
            self._has_begun = True

    def _take_from(self, source: Source) -> bool:
        """Let the next requests of a source wait for a cluster. Return False if it has none at present."""
        group = [*map(self.attempts_at, source.take())]
        self._done += [attempts for attempts in group if attempts.due is None]
        self._waiting += [[attempts] for attempts in group if attempts.due and attempts.outcomes]
        if unbegun := [attempts for attempts in group if not attempts.outcomes]:
            self._waiting.append(unbegun)
        return bool(group)

    def _start_next(self, pool: Pool) -> bool:
        """Start the requests that have waited longest. Return False if they must wait for another run's end."""
        group = [attempts for attempts in self._waiting[0] if not self._is_cancelled(attempts)]
        configs = [attempts.due.config for attempts in group if attempts.due]
        if configs and not pool.admits(configs[0]):
            return False

        self._waiting.popleft()
        if configs:
            started_s = self.journal.now_s()
            self.running[pool.start(with_shared_rate(configs))] = Running(group, started_s)
        return True

    def _end_runs(self, group: list[Attempts], outcomes: list[Outcome], pool: Pool) -> None:
        """Record the outcomes of one cluster, and queue the attempts that they call for."""
        if not outcomes:
            self._done += group
        for attempts, outcome in zip(group, outcomes, strict=False):
            is_stopped = pool.is_stopped or self._is_cancelled(attempts)
            if len(group) > 1 and not is_stopped and needs_own_cluster(outcome):
                self._set_aside(attempts, outcome)
            # The error of a run that was stopped while it started says nothing about the system.
            elif outcome.summary.store or outcome.summary.anomalies or not pool.is_stopped:
                self._record(attempts, outcome, pool)

            if attempts.due and not is_stopped:
                self._waiting.appendleft([attempts])  # it goes first, because its test holds up all later ones
            else:
                self._done.append(attempts)

    def _set_aside(self, attempts: Attempts, outcome: Outcome) -> None:
        attempts.set_aside = outcome
        name = attempts.request.test.partition("[")[2].removesuffix("]")
        why = outcome.why().partition("\n")[0]
        self.log(f"{name} gets a cluster of its own, because it got no verdict on a shared one: {why}")
        if outcome.summary.store:
            self.log(f"its run on the shared cluster stays in {outcome.summary.store}")

    def _record(self, attempts: Attempts, outcome: Outcome, pool: Pool) -> None:
        """Give a request the outcome of its attempt, and put that into the journal unless it is to be repeated."""
        request = attempts.due
        assert request is not None
        outcome = replace(outcome, config=request.config, variant=request.variant)  # sharing has changed its rate
        self.check(outcome)
        attempts.add(outcome)
        if not self._is_final(request, outcome, pool):
            return

        if self.bugs and not request.case:  # the signal must not stop the session again after it has resumed
            outcome = replace(outcome, summary=replace(outcome.summary, interrupted=False))
        self.journal.add(request, outcome)
        if self.bugs and not request.case:
            self.bugs.notice(outcome)
        self.watch()

    def _is_final(self, request: Request, outcome: Outcome, pool: Pool) -> bool:
        """Return False for a run that was cut short before it found anything new. Its rest may show a new bug."""
        summary = outcome.summary
        if not summary.anomalies:
            return not (pool.is_stopped or summary.interrupted)
        if request.case or not (summary.interrupted and self.journal.can_resume):
            return True
        return not all(seen.known for seen in outcome.sightings(self.known, with_published=self.knows_published))

    def _is_cancelled(self, attempts: Attempts) -> bool:
        return bool(self._cancelled) and key_of(attempts.request.config) in self._cancelled

    def _take_done(self, source: Source) -> Iterator[Attempts]:
        while self._done:
            attempts = self._done.popleft()
            source.learn(attempts.request, attempts.outcomes)
            yield attempts
