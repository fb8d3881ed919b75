"""The workload `task-claim`: workers submit tasks, claim them, and report results or failures.

Every process is a worker. Some workers die and forget their claims. Some freeze until a claim has ended, and then try
to complete, fail and renew it. Some send heartbeats, hand tasks over, or take them away from others.

What a worker does next depends on the claims that it holds. So the clients note every claim on a board, which the
generator reads.

Just before every other power cut, workers only submit and then stop, so that an acknowledged task is the last change.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.api.facet_values import PRIORITIES
from kingslayer.api.facets import Claim, Task, Tasks
from kingslayer.api.features import FULL, Features
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import FacetRule, JudgedAnswer
from kingslayer.checkers.life_cycles import is_of_cycle
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.tasks.answers import TaskAnswers
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.checkers.tasks.operations import REPORTS, TaskArguments
from kingslayer.checkers.tasks.redelivery import EMPTY_IN_A_ROW, Redelivery
from kingslayer.checkers.tasks.specification import DISPATCH_S
from kingslayer.generator import Context, Generator, Source, Wait, on_keys, phases, retry
from kingslayer.history.history import History
from kingslayer.history.op import DISCONNECT, Call, EventType
from kingslayer.primitives import roles
from kingslayer.primitives import tasks as promises
from kingslayer.promises.facts import AWAITED_S, RETURN_S, WHOLE_PROTOCOL
from kingslayer.units import SECOND_NS
from kingslayer.workloads.asking_again import ASKS_AGAIN, AskingAgain
from kingslayer.workloads.scripts.options import SCRIPT_OPTIONS, Mode, mode_in
from kingslayer.workloads.scripts.source import UsualLoad
from kingslayer.workloads.tasks.big_tasks import BigTasks
from kingslayer.workloads.tasks.client import Board, TaskClient, naming, plain_task, report
from kingslayer.workloads.tasks.drain import drain_queue
from kingslayer.workloads.tasks.source import TaskScripts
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
"""The default timeout of a claim. It is short, so that a run sees many claims expire."""
LAST_ATTEMPT: Final = 3
"""Workers complete a task at this claim. Many queues have a limit of three attempts, or a back-off that grows."""
POLL_NS: Final = 50_000_000
"""How often a worker that the scripts hold back checks whether it may go on."""
ADD_PAUSE_NS: Final = 500_000_000
"""The mean pause of a worker that may only submit. It limits the backlog that the scripts must work through."""
SHORT_TIMEOUT_S: Final = 5.0
"""Up to this timeout, any worker may sit on a claim. With a longer one only some do, or soon all would be waiting."""

BACKLOG: Final = 2
"""Workers submit no more tasks while there are this many unfinished ones for each client."""

_DIE: Final = "die"
"""Stands in a plan for a worker that forgets its claim without a word."""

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
"""The capabilities that a new task may require. Repeats are weights."""

# One random number chooses what a worker does with a claim. These are the upper ends of the ranges; above the last
# one, the worker dies. Most claims are completed, so that the queue keeps moving.
_FREEZES_BELOW: Final = 0.08
_HEARTBEATS_BELOW: Final = 0.13
_COMPLETES_BELOW: Final = 0.7
_FAILS_BELOW: Final = 0.83
_OFFERS_BELOW: Final = 0.91


class _Planned(NamedTuple):
    """An operation that a worker will send about its claim, and when."""

    f: str
    due_ns: int


def _new_claims(history: History) -> Iterator[JudgedAnswer]:
    """Yield each granted claim, and whether it names the intended worker."""
    for operation in history.operations(roles.TASK_TAKES):
        if operation.answer is not None:
            asked = history.value(operation.invocation, TaskArguments)
            claim = history.value(operation.answer, Claim)
            yield JudgedAnswer(
                f"tasks.{operation.invocation.f}", claim.worker == (asked.to or asked.worker), operation.answer.value
            )


NAMED_WORKERS: Final = FacetRule("the claim names the worker that was to get the task", _new_claims)
"""Catches a client that fills in the wrong worker. That mistake would look like a bug of the queue."""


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
    """Chooses each worker's next operation. A worker follows the plan for its newest claim before it asks for more."""

    def __init__(self, board: Board, timeout_s: float, features: Features, random: Random) -> None:
        self._board = board
        self._timeout_s = timeout_s
        self._features = features
        self._random = random
        # Such a queue never forgets a task, so a status always tells what has become of it.
        self._has_lasting_status = promises.LASTING_STATUS in board.ledger.promised
        self._ids = itertools.count()
        self._results = itertools.count(1)
        self._workers: dict[int, str] = {}
        self._adds_at_ns: dict[int, int] = {}
        self._plans: dict[Claim, list[_Planned]] = {}

    def next(self, context: Context) -> Call | Wait | None:
        """Return a worker's next report if it has a claim, or else a call of an idle worker."""
        name = _worker_name(context)
        self._workers[context.worker] = name
        # A scenario may ask for new tasks that nobody touches, so that their loss shows.
        if context.time_ns < self._board.only_submit_until_ns:
            return self._submit()

        while claims := self._board.held.get(name):
            claim = claims[-1]
            plan = self._plan_for(claim, context)
            if context.time_ns < plan[0].due_ns:
                return Wait(plan[0].due_ns)
            f = plan.pop(0).f
            if not plan:
                self._forget(claim)
            if f == _DIE:
                continue
            if f in ("complete", "fail") and plan:
                context.on_end.append(partial(self._ended, claim))
            return self._report(claim, f)

        if self._board.usual_load is UsualLoad.ADDS and context.time_ns >= self._adds_at_ns.get(context.worker, 0):
            self._adds_at_ns[context.worker] = context.time_ns + int(self._random.uniform(0.5, 1.5) * ADD_PAUSE_NS)
            return self._submit()
        if self._board.usual_load is not UsualLoad.FREE:
            return Wait(context.time_ns + POLL_NS)
        return self._idle_call(context, name)

    def _plan_for(self, claim: Claim, context: Context) -> list[_Planned]:
        """Return what is left of the plan for a claim. A new claim gets a new plan."""
        # Draw even if the claim has a plan, because stored seeds depend on a draw at each call.
        plan = [_Planned(f, context.time_ns + int(delay_s * SECOND_NS)) for f, delay_s in self._draw_plan(context)]
        if self._board.claims[claim.task] >= LAST_ATTEMPT and not self._board.ledger.keeps_dead_tasks:
            # The queue may drop the task after this attempt, which would look like a loss.
            plan = [_Planned("complete", context.time_ns)]
        elif is_of_cycle(claim.task):
            # The task of a script may have a long timeout, for which the end of the run would have to wait.
            plan = [_Planned("complete", context.time_ns)]
        return self._plans.setdefault(claim, plan)

    def _ended(self, claim: Claim, outcome: EventType) -> None:
        """Drop the rest of a plan once a report may have ended its claim."""
        if outcome != "fail":
            self._forget(claim)

    def _forget(self, claim: Claim) -> None:
        """Remove a claim from the plans and from the board, unless that has been done."""
        if self._plans.pop(claim, None) is not None:
            self._board.held[claim.worker].remove(claim)

    def _draw_plan(self, context: Context) -> list[tuple[str, float]]:
        """Choose at random what a worker does with a task it has claimed, as (operation, delay in seconds) pairs."""
        random = self._random
        features = self._features

        # Delays scale with the timeout. One that the service dictates may be minutes, so it is capped.
        is_users_timeout = "timeouts" in features and not features.ttl_s
        work_scale_s = self._timeout_s if is_users_timeout else min(self._timeout_s, TIMEOUT_S)
        expiry_s = self._timeout_s if is_users_timeout else min(self._timeout_s, LONG_TTL_S)
        # With a long timeout, only one worker in four sits on claims; see SHORT_TIMEOUT_S.
        may_linger = is_users_timeout or self._timeout_s <= SHORT_TIMEOUT_S or context.worker % 4 == 1

        chance = random.random()
        work_s = random.random() * 0.1 * work_scale_s
        if may_linger and chance < _FREEZES_BELOW:
            # It wakes up shortly before or well after the expiry, and tries each report in a random order.
            reports = [f for f in REPORTS if features.has_method("tasks", f)]
            frozen_s = random.uniform(0.8, 3) * expiry_s
            return [(f, frozen_s) for f in Random(chance).sample(reports, len(reports))]  # noqa: S311
        if may_linger and chance < _HEARTBEATS_BELOW and "heartbeat" in features:
            # Each heartbeat is in time, and together they usually outlast the first timeout.
            *beats_s, done_s = [0.4 * expiry_s * number for number in range(1, random.randint(3, 7))]
            return [*(("heartbeat", beat_s) for beat_s in beats_s), ("complete", done_s)]

        if chance < _COMPLETES_BELOW:
            f = "complete"
        elif chance < _FAILS_BELOW:
            f = "fail"
        elif chance < _OFFERS_BELOW:
            f = "offer"
        else:
            # If claims end with their connection, the worker must close it, as a process that dies would.
            return [(DISCONNECT if features.needs_connection else _DIE, work_s)]
        return [(f if features.has_method("tasks", f) else "complete", work_s)]

    def _report(self, claim: Claim, f: str) -> Call:
        """Return a report on a claim. An offer goes to a random worker, and a completion has a unique result."""
        recipient = {"to": self._workers[self._random.choice(sorted(self._workers))]} if f == "offer" else None
        return report(claim, f, next(self._results) if f == "complete" else None, recipient)

    def _wants_task(self, clients: int) -> bool:
        """Decide at random whether to submit a new task, so that the queue keeps a backlog.

        Without a lasting status, a loss shows only if the backlog exceeds the number of claims of unknown outcome.
        """
        board = self._board
        chance = self._random.random()
        if board.is_lean:  # claims outnumber submits, so the queue stays nearly empty
            return chance < 0.2
        if self._has_lasting_status:
            return chance < 0.4 and len(board.left) < BACKLOG * clients
        # If tasks seem to be missing, let further claims confirm that the queue is empty. Otherwise refill it at once:
        # on a slow server those claims take seconds, in which a fault would find nothing to lose.
        if board.misses_tasks and 0 < board.empty_claims < EMPTY_IN_A_ROW:
            return False
        # Refill a small backlog quickly. `waiting` is only an estimate, so never stop entirely.
        return chance < (0.8 if board.waiting < BACKLOG * clients else 0.1)

    def _idle_call(self, context: Context, name: str) -> Call:
        """Return the next operation of a worker without a claim: a submit, a status, a steal, or most often a claim.

        If the chosen operation is not possible, its share goes to the next one.

        The shares are a choice. At least half of these calls claim any task, so that the queue keeps moving. The second
        kind of status includes finished tasks, to check that they stay finished.
        """
        board = self._board
        features = self._features
        if self._wants_task(context.clients):
            return self._submit()
        skills = list(SKILLS[context.worker % len(SKILLS)]) if "capabilities" in features else []
        chance = self._random.random()
        if chance < 0.15 and board.left and self._has_lasting_status:
            return Call("status", self._random_unfinished())
        if chance < 0.25 and board.acknowledged and "status" in features:
            return Call("status", self._random.choice(board.acknowledged[-100:]))
        if chance < 0.4 and board.left and "claim_by_name" in features:
            return Call("claim", self._random_unfinished(), {"worker": name, "capabilities": skills})
        if chance < 0.5 and board.recent and "steal" in features:
            claim = board.recent[-1 - int(self._random.random() ** 2 * len(board.recent))]  # more often a new one
            return Call("steal", claim.task, naming(claim) | {"to": name, "capabilities": skills})
        return Call("claim", None, {"worker": name, "capabilities": skills})

    def _submit(self) -> Call:
        task = self._task()
        return Call("submit", task.id, msgspec.to_builtins(task))

    def _random_unfinished(self) -> str:
        """Return a random unfinished task."""
        position = int(self._random.random() * len(self._board.left))
        return next(itertools.islice(self._board.left, position, None))

    def _task(self) -> Task:
        """Return a new task, with random values for the fields that the queue supports.

        Deadlines and rules about workers are rare, because the checkers can prove less about such tasks.
        """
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
        # A queue cannot declare preferred workers or affinity by themselves. Only one with all usual features gets
        # them.
        if WHOLE_PROTOCOL in self._board.ledger.promised.facts:
            return task
        supported = {name: getattr(task, name) for part, name in _FIELDS.items() if part in self._features}
        return replace(plain_task(task.id, self._timeout_s), **supported)


