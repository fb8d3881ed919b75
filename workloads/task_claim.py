"""The workload `task-claim`: workers submit tasks, claim them, and report results or failures.

Every process is a worker. Some workers die and forget their claims. Some freeze until a claim has ended, and then try
to complete, fail and renew it. Some send heartbeats, hand tasks over, or take them away from others.

What a worker does next depends on the claims that it holds. So the clients note every claim on a board, which the
generator reads.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.facet_values import PRIORITIES
from kingslayer.api.facets import Claim, Task, Tasks
from kingslayer.api.features import FULL, Features
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import Answer, FacetRule
from kingslayer.checkers.life_cycles import cycles_of
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.tasks.answers import TaskAnswers
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.checkers.tasks.evidence import task_situations
from kingslayer.checkers.tasks.operations import REPORTS, Request
from kingslayer.checkers.tasks.redelivery import EMPTY_IN_A_ROW, Redelivery
from kingslayer.checkers.tasks.specification import DISPATCH_S
from kingslayer.generator import Context, Generator, Source, Wait, on_keys, phases, retry
from kingslayer.history.history import History
from kingslayer.history.op import DISCONNECT, Call, EventType
from kingslayer.promises import tasks as promises
from kingslayer.promises.facts import AWAITED_S, RETURN_S, WHOLE_PROTOCOL
from kingslayer.units import SECOND_NS
from kingslayer.workloads.stage import CYCLES, CYCLES_VALUES, ONLY_CYCLE, RACES, cycles_in
from kingslayer.workloads.task_client import Board, TaskClient, naming, plain_task, report
from kingslayer.workloads.task_cycles import LAST_ATTEMPT, TaskCycles
from kingslayer.workloads.task_drain import drain_queue
from kingslayer.workloads.task_races import TaskRaces
from kingslayer.workloads.workload import (
    LAST,
    LONG_TTL_S,
    STUCK_S,
    Traits,
    features_in,
    seconds_option,
    until_changed,
)

TIMEOUT_S: Final = 1.0
POLL_NS: Final = 50_000_000
STUCK_TIMEOUTS: Final = 5.0
"""After the last heal, a task that nobody can claim for this many timeouts is stuck."""

BACKLOG: Final = 2
"""Workers submit no more tasks while there are this many unfinished ones for each client."""

_DIE: Final = "die"

_FIELDS: Final = {
    "priorities": "priority",
    "deadlines": "deadline_s",
    "capabilities": "capabilities",
    "excluded": "excluded",
    "retries": "retries_max",
}
"""Maps each optional feature to the Task field that requires it."""

SKILLS: Final[Sequence[tuple[str, ...]]] = (("cpu", "gpu"), ("cpu",), ("gpu",), ())
"""The capability sets that are assigned to workers round-robin. The first set has every capability."""

NEEDS: Final[Sequence[tuple[str, ...]]] = ((), (), (), ("cpu",), ("cpu",), ("gpu",), ("gpu",), ("cpu", "gpu"))


def _new_claims(history: History) -> Iterator[Answer]:
    """Yield each granted claim, and whether it names the intended worker."""
    for operation in history.operations(("claim", "offer", "steal")):
        if operation.answer is not None:
            asked = history.value(operation.invocation, Request)
            claim = history.value(operation.answer, Claim)
            yield Answer(
                f"tasks.{operation.invocation.f}", claim.worker == (asked.to or asked.worker), operation.answer.value
            )


NAMED_WORKERS: Final = FacetRule("the claim names the worker that was to get the task", _new_claims)


@dataclass(frozen=True, slots=True)
class Work(Generator):
    """The infinite generator of the workers' operations.

    Args:
        timeout_s: how long a claim is valid.
    """

    board: Board
    timeout_s: float
    features: Features = FULL

    def start(self, random: Random) -> Source:
        """Start the generator, and return the source from which all workers draw their operations."""
        return _Work(self.board, self.timeout_s, self.features, random)


class _Work(Source):
    def __init__(self, board: Board, timeout_s: float, features: Features, random: Random) -> None:
        self._board = board
        self._timeout_s = timeout_s
        self._features = features
        self._random = random
        self._can_look_up = promises.LASTING_STATUS in board.ledger.promised
        self._ids = itertools.count()
        self._results = itertools.count(1)
        self._workers: dict[int, str] = {}
        self._plans: dict[Claim, list[tuple[str, int]]] = {}

    def next(self, context: Context) -> Call | Wait | None:
        name = _name(context)
        self._workers[context.worker] = name
        if context.time_ns < self._board.only_submit_until_ns:
            return self._submit()
        while claims := self._board.held.get(name):
            claim = claims[-1]
            if claim.task in self._board.kept:
                return Wait(context.time_ns + POLL_NS)
            if claim not in self._plans and self._board.kills(claim):
                claims.pop()
                continue
            drawn = [(f, context.time_ns + int(at_s * SECOND_NS)) for f, at_s in self._plan(context)]
            if self._board.claims[claim.task] >= LAST_ATTEMPT and not self._board.ledger.keeps_dead_tasks:
                drawn = [("complete", context.time_ns)]
            elif claim.task in self._board.doomed:
                drawn = [("fail", context.time_ns)]
            plan = self._plans.setdefault(claim, drawn)  # stored seeds depend on a draw at each call
            if context.time_ns < plan[0][1]:
                return Wait(plan[0][1])
            f, _ = plan.pop(0)
            if not plan:
                self._forget(claim)
            if f == _DIE:
                continue
            if f in ("complete", "fail") and plan:
                context.on_end.append(partial(self._ended, claim))
            return self._report(claim, f)
        return Wait(context.time_ns + POLL_NS) if self._board.pauses else self._ask(context, name)

    def _ended(self, claim: Claim, outcome: EventType) -> None:
        if outcome != "fail":
            self._forget(claim)

    def _forget(self, claim: Claim) -> None:
        if self._plans.pop(claim, None) is not None:
            self._board.held[claim.worker].remove(claim)

    def _plan(self, context: Context) -> list[tuple[str, float]]:
        """Choose at random what a worker does with a task it has claimed, as (operation, delay in seconds) pairs."""
        random = self._random
        features = self._features
        timeout_s = self._timeout_s
        is_patient = "timeouts" in features and not features.ttl_s  # the user has chosen the timeout for this run
        usual_s, long_s = (timeout_s if is_patient else min(timeout_s, most_s) for most_s in (TIMEOUT_S, LONG_TTL_S))
        chance = random.random()
        work_s = random.random() * 0.1 * usual_s
        is_short = timeout_s <= STUCK_TIMEOUTS * TIMEOUT_S
        may_linger = is_patient or is_short or context.worker % 4 == 1  # or soon all would wait
        if chance < 0.08 and may_linger:  # the worker freezes until the claim has ended, or nearly
            tries = [f for f in REPORTS if features.has_method("tasks", f)]
            frozen_s = random.uniform(0.8, 3) * long_s
            return [(f, frozen_s) for f in Random(chance).sample(tries, len(tries))]  # noqa: S311
        if chance < 0.13 and may_linger and "heartbeat" in features:
            beats_s = [0.4 * long_s * number for number in range(1, random.randint(3, 7))]
            return [*(("heartbeat", at_s) for at_s in beats_s[:-1]), ("complete", beats_s[-1])]
        if chance >= 0.91:  # the worker dies
            return [(DISCONNECT if features.needs_connection else _DIE, work_s)]
        f = "complete" if chance < 0.7 else "fail" if chance < 0.83 else "offer"
        return [(f if features.has_method("tasks", f) else "complete", work_s)]

    def _report(self, claim: Claim, f: str) -> Call:
        other = {"to": self._workers[self._random.choice(sorted(self._workers))]} if f == "offer" else None
        return report(claim, f, next(self._results) if f == "complete" else None, other)

    def _wants_task(self, clients: int) -> bool:
        """Decide at random whether to submit a new task, so that the queue keeps a backlog.

        Without a lasting status, a loss shows only if the backlog exceeds the number of claims of unknown outcome.
        """
        board = self._board
        chance = self._random.random()
        if board.is_lean:
            return chance < 0.2
        if self._can_look_up:
            return chance < 0.4 and len(board.left) < BACKLOG * clients
        if 0 < board.empty_claims < EMPTY_IN_A_ROW:
            return False
        return chance < (0.8 if board.waiting < BACKLOG * clients else 0.1)

    def _ask(self, context: Context, name: str) -> Call:
        board = self._board
        features = self._features
        if self._wants_task(context.clients):
            return self._submit()
        skills = list(SKILLS[context.worker % len(SKILLS)]) if "capabilities" in features else []
        chance = self._random.random()
        if chance < 0.15 and board.left and self._can_look_up:
            return Call("status", self._some_left())
        if chance < 0.25 and board.acknowledged and "status" in features:
            return Call("status", self._random.choice(board.acknowledged[-100:]))
        if chance < 0.4 and board.left and "claim_by_name" in features:
            return Call("claim", self._some_left(), {"worker": name, "capabilities": skills})
        if chance < 0.5 and board.recent and "steal" in features:
            claim = board.recent[-1 - int(self._random.random() ** 2 * len(board.recent))]  # more often a new one
            return Call("steal", claim.task, naming(claim) | {"to": name, "capabilities": skills})
        return Call("claim", None, {"worker": name, "capabilities": skills})

    def _submit(self) -> Call:
        task = self._task()
        return Call("submit", task.id, msgspec.to_builtins(task))

    def _some_left(self) -> str:
        return next(itertools.islice(self._board.left, int(self._random.random() * len(self._board.left)), None))

    def _task(self) -> Task:
        random = self._random
        chance = random.random
        workers = list(self._workers.values())
        task = Task(
            id=f"t{next(self._ids)}",
            priority=int(chance() * PRIORITIES),
            deadline_s=round(random.uniform(0.2, 1.5) * self._timeout_s, 3) if chance() < 0.15 else None,
            capabilities=random.choice(NEEDS),
            preferred=[random.choice(workers)] if chance() < 0.1 else (),
            excluded=random.sample(workers, len(workers) // 4) if chance() < 0.25 else (),
            affinity=random.choice("xyz") if chance() < 0.1 else None,
            retries_max=int(chance() * 4),
            timeout_s=self._timeout_s,
        )
        if not self._board.ledger.keeps_dead_tasks:  # a dead task would look like a lost one
            task = replace(task, retries_max=self._board.retries.choose())
        if WHOLE_PROTOCOL in self._board.ledger.promised.facts:  # no part stands for preferred workers, or for affinity
            return task
        kept = {name: getattr(task, name) for part, name in _FIELDS.items() if part in self._features}
        return replace(plain_task(task.id, self._timeout_s), **kept)


def _name(context: Context) -> str:
    return f"w{context.process}"


class TaskClaimWorkload:
    """The task queue workload: workers submit tasks, claim them, and complete or fail them.

    In the final phase they finish every acknowledged task, and read its status.

    Args:
        options: timeout, how long a claim is valid in seconds.
    """

    name = "task-claim"
    summary = "workers claim tasks with timeouts and retries; one worker holds each at a time, and completes it once"
    facets: Sequence[str] = ("tasks",)
    options: Mapping[str, Sequence[str]] = {"timeout": (), CYCLES: CYCLES_VALUES, ONLY_CYCLE: ()}

    def __init__(self, options: Mapping[str, Any]) -> None:
        features = features_in(options)
        self._features = features
        self._timeout_s = features.ttl_s or seconds_option(options, "timeout", TIMEOUT_S)
        self._is_guess = features.expires and not (features.ttl_s or "timeouts" in features or "timeout" in options)
        comes_back = (
            features.expires and not (self._is_guess or features.is_at_most_once) and self._timeout_s <= AWAITED_S
        )
        wait_s = max(DISPATCH_S, features.redelivery_s or 0) + (self._timeout_s if comes_back else 0)
        self._delivery = Redelivery(features, wait_s, comes_back)
        self._board = Board(ledger=self._delivery.new_ledger())
        has_unknown_timeout = (self._is_guess or "session" in features.endings) and not features.is_at_most_once
        delay_s = RETURN_S if has_unknown_timeout or (comes_back and not features.redelivery_s) else 0.0
        self.traits = Traits(stores=("submit", "claim", "complete"), delay_s=delay_s, only_add=self._board.only_submit)
        self._wanted = cycles_in(options)
        self.stage: TaskCycles | None = None
        if self._wanted:
            fs = [f for f in REPORTS if features.has_method("tasks", f)]
            is_named = promises.NAMED_GRANTS in self._board.ledger.promised and not features.is_at_most_once
            is_redelivered = comes_back and promises.REDELIVERY in self._board.ledger.promised
            cycles = cycles_of(fs, expires=is_redelivered, has_successors=True, is_named=is_named)
            if self._wanted == RACES:
                self.stage = TaskRaces(cycles, self._board, features, self._timeout_s)
            else:
                self.stage = TaskCycles(cycles, self._board, features, self._timeout_s, self._wanted)
            self.stage.limit_to(options.get(ONLY_CYCLE))
        self._last_tasks = (plain_task(f"{LAST}{number}", self._timeout_s) for number in itertools.count())

    def client(self, facet: Tasks) -> Client:
        """Return a client that performs this workload's operations through the system's task queue client."""
        return TaskClient(facet, self._board, self._features)

    def generator(self) -> Generator:
        """Return the infinite generator of the workers' operations."""
        return Work(self._board, self._timeout_s, self._features)

    def change(self) -> Generator:
        """Return the final change: one more task, so that a final claim can succeed, too."""
        return until_changed(None, lambda _: Call("submit", None, msgspec.to_builtins(next(self._last_tasks))))

    def final(self) -> Generator:
        """Finish every acknowledged task, then read the status of each."""
        board = self._board
        features = self._features
        drain = drain_queue(board, self._delivery, self.traits.delay_s, SKILLS[0] if "capabilities" in features else ())
        if "status" not in features:
            return drain
        return phases(
            drain, on_keys(lambda: [*filter(board.has_id, board.acknowledged)], 1, lambda _: retry(Call("status")))
        )

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for claim safety, and for liveness: tasks are claimable after the last heal."""
        claims = Claims(self._features, self._timeout_s, self._is_guess)
        bound_s = self._delivery.wait_s + STUCK_S / 2
        live = Liveness(("submit", "claim"), bound_s, exclusive=("claim",))
        holders = Holders(claims.holds, partial(task_situations, redelivery_s=self._features.redelivery_s))
        checkers: list[Checker] = [NAMED_WORKERS, claims, self._delivery, live, holders]
        if self.stage:
            checkers += [TaskAnswers(claims), self.stage.checker(claims.holds)]
        return checkers
