"""Claims the tasks from before a fault, until each has come back. The next leader could hand out a forgotten one."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.checkers.tasks.backlog import suits_everybody
from kingslayer.checkers.tasks.lost import can_explain
from kingslayer.checkers.tasks.redelivery import EMPTY_IN_A_ROW
from kingslayer.workloads.scripts.times import until
from kingslayer.workloads.tasks.dispatcher import Dispatcher


class OwedTasks:
    """The tasks that the queue must hand out soon, and that no script has to itself."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._board = dispatcher.board
        self._usual_s = dispatcher.stage.times.usual_s
        unscripted = (name for name in self._board.acknowledged if name not in dispatcher.tasks)
        self._earlier_claims = {name: self._board.claims[name] for name in unscripted if self._is_due(name)}

    async def collect(self, patience_s: float) -> Sequence[str]:
        """Claim for as long as the tasks keep coming. Return those that stay away although the queue is empty."""
        self._dispatcher.drains = True
        self._dispatcher.has_news.set()
        try:
            while missing := self._missing():
                if not await until(lambda: len(self._missing()) < len(missing), patience_s):
                    return missing if self._board.empty_claims >= EMPTY_IN_A_ROW else []
            return []
        finally:
            self._dispatcher.drains = False

    def _missing(self) -> list[str]:
        """Return the tasks that have not come back; none if claims of unknown outcome may have taken them all."""
        board = self._board
        unclaimed = (name for name, claims in self._earlier_claims.items() if board.claims[name] == claims)
        missing = [name for name in unclaimed if self._is_due(name)]
        attempts_left = (max(1, board.ledger.attempts_left(board.tasks[name])) for name in missing)
        lasting = sum(count for timeout_s, count in board.unknown_takes.items() if timeout_s > self._usual_s)
        is_explained = can_explain(attempts_left, expiring=board.unknown_takes.total() - lasting, lasting=lasting)
        return [] if is_explained else missing

    def _is_due(self, name: str) -> bool:
        """Return whether a task must come back to any worker, and no request about it has asked for a long timeout."""
        ledger = self._board.ledger
        task = self._board.tasks[name]
        is_short = max(task.timeout_s, ledger.entries[name].timeout_s) <= self._usual_s
        return is_short and suits_everybody(task) and ledger.must_come_back(task)
