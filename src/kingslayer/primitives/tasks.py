"""The primitive `tasks`: one worker at a time claims a task, until one completes it.

Its specification is in checkers/tasks/specification.py.
"""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Heartbeats, Tasks
from kingslayer.primitives.built_in import Addition, BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.facts import (
    AT_LEAST_ONCE,
    AT_MOST_ONCE,
    CONNECTION,
    CONSTRAINTS,
    KNOWN_BACK_OFF,
    TTL,
)
from kingslayer.promises.holds import EXPIRES_SOON, OF_GRANTS
from kingslayer.promises.row import Condition, Promise

_DECLARED_BACK_OFF: Final = Condition(
    KNOWN_BACK_OFF, "give the longest back-off after a failure, as in redelivery_s = 1"
)

DELIVERY: Final = Promise(
    name="tasks.delivery",
    sentence="Every acknowledged task is handed out",
    workloads=("task-claim",),
    situation="the first claim of an acknowledged task",
    broken_by=("lost task",),
)
REDELIVERY: Final = Promise(
    name="tasks.redelivery",
    sentence="A task comes back when its first worker goes silent",
    workloads=("task-claim",),
    needs=(TTL, AT_LEAST_ONCE),
    testable_with=(EXPIRES_SOON,),
    situation="a claim after the timeout of an abandoned one",
)
DISCONNECT: Final = Promise(
    name="tasks.disconnect",
    sentence="A task comes back when its worker disconnects",
    workloads=("task-claim",),
    needs=(CONNECTION, AT_LEAST_ONCE),
    situation="a claim after the worker closed its connection",
)
RETRY: Final = Promise(
    name="tasks.retry",
    sentence="A failed task is tried again at least once",
    workloads=("task-claim",),
    needs=("fail", AT_LEAST_ONCE),
    testable_with=(_DECLARED_BACK_OFF,),
    situation="a claim after a failure",
)
EXCLUSION: Final = Promise(
    name="tasks.exclusion",
    sentence="One worker at a time has a task",
    workloads=("task-claim",),
    needs=("exclusion",),
    situation="a claim while another worker has a task",
    broken_by=("double claim",),
)
LASTS: Final = Promise(
    name="tasks.lasts",
    sentence="A worker keeps its task for as long as it was promised",
    workloads=("task-claim",),
    needs=("exclusion",),
    situation="a report of the rightful worker",
    broken_by=("lost early",),
)
FINAL_COMPLETION: Final = Promise(
    name="tasks.final_completion",
    sentence="A completed task is never handed out again",
    workloads=("task-claim",),
    needs=("final_completion",),
    situation="claims after a completion",
    broken_by=("claimed after its completion", "completion lost"),
)
NO_PHANTOMS: Final = Promise(
    name="tasks.no_phantoms",
    sentence="Workers get only tasks that were submitted",
    workloads=("task-claim",),
    situation="a claim that gets a task",
    broken_by=("phantom task", "submitted twice"),
)
SINGLE_DELIVERY: Final = Promise(
    name="tasks.single_delivery",
    sentence="No task is handed out twice",
    workloads=("task-claim",),
    needs=(AT_MOST_ONCE,),
    situation="claims after a task was handed out",
    broken_by=("job ran twice",),
)
OWNER_CHECK: Final = Promise(
    name="tasks.owner_check",
    sentence="A worker is refused once another one has its task",
    workloads=("task-claim",),
    needs=("owner_check",),
    situation="a report after the next claim of the task",
    broken_by=("stale completion accepted", "stale claim accepted", "completed twice"),
    is_discovered=True,
)
FENCED_REPORTS: Final = Promise(
    name="tasks.fenced_reports",
    sentence="The report of a former worker changes nothing",
    workloads=("task-claim",),
    needs=("fenced_reports",),
    situation="a report after the next claim of the task",
    is_discovered=True,
)
NAMED_GRANTS: Final = Promise(
    name="tasks.named_grants",
    sentence="A report about an old claim does not count for the worker's new one",
    workloads=("task-claim",),
    needs=("named_grants",),
    situation="a worker gets a task twice, and reports on the first claim",
    is_discovered=True,
)
SINGLE_END: Final = Promise(
    name="tasks.single_end",
    sentence="A claim ends once",
    workloads=("task-claim",),
    needs=("single_end",),
    situation="a second report after a completion or a failure",
    broken_by=("claim ended twice",),
)
UNIQUE_IDS: Final = Promise(
    name="tasks.unique_ids",
    sentence="A task that is submitted twice exists once",
    workloads=("task-claim",),
    needs=("unique_ids",),
    situation="a second submit while a worker has the task",
)
LASTING_IDS: Final = Promise(
    name="tasks.lasting_ids",
    sentence="A completed task does not run again if it is submitted again",
    workloads=("task-claim",),
    needs=("lasting_ids",),
    situation="a second submit after the completion",
)
REUSABLE_IDS: Final = Promise(
    name="tasks.reusable_ids",
    sentence="The id of a completed task can be used for a new one",
    workloads=("task-claim",),
    needs=("reusable_ids",),
    situation="an id is submitted again, while its former worker still reports",
)
EPOCHS: Final = Promise(
    name="tasks.epochs",
    sentence="Each claim of a task has a greater epoch",
    workloads=("task-claim",),
    needs=("epochs",),
    situation="two claims of one task",
    broken_by=("epoch went back",),
    is_discovered=True,
)
STATUS: Final = Promise(
    name="tasks.status",
    sentence="A status agrees with what the workers were told",
    workloads=("task-claim",),
    needs=("status",),
    situation="a status of a task that was claimed",
    broken_by=("stale status", "wrong result", "completion lost"),
)
RESULTS: Final = Promise(
    name="tasks.results",
    sentence="A task keeps its result",
    workloads=("task-claim",),
    needs=("results",),
    situation="a status of a completed task",
)
LASTING_STATUS: Final = Promise(
    name="tasks.lasting_status",
    sentence="No task is ever forgotten",
    workloads=("task-claim",),
    needs=("lasting_status",),
    situation="a status of a completed task",
)
RETRY_LIMIT: Final = Promise(
    name="tasks.retry_limit",
    sentence="No task is retried more often than it allows",
    workloads=("task-claim",),
    needs=("retries", "fail"),
    testable_with=(_DECLARED_BACK_OFF,),
    situation="a task fails until it has no retry left",
    broken_by=("too many retries",),
)
EXACT_RETRIES: Final = Promise(
    name="tasks.exact_retries",
    sentence="A task gets exactly its attempts, and is then kept as dead",
    workloads=("task-claim",),
    needs=("exact_retries",),
    testable_with=(EXPIRES_SOON,),
    situation="workers abandon a task until it has no retry left",
    broken_by=("too many retries",),
)
PRIORITIES: Final = Promise(
    name="tasks.priorities",
    sentence="The most urgent task is claimed first",
    workloads=("task-claim",),
    needs=("priorities",),
    situation="a claim while tasks of different priorities wait",
    broken_by=("priority inversion",),
)
SUITABLE_WORKERS: Final = Promise(
    name="tasks.suitable_workers",
    sentence="A task goes only to a worker that may have it",
    workloads=("task-claim",),
    needs=(CONSTRAINTS,),
    situation="a claim of a task that not every worker may have",
    broken_by=("constraint broken",),
)
DEADLINES: Final = Promise(
    name="tasks.deadlines",
    sentence="No task is claimed after its deadline",
    workloads=("task-claim",),
    needs=("deadlines",),
    situation="an unfinished task passes its deadline",
    broken_by=("claimed after its deadline",),
)
EXHAUSTIVE_CLAIMS: Final = Promise(
    name="tasks.exhaustive_claims",
    sentence="A claim finds nothing only if no task is available",
    workloads=("task-claim",),
    needs=("exhaustive_claims",),
    situation="a claim while a task waits",
    broken_by=("task withheld",),
)

