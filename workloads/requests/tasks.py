"""A test's requests to a task queue."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.api.facet_values import Claim, Task
from kingslayer.api.features import FULL
from kingslayer.history.op import AGAIN, Call
from kingslayer.workloads.requests.base import Answer, Memory, Requests, Sent
from kingslayer.workloads.tasks.client import naming
from kingslayer.workloads.workload import LAST

_LAST_WORKER: Final = "last worker"


class TaskRequests(Requests):
    """Tasks and claims. The load's workers take any task that they find, so most tests want `load=False`."""

    _keys_of_load = rf"(t|{LAST})\d+"

    def submit(self, task: Task) -> Answer:
        """Add a task with a new id."""
        self._memory.names[task.id] = self._free(task.id)
        self._memory.tasks[task.id] = task
        sent = self._send("submit", task.id, msgspec.to_builtins(task))
        return sent.answer(sent.returned)

    def claim(self, worker: str, capabilities: Sequence[str] = (), task: str | None = None) -> Answer:
        """Claim this task, or any. The answer's value is a Claim."""
        asked = {"worker": worker, "capabilities": [*capabilities]} | self._timeout_for(task)
        return self._claimed(self._send("claim", task and self._submitted(task), asked))

    def complete(self, claim: Claim, result: Any = None) -> Answer:
        """Report the result of a task."""
        answer = self._report("complete", claim, {"result": result}, ends=True).answer()
        if answer:
            self._memory.tasks.pop(claim.task, None)
        return answer

    def fail(self, claim: Claim, error: str = "failed") -> Answer:
        """Report that the worker has failed."""
        return self._report("fail", claim, {"error": error}, ends=True).answer()

    def heartbeat(self, claim: Claim) -> Answer:
        """Keep the claim for another timeout."""
        return self._report("heartbeat", claim, {}, ends=False).answer()

    def status(self, task: str) -> Answer:
        """Ask for the status of a task. The answer's value is a TaskStatus, or None."""
        sent = self._send("status", self._submitted(task))
        return sent.answer(sent.returned)

    def offer(self, claim: Claim, worker: str) -> Answer:
        """Hand a claimed task over to another worker."""
        return self._claimed(self._report("offer", claim, {"to": worker}, ends=False))

    def steal(self, claim: Claim, worker: str, capabilities: Sequence[str] = ()) -> Answer:
        """Take a task away from the worker with this claim."""
        asked = naming(claim) | {"to": worker, "capabilities": [*capabilities]}
        return self._claimed(self._send("steal", claim.task, asked))

    def _timeout_for(self, name: str | None) -> dict[str, float]:
        """Return the shortest timeout of the test's tasks that a claim may get. Some queues take it from the claim."""
        features = self._memory.features
        timeouts_s = [task.timeout_s for task in self._memory.tasks.values() if name in (None, task.id)]
        may_ask = features != FULL and "timeouts" in features and not features.ttl_s
        return {"timeout_s": features.allowed_ttl_s(min(timeouts_s))} if may_ask and timeouts_s else {}

    def _submitted(self, task: str) -> str:
        if task not in self._memory.names:
            raise UsageError(f"the test has not submitted the task {task!r}")
        return task

    def _claimed(self, sent: Sent) -> Answer:
        claim = msgspec.convert(sent.recorded, Claim) if sent.outcome == "ok" else None
        return self._remember(sent, claim, claim and claim.task)

    def _report(self, f: str, claim: Claim, details: dict[str, Any], *, ends: bool) -> Sent:
        granted = self._granted(claim)
        mark = AGAIN if granted.is_ended else {}
        sent = self._send_as_holder(granted, Call(f, claim.task, naming(claim) | details | mark))
        if ends and sent.outcome == "ok":
            granted.is_ended = True
        return sent


def finish_tasks(memory: Memory, client: TaskRequests) -> None:
    """Complete the test's claims and tasks, as far as that works. The run's end cannot wait out a long timeout."""
    for granted in [granted for granted in memory.grants if not granted.is_ended]:
        holder = client if memory.moves_holders else TaskRequests(granted.channel, memory)
        holder.complete(granted.given)

    for task in [*memory.tasks.values()]:
        name = task.id if "claim_by_name" in memory.features else None
        if answer := client.claim(_LAST_WORKER, task.capabilities, name):
            client.complete(answer.value)
