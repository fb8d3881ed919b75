"""A small task queue with receipts, heartbeats, retries, a back-off and a reaper. Each line of it is mutated."""

from dataclasses import dataclass

from kingslayer import Definite
from kingslayer.api.facets import Claim, Task, TaskStatus

FACET, WORKLOAD = "tasks", "task-claim"
FEATURES = {
    "has": ["status", "results", "fail", "heartbeat", "timeouts", "owner_check", "epochs", "retries", "priorities"],
    "promises": ["named_grants", "exact_retries", "unique_ids", "single_end", "lasting_status", "exhaustive_claims"],
    "redelivery_s": 2,
}
GRACE_S, BACK_OFF_S = 1.0, 0.3


@dataclass
class Row:
    """One task."""

    task: Task
    state: str = "submitted"
    epoch: int = 0
    attempts: int = 0
    until_s: float = 0.0
    due_s: float = 0.0
    result: object = None


class Service:
    """The state behind all nodes. `tick` runs ten times a second."""

    def __init__(self):
        self.rows, self.now_s = {}, 0.0

    def tick(self):
        for row in self.rows.values():
            if row.state == "claimed" and row.until_s + GRACE_S < self.now_s:
                self.retry(row)

    def retry(self, row):
        if row.attempts > row.task.retries_max:
            row.state = "failed"
            return
        row.state = "submitted"
        row.due_s = self.now_s + BACK_OFF_S

    def submit(self, task):
        if task.id not in self.rows:
            self.rows[task.id] = Row(task)

    def claim(self, worker, capabilities, task):
        best = None
        for row in self.rows.values():
            is_ready = row.state == "submitted" and row.due_s <= self.now_s
            if is_ready and (best is None or row.task.priority > best.task.priority):
                best = row
        if best is None:
            raise Definite("no task", None)
        best.state = "claimed"
        best.epoch += 1
        best.attempts += 1
        best.until_s = self.now_s + best.task.timeout_s
        return Claim(best.task.id, worker, best.epoch)

    def complete(self, claim, result):
        row = self.rows[claim.task]
        if row.state != "claimed" or row.epoch != claim.epoch:
            raise Definite("not your claim", None)
        row.state = "completed"
        row.result = result

    def fail(self, claim, error):
        row = self.rows[claim.task]
        if row.state != "claimed" or row.epoch != claim.epoch:
            raise Definite("not your claim", None)
        self.retry(row)

    def heartbeat(self, claim):
        row = self.rows[claim.task]
        if row.state != "claimed" or row.epoch != claim.epoch:
            raise Definite("not your claim", None)
        row.until_s = self.now_s + row.task.timeout_s

    def status(self, task):
        if task not in self.rows:
            return None
        row = self.rows[task]
        return TaskStatus(row.state, row.epoch, result=row.result)
