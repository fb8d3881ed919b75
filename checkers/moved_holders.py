"""Reads the calls of holders that have moved to another connection or node, and so to another process."""

from __future__ import annotations

from functools import cached_property

from msgspec.structs import replace

from kingslayer.checkers.races import without_answer
from kingslayer.history.failures import Failure
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import HOLDER, without_holder
from kingslayer.primitives import roles


def holder_of(operation: RecordedOperation) -> int | None:
    """Return the process that got the grant, if a holder has sent this call after a move; otherwise None."""
    value = operation.invocation.value
    process = value.get(HOLDER) if type(value) is dict else None
    return process if type(process) is int else None


class MovedHolders:
    """Decides what the answers to moved holders prove.

    A node may know only the grants that it has made itself, as a proxy does. Its answer about another node's grant then
    says nothing. So such answers count only if the history shows that grants are meant to travel: only the leader
    makes any, or another node has renewed one.
    """

    def __init__(self, history: History) -> None:
        self._history = history

    def judged(self, operation: RecordedOperation) -> RecordedOperation:
        """Return a call as the checkers may use it: without its mark, and without an answer that proves nothing."""
        if holder_of(operation) is None:
            return operation
        is_proof = not self._is_at_other_node(operation) or self._do_grants_travel
        invocation = replace(operation.invocation, value=without_holder(operation.invocation.value))
        unmarked = replace(operation, invocation=invocation)
        return unmarked if is_proof else without_answer(unmarked)

    @cached_property
    def _node_by_process(self) -> dict[object, str | None]:
        return {take.invocation.process: take.invocation.node for take in self._history.operations(roles.TAKES)}

    @cached_property
    def _do_grants_travel(self) -> bool:
        if self._only_leader_grants():
            return True
        moved = (call for call in self._history.operations(roles.RENEWALS) if holder_of(call) is not None)
        return any(_is_accepted(call) and self._is_at_other_node(call) for call in moved)

    def _only_leader_grants(self) -> bool:
        """Return whether, before any fault, one node made all grants, and each other one sent its clients away."""
        history = self._history
        healthy_until_ns = history.faults_and_restarts[0].inject_ns if history.faults_and_restarts else NEVER_COMPLETES
        takes = [take for take in history.operations(roles.TAKES) if take.events[-1].time < healthy_until_ns]
        granting = {take.invocation.node for take in takes if take.answer}
        redirecting = {take.invocation.node for take in takes if take.events[-1].failure == Failure.NOT_LEADER}
        others = {take.invocation.node for take in takes} - granting
        return len(granting) == 1 and bool(others) and others <= redirecting

    def _is_at_other_node(self, operation: RecordedOperation) -> bool:
        return self._node_by_process.get(holder_of(operation)) != operation.invocation.node


def _is_accepted(renewal: RecordedOperation) -> bool:
    """Return whether a renewal has worked. That of a lock succeeds in any case, and says whether it was held."""
    answer = renewal.answer
    return answer is not None and not (type(answer.value) is dict and answer.value.get("held") is False)