def _worker_name(context: Context) -> str:
    """Return a client's name as a worker. It changes after an unknown outcome, as if the worker had been replaced."""
    return f"w{context.process}"


class TaskClaimWorkload:
    """Workers submit and claim tasks, and then complete, fail, hand over, steal or abandon them.

    In the final phase they finish every acknowledged task and read its status, which finds [lost
    tasks](features.md#when-a-task-is-lost).
    """

    name = "task-claim"
    summary = "workers claim tasks with timeouts and retries; one worker holds each at a time, and completes it once"
    facets: Sequence[str] = ("tasks",)
    options: Mapping[str, Sequence[str]] = {"timeout": (), ASKS_AGAIN: ("no", "yes"), **SCRIPT_OPTIONS}

    def __init__(self, options: Mapping[str, Any]) -> None:
        features = features_in(options)
        self._features = features
        self._timeout_s = features.allowed_ttl_s(seconds_option(options, "timeout", TIMEOUT_S))
        self._asks_again = options.get(ASKS_AGAIN) == "yes"
        is_timeout_known = features.ttl_s or "timeouts" in features or "timeout" in options
        self._is_timeout_guessed = features.expires and not is_timeout_known

        # An abandoned task must come back during the run only if its claim is known to expire soon.
        expires_soon = features.expires and not self._is_timeout_guessed and self._timeout_s <= AWAITED_S
        comes_back = expires_soon and not features.is_at_most_once
        # A task is lost if it stays away for longer than a queue may need to hand it out, plus the timeout of a claim.
        wait_s = max(DISPATCH_S, features.redelivery_s or 0) + (self._timeout_s if comes_back else 0)
        self._delivery = Redelivery(features, wait_s, comes_back, self._timeout_s)
        self._board = Board(ledger=self._delivery.new_ledger())

        # If the description does not say how long that takes, the final phase allows extra time.
        has_unknown_timeout = (
            self._is_timeout_guessed or "session" in features.endings
        ) and not features.is_at_most_once
        delay_s = RETURN_S if has_unknown_timeout or (comes_back and not features.redelivery_s) else 0.0
        self.traits = Traits(
            stores=("submit", "claim", "complete"),
            delay_s=delay_s,
            only_add=self._board.only_submit,
            further_delay_s=lambda: self._board.ledger.longest_wait_s(self._board.tasks.values()),
            bulk=BigTasks(self._board, features, self._timeout_s).bulk(),
        )

        self.scripts: TaskScripts | None = None
        if mode_in(options) is not Mode.NO:
            self.scripts = TaskScripts(options, self._board, features, self._timeout_s, comes_back=comes_back)
        self._last_tasks = (plain_task(f"{LAST}{number}", self._timeout_s) for number in itertools.count())

    def client(self, facet: Tasks) -> Client:
        """Return a client that performs this workload's operations through the system's task queue client."""
        return TaskClient(facet, self._board, self._features)

    def generator(self) -> Generator:
        """Return the infinite generator of the workers' operations."""
        work = Work(self._board, self._timeout_s, self._features)
        return AskingAgain(work, self._question_after) if self._asks_again else work

    def _question_after(self, call: Call) -> Call | None:
        # On other queues a second submit may rightly create a second task, at once or after the first one is completed.
        may_submit_twice = promises.LASTING_IDS in self._board.ledger.promised and "server_ids" not in self._features
        if call.f == "submit" and may_submit_twice:
            return call
        if call.f in ("complete", "fail") and "status" in self._features:
            return Call("status", call.key)
        return None

    def change(self) -> Generator:
        """Return one more submit. It shows that the healed cluster accepts changes, and gives final claims a task."""
        return until_changed(None, lambda _: Call("submit", None, msgspec.to_builtins(next(self._last_tasks))))

    def final(self) -> Generator:
        """Finish every acknowledged task, then read the status of each.

        The workers get every capability, so that any of them can take any task. One client reads each status. A task
        whose id now belongs to a later task cannot be asked for (`has_id`).
        """
        board = self._board
        features = self._features
        all_skills = SKILLS[0] if "capabilities" in features else ()
        drain = drain_queue(board, self._delivery, self.traits.delay_s, all_skills)
        if "status" not in features:
            return drain
        statuses = on_keys(lambda: [*filter(board.has_id, board.acknowledged)], 1, lambda _: retry(Call("status")))
        return phases(drain, statuses)

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for claim safety, and for liveness: tasks are claimable after the last heal."""
        claims = Claims(self._features, self._timeout_s, self._is_timeout_guessed)
        # Claims rightly find nothing while abandoned tasks have yet to come back.
        bound_s = self._delivery.wait_s + STUCK_S / 2
        live = Liveness(("submit", "claim"), bound_s, exclusive=("claim",))
        # `Holders` counts how often each promise was tested. `TaskAnswers` compares answers with the specification.
        holders = Holders(claims.holds, primitive=promises.TASKS, features=self._features)
        checkers: list[Checker] = [NAMED_WORKERS, claims, self._delivery, live, holders, TaskAnswers(claims)]
        if self.scripts:
            checkers += self.scripts.checkers(claims.holds)
        return checkers
