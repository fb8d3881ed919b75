"""`Workers`: tests a user's claim, lock or leader functions, from the first call to the verdict."""

from __future__ import annotations

import asyncio
import math
import secrets
import threading
import warnings
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import KW_ONLY, dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from kingslayer.checkers.every_run.stats import Stats
from kingslayer.checkers.locks.holders import HOLDS_MIN, OneHolder
from kingslayer.checkers.tasks.delivery import Delivery, Succession
from kingslayer.errors import AnomalyFound, ContractError, HarnessError, Inconclusive, UsageError, describe
from kingslayer.generator.script import Script
from kingslayer.harness.libraries.client import Connect, FunctionClient
from kingslayer.harness.libraries.work import TIMEOUTS_MIN, Board, Seated, Work
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.store import HISTORY, REPORT, VERDICT, RunFolder
from kingslayer.harness.run.worker import Drive
from kingslayer.harness.signals import interrupt
from kingslayer.harness.signals.hooks import END_S, TookTooLong, limited
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.signals.watchdog import BLOCKED_S
from kingslayer.op import END, RUN
from kingslayer.printable import visible
from kingslayer.protocols import Checker
from kingslayer.reports.text import explain, name_of
from kingslayer.terminal import columns
from kingslayer.verdict import Summary


class _Kind(NamedTuple):
    steps: Callable[[Work, str, Random], Script]
    required: Sequence[str]
    optional: Sequence[str] = ()


_CLAIMS: Final = _Kind(Work.claims, ("submit", "claim", "complete"), ("fail",))
_LOCK: Final = _Kind(Work.lock, ("acquire", "release"))
_LEADER: Final = _Kind(Work.leader, ("leader",), ("resign",))