TASKS: Final = BuiltIn(
    "tasks",
    {
        "submit": Operation("task"),
        "claim": Operation("worker", "capabilities", "task", role=Role.TAKE),
        "complete": Operation("claim", "result", role=Role.END),
        "fail": Operation("claim", "error", role=Role.END),
        "status": Operation("task", role=Role.READ),
        "offer": Operation("claim", "worker", role=Role.TAKE),
        "steal": Operation("claim", "worker", "capabilities", role=Role.TAKE),
        "heartbeat": Operation("claim", role=Role.RENEW),
    },
    protocol=Tasks,
    optional_protocol=Heartbeats,
    promises=(
        DELIVERY,
        REDELIVERY,
        DISCONNECT,
        RETRY,
        EXCLUSION,
        LASTS,
        FINAL_COMPLETION,
        NO_PHANTOMS,
        SINGLE_DELIVERY,
        OWNER_CHECK,
        FENCED_REPORTS,
        NAMED_GRANTS,
        SINGLE_END,
        UNIQUE_IDS,
        LASTING_IDS,
        REUSABLE_IDS,
        EPOCHS,
        STATUS,
        RESULTS,
        LASTING_STATUS,
        RETRY_LIMIT,
        EXACT_RETRIES,
        PRIORITIES,
        SUITABLE_WORKERS,
        DEADLINES,
        EXHAUSTIVE_CLAIMS,
    ),
    workloads={"task-claim": Code("kingslayer.workloads.tasks.task_claim:TaskClaimWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_tasks"),
        trial=Code("kingslayer.harness.trial.facets:try_tasks"),
        changes=Code("kingslayer.harness.trial.changes:OF_TASKS"),
        channel=Code("kingslayer.clusters.systems.described.http_client:TasksChannel"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_TASKS"),
    ),
    rank=5,
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING, Trait.HANDOUTS, Trait.DELIVERIES],
    parts={
        "status": "a status agrees with the claims and the completion",
        "results": "a status has the result of the completion",
        "fail": "a failure does not reopen a completed task",
        "heartbeat": "a heartbeat keeps the claim for another timeout",
        "timeouts": "a claim lasts for its timeout, and then the task is handed out again",
        "owner_check": "a worker is refused once another one has claimed its task",
        "epochs": "each claim of a task has a greater epoch",
        "server_ids": "the server chooses the ids of tasks",
        "claim_by_name": "a worker can ask for one task",
        "priorities": "the most urgent task is claimed first",
        "capabilities": "a worker gets only tasks that it can do",
        "excluded": "an excluded worker does not get the task",
        "deadlines": "no task is claimed after its deadline",
        "retries": "no task is retried more often than it allows",
        "offer": "a worker can hand its task over",
        "steal": "a worker can take a task over",
    },
    default_promises={
        "exclusion": "no task is handed out while a claim on it is valid",
        "final_completion": "a completed task is never handed out again",
        "fenced_reports": "the report of a former worker changes nothing",
    },
    further_promises={
        **OF_GRANTS,
        "exact_retries": "a task gets retries_max + 1 claims, whether they fail or time out",
        "unique_ids": "a task that is submitted twice exists once",
        "lasting_ids": "a completed task does not run again if it is submitted again",
        "reusable_ids": "the id of a completed task can be submitted again, and makes a new task",
        "reusable_dead_ids": "so can the id of a task that has used up its attempts",
        "single_end": "once a claim was completed or failed, further reports about it change nothing",
        "lasting_status": "a status shows the latest epoch, and no task is ever forgotten",
        "exhaustive_claims": "a claim finds nothing only if no task is available",
    },
    grant_placeholders=("claim.token", "claim.epoch"),
    session_trial_ttl_s=1.0,
    suggestion=Addition(
        "If the server hands out tasks, the workload `task-claim` looks for lost tasks and double claims.",
        '[client.tasks]\nsubmit = { request = "POST /jobs", json = { payload = "{task.id}" } }\n'
        'claim = { request = "POST /claim?ttl={ttl_s}", result = { task = "/payload", id = "/id" }, no = 404 }\n'
        'complete = { request = "DELETE /jobs/{claim.id}", no = 409 }',
        "reference-features",
    ),
    template="task_queue",
)
