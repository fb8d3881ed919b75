"""Reads the calls of holders that have moved to another connection or node, and so to another process."""

from __future__ import annotations

from functools import cached_property

from msgspec.structs import replace

from kingslayer.checkers.races import without_answer
from kingslayer.history.failures import Failure
from kingslayer.history.history import History, RecordedOperation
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
    says nothing. So such answers count only if the history shows that grants are meant to travel: the service has sent
    a client to its leader, or has renewed a grant at another node.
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
        if any(event.failure == Failure.NOT_LEADER for event in self._history.events):
            return True
        moved = (call for call in self._history.operations(roles.RENEWALS) if holder_of(call) is not None)
        return any(_is_accepted(call) and self._is_at_other_node(call) for call in moved)

    def _is_at_other_node(self, operation: RecordedOperation) -> bool:
        return self._node_by_process.get(holder_of(operation)) != operation.invocation.node


def _is_accepted(renewal: RecordedOperation) -> bool:
    """Return whether a renewal has worked. That of a lock succeeds in any case, and says whether it was held."""
    answer = renewal.answer
    return answer is not None and not (type(answer.value) is dict and answer.value.get("held") is False)