@dataclass(frozen=True)
class Workers:
    """Workers that call your functions at the same time, in this process. See docs/how-to-functions.md.

    Each check returns the summary of a valid run. Otherwise it raises AnomalyFound, or Inconclusive if the run proves
    nothing. It raises UsageError for a wrong argument, and ContractError for a mistake in your class.

    Args:
        connect: your class, or a function. It gets a new worker's name, and returns an object for this worker alone.
            It and the object's methods may be plain or async. If there is a method `close`, it is called at the end.
        timeout: seconds after which a claim, a lock or a leadership may expire; None if they never do.
        checks_owner: you promise that a worker cannot give back what has expired and now belongs to another one.
        count: number of workers.
        time_limit: seconds for which they work.
        patience: seconds that one call may take, and that workers may have to ask for something that is free.
        seed: of the workers' choices; by default a new one. It does not decide who wins a race.
        store: the folder that keeps the runs.
    """

    connect: Connect
    _: KW_ONLY
    timeout: float | None = None
    checks_owner: bool = False
    count: int = 8
    time_limit: float = 5.0
    patience: float = 10.0
    seed: int | None = None
    store: str | Path = "store"

    def check_claims(self) -> Summary:
        """Check that each task is handed out, to one worker at a time, and never after its completion.

        The methods are `submit(task)`, `claim()`, `complete(task)`, and optionally `fail(task)`. A task is a str.
        `claim` returns one, or None.
        """
        __tracebackhide__ = True
        return self._check(_CLAIMS)

    def check_lock(self) -> Summary:
        """Check that one worker at a time has the lock, and that somebody gets it when it is free.

        The methods are `acquire()`, which returns whether the worker got the lock, and `release()`.
        """
        __tracebackhide__ = True
        return self._check(_LOCK)

    def check_leader(self) -> Summary:
        """Check that one worker at a time is told that it leads, and that each leader gets a successor.

        The methods are `leader()`, and optionally `resign()`. `leader` tries to become the leader or to renew the
        leadership, and returns the leader's name, or None.
        """
        __tracebackhide__ = True
        return self._check(_LEADER)

    @property
    def _name(self) -> str:
        connect = self.connect.func if isinstance(self.connect, partial) else self.connect
        return getattr(connect, "__name__", type(connect).__name__).strip("<>")

    @property
    def _wait_s(self) -> float:
        return self.patience + (self._tested_timeout_s or 0)

    @property
    def _tested_timeout_s(self) -> float | None:
        return self.timeout if self.timeout and TIMEOUTS_MIN * self.timeout <= self.time_limit else None

    def _check(self, kind: _Kind) -> Summary:
        __tracebackhide__ = True
        seed = secrets.randbelow(10**6) if self.seed is None else self.seed
        try:
            self._require_usable()
            return self._judge(kind, interrupt.run(self._record(kind, seed)), seed)
        except interrupt.Interrupted:
            raise KeyboardInterrupt from None
        except HarnessError as error:
            raise error.with_traceback(None) from None  # our frames would hide the message

    def _require_usable(self) -> None:
        if not callable(self.connect):
            raise UsageError(f"Workers got an object of {self._name}: give a class or function that makes one")
        for name in ("time_limit", "patience", *(() if self.timeout is None else ("timeout",))):
            if not isinstance(value := getattr(self, name), int | float) or not 0 < value < math.inf:
                raise UsageError(f"{name}={value!r} is not possible: give a number of seconds above 0")
        if not isinstance(self.count, int) or self.count < 2:
            raise UsageError(f"count={self.count!r} is not possible: a race needs at least 2 workers")
        if threading.current_thread() is not threading.main_thread():
            raise UsageError("Workers handles signals: call it from the main thread")
        with suppress(RuntimeError):
            asyncio.get_running_loop()
            raise UsageError("Workers runs its own event loop: call it from a plain function, not from an async one")

    async def _methods(self, kind: _Kind, board: Board) -> list[str]:
        """Make one object before all others, and return its methods."""
        client = FunctionClient(self.connect, board, "w0")
        try:
            await limited(self.patience, client.open)
            methods = [*filter(client.has, (*kind.required, *kind.optional))]
        except Exception as error:
            what = error if isinstance(error, TookTooLong) else f"raised {describe(error)}"
            raise ContractError(f"{self._name}(worker) {what}") from error
        finally:
            with suppress(TookTooLong):
                await limited(END_S, client.close)
        if missing := [name for name in kind.required if name not in methods]:
            raise ContractError(f"{self._name}(worker) returned an object that lacks {', '.join(missing)}")
        return methods

    async def _record(self, kind: _Kind, seed: int) -> RunFolder:
        """Run the workers, and return the folder with their history."""
        stop, board = Stop(), Board(secrets.token_hex(3))
        seats = [f"w{number + 1}" for number in range(self.count)]
        with interrupt.alarms_end(stop.set), interrupt.stopped_by_signals(stop, lambda text: None, BLOCKED_S):
            methods = await interrupt.unless(stop, self._methods(kind, board))
            folder = RunFolder.create(Path(self.store), f"{self._name}-{kind.steps.__name__}")
            with closing(Recorder(folder.path / HISTORY)) as recorder:
                work = Work(
                    board,
                    methods,
                    now_s=lambda: recorder.now_ns() / 1e9,
                    time_limit_s=self.time_limit,
                    wait_s=1.2 * self._wait_s + 1,  # longer than the checker needs, which does not count stalls
                    timeout_s=self._tested_timeout_s,
                    checks_owner=self.checks_owner,
                )
                clients = partial(FunctionClient, self.connect, board)
                drive = Drive(recorder, seats, clients, None, self.count, self.patience)
                try:
                    await drive.run(Seated(seats, partial(kind.steps, work)), Random(seed), stop)  # noqa: S311
                finally:
                    await drive.close()
                if stop.is_set():
                    raise interrupt.Interrupted("stopped before there was a verdict")
                recorder.record(RUN, "ok", END, None, None, None)
        return folder

    def _judge(self, kind: _Kind, folder: RunFolder, seed: int) -> Summary:
        __tracebackhide__ = True
        history = folder.history()
        progress = Delivery(self._wait_s) if kind is _CLAIMS else Succession(self._wait_s, bool(self._tested_timeout_s))
        checkers: list[Checker] = [OneHolder(self.timeout, self.checks_owner), progress]
        untested = f"expiry was not tested: that needs a time_limit of {TIMEOUTS_MIN} timeouts"
        summary = judge(
            history,
            checkers,
            errors=Stats(min_ok_ratio=0, often=HOLDS_MIN).shortfall(history),  # most calls lose their race
            remarks=[untested] if self.timeout != self._tested_timeout_s else [],
            of_run=False,
            seed=seed,
            store=folder.path,
        )
        folder.write_json(VERDICT, summary)
        if summary.interrupted:
            raise KeyboardInterrupt
        if summary.verdict == "valid" and not summary.reasons:
            return summary
        from kingslayer.reports.html import render  # jinja2 is heavy

        report = f"report: {folder.write(REPORT, render(None, history, summary, {}))}"
        if summary.verdict == "valid":
            warnings.warn(visible(f"the run is valid, but {'; '.join(summary.reasons)}; {report}"), stacklevel=4)
            return summary
        lines = [name_of(anomaly) for anomaly in summary.anomalies[:1]]  # pytest's summary shows the first line
        lines += explain(summary, history, columns() - len("E       "), most=1)
        lines += ["", report, f"seed: {seed}"]
        raise (AnomalyFound if summary.anomalies else Inconclusive)(visible("\n".join(lines)))
