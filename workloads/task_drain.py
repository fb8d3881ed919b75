"""The final phase of `task-claim` for queues without all features: workers claim and complete the remaining tasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from kingslayer.checkers.tasks.redelivery import Redelivery
from kingslayer.generator import Context, Generator, Source, Wait
from kingslayer.generator.base import SECOND_NS
from kingslayer.history.op import Call, EventType
from kingslayer.workloads.task_client import Board, naming

POLL_NS: Final = SECOND_NS // 4
MARGIN: Final = 1.15
"""Workers keep polling an empty queue for this multiple of the time after which the checker calls a task lost."""
AGAIN_MAX: Final = 20
"""The number of redeliveries of a completed task after which the final phase gives up."""


def drain_queue(board: Board, delivery: Redelivery, skills: Sequence[str]) -> Generator:
    """Claim and complete all tasks."""
    return _Drain(board, delivery, skills)


@dataclass
class _Drain(Generator, Source):
    board: Board
    delivery: Redelivery
    skills: Sequence[str]
    _owed: list[str] | None = None
    _due_ns: dict[int, int] = field(default_factory=dict)
    _idle_s: float = 0.0
    _empty_claims: int = 0
    _empty_ns: int = 0

    def start(self, random: Random) -> Source:
        return _Drain(self.board, self.delivery, self.skills)

    def next(self, context: Context) -> Call | Wait | None:
        board, name = self.board, f"drain-w{context.process}"
        if claims := board.held.get(name) or board.held.get(f"w{context.process}"):
            claim, self._due_ns[context.worker] = claims.pop(), 0
            if board.claims[claim.task] > AGAIN_MAX:
                self._owed = []
            return Call("complete", claim.task, naming(claim) | {"result": 0})
        self._count_idle_time(context.time_ns)
        if self._idle_s >= MARGIN * self.delivery.wait_s or not self._is_any_owed():
            return None
        if context.time_ns < (due_ns := self._due_ns.get(context.worker, 0)):
            return Wait(due_ns)
        self._due_ns[context.worker] = context.time_ns + POLL_NS
        context.on_end.append(self._claimed)
        return Call("claim", None, {"worker": name, "capabilities": [*self.skills]})

    def _claimed(self, outcome: EventType) -> None:
        if outcome != "fail":
            self._idle_s = 0.0

    def _count_idle_time(self, now_ns: int) -> None:
        """Accumulate how long claims have found the queue empty, as the checker's `asked_for` measures it."""
        if self.board.empty_claims > self._empty_claims > 0:
            self._idle_s += min((now_ns - self._empty_ns) / SECOND_NS, self.delivery.wait_s / 10)
        if self.board.empty_claims != self._empty_claims:
            self._empty_claims, self._empty_ns = self.board.empty_claims, now_ns

    def _is_any_owed(self) -> bool:
        if self._owed is None:
            self._owed = [*self.board.acknowledged]
        while self._owed and not self._is_owed(self._owed[-1]):
            self._owed.pop()
        return bool(self._owed)

    def _is_owed(self, task: str) -> bool:
        board = self.board
        comes_back = self.delivery.expires or (task in board.disconnected and self.delivery.returns_on_disconnect)
        return task in board.left and task not in board.optional and board.claims[task] < (2 if comes_back else 1)
