"""The primitive `tasks`: one worker at a time claims a task, until one completes it."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Heartbeats, Tasks
from kingslayer.history.kinds import Freedom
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
from kingslayer.promises.holds import EXPIRES_SOON
from kingslayer.promises.row import Condition, Promise
from kingslayer.promises.rule import ALWAYS, BuiltInRule, JudgedBy, RuleScope

_SPECIFICATION: Final = JudgedBy("kingslayer.checkers.tasks.specification:TaskSpecification")
_REDELIVERY_CHECKER: Final = JudgedBy("kingslayer.checkers.tasks.redelivery:Redelivery")
_AS_OVERLAP: Final = JudgedBy("kingslayer.checkers.tasks.hold_rules:overlapping_claims")
_CHOICE: Final = BuiltInRule("kingslayer.checkers.tasks.choice:forbidden_choices", scope=RuleScope.QUEUE)
_DECLARED_BACK_OFF: Final = Condition(
    KNOWN_BACK_OFF, "give the longest back-off after a failure, as in redelivery_s = 1"
)

DELIVERY: Final = Promise(
    name="tasks.delivery",
    sentence="Every acknowledged task is handed out, within 10 s if workers are idle",
    situation="the first claim of an acknowledged task",
    rules=(_REDELIVERY_CHECKER, _SPECIFICATION),
    reading=Code("kingslayer.checkers.evidence.tasks:delivery"),
    broken_by=("lost task",),
)
REDELIVERY: Final = Promise(
    name="tasks.redelivery",
    sentence="A task comes back when its worker goes silent; without redelivery_s, only the first time",
    needs=(TTL, AT_LEAST_ONCE),
    testable_with=(EXPIRES_SOON,),
    situation="a claim after the timeout of an abandoned one",
    rules=(_REDELIVERY_CHECKER, _SPECIFICATION),
    reading=Code("kingslayer.checkers.evidence.tasks:redelivery"),
    rules_out=Freedom.ENDS_LATE,
)
DISCONNECT: Final = Promise(
    name="tasks.disconnect",
    sentence="A task comes back when its worker disconnects",
    needs=(CONNECTION, AT_LEAST_ONCE),
    situation="a claim after the worker closed its connection",
    rules=(_REDELIVERY_CHECKER,),
    reading=Code("kingslayer.checkers.evidence.tasks:disconnect"),
)
RETRY: Final = Promise(
    name="tasks.retry",
    sentence="A failed task is tried again at least once",
    needs=("fail", AT_LEAST_ONCE),
    testable_with=(_DECLARED_BACK_OFF,),
    situation="a claim after a failure",
    rules=(_REDELIVERY_CHECKER, _SPECIFICATION),
    reading=Code("kingslayer.checkers.evidence.tasks:retry"),
)
EXCLUSION: Final = Promise(
    name="tasks.exclusion",
    sentence="One worker at a time has a task",
    needs=("exclusion",),
    situation="a claim while another worker has a task",
    rules=(BuiltInRule("kingslayer.checkers.tasks.hold_rules:overlapping_claims", rank=14),),
    reading=Code("kingslayer.checkers.evidence.tasks:exclusion"),
    broken_by=("double claim",),
    rules_out=Freedom.ENDS_EARLY,
)
LASTS: Final = Promise(
    name="tasks.lasts",
    sentence="A worker keeps its task for as long as it was promised",
    needs=("exclusion",),
    situation="a report of the rightful worker",
    rules=(BuiltInRule("kingslayer.checkers.tasks.hold_rules:lost_early", rank=15),),
    reading=Code("kingslayer.checkers.evidence.tasks:lasts"),
    broken_by=("lost early",),
    rules_out=Freedom.ENDS_EARLY,
)
FINAL_COMPLETION: Final = Promise(
    name="tasks.final_completion",
    sentence="A completed task is never handed out again",
    needs=("final_completion",),
    situation="claims after a completion",
    rules=(BuiltInRule("kingslayer.checkers.tasks.hold_rules:claims_after_completion", needs=ALWAYS, rank=13),),
    reading=Code("kingslayer.checkers.evidence.tasks:final_completion"),
    broken_by=("claimed after its completion", "completion lost"),
)
NO_PHANTOMS: Final = Promise(
    name="tasks.no_phantoms",
    sentence="Workers get only tasks that were submitted",
    situation="a claim that gets a task",
    rules=(
        BuiltInRule("kingslayer.checkers.tasks.rules:submitted_first", rank=8),
        BuiltInRule("kingslayer.checkers.tasks.rules:submitted_once", rank=11),
    ),
    reading=Code("kingslayer.checkers.evidence.tasks:no_phantoms"),
    broken_by=("phantom task", "submitted twice"),
)
SINGLE_DELIVERY: Final = Promise(
    name="tasks.single_delivery",
    sentence="No task goes to a second worker, unless the first one has failed it",
    needs=(AT_MOST_ONCE,),
    situation="claims after a task was handed out",
    rules=(BuiltInRule("kingslayer.checkers.tasks.hold_rules:ran_twice", rank=16),),
    reading=Code("kingslayer.checkers.evidence.tasks:single_delivery"),
    broken_by=("job ran twice",),
)
OWNER_CHECK: Final = Promise(
    name="tasks.owner_check",
    sentence="A former worker's first report is refused while another worker has the task",
    needs=("owner_check",),
    situation="a report after the next claim of the task",
    rules=(
        BuiltInRule(
            "kingslayer.checkers.tasks.rules:nothing_stale_is_accepted",
            needs=("owner_check", "epochs", "final_completion"),
            rank=3,
            names_promise=True,
        ),
        _AS_OVERLAP,
    ),
    reading=Code("kingslayer.checkers.evidence.tasks:owner_check"),
    broken_by=("stale completion accepted", "stale claim accepted", "completed twice"),
    is_discovered=True,
)
FENCED_REPORTS: Final = Promise(
    name="tasks.fenced_reports",
    sentence="The report of a former worker changes nothing",
    needs=("fenced_reports",),
    is_often_waived=True,
    situation="a report after the next claim of the task",
    rules=(_SPECIFICATION, _AS_OVERLAP),
    reading=Code("kingslayer.checkers.evidence.tasks:fenced_reports"),
    is_discovered=True,
)
NAMED_GRANTS: Final = Promise(
    name="tasks.named_grants",
    sentence="A report about an old claim does not count for the worker's new one",
    needs=("named_grants",),
    is_often_waived=True,
    situation="a worker gets a task twice, and reports on the first claim",
    rules=(BuiltInRule("kingslayer.checkers.tasks.hold_rules:former_accepted", needs=ALWAYS, rank=12),),
    reading=Code("kingslayer.checkers.evidence.tasks:named_grants"),
    is_discovered=True,
)
SINGLE_END: Final = Promise(
    name="tasks.single_end",
    sentence="A claim ends once",
    needs=("single_end",),
    situation="a second report after a completion or a failure",
    rules=(
        BuiltInRule(
            "kingslayer.checkers.tasks.rules:a_claim_ends_once",
            needs=("single_end", "epochs"),
            rank=4,
            names_promise=True,
        ),
        _SPECIFICATION,
    ),
    reading=Code("kingslayer.checkers.evidence.tasks:single_end"),
    broken_by=("claim ended twice",),
)
UNIQUE_IDS: Final = Promise(
    name="tasks.unique_ids",
    sentence="A task that is submitted twice exists once",
    needs=("unique_ids",),
    situation="a second submit while a worker has the task",
    rules=(_AS_OVERLAP,),
    reading=Code("kingslayer.checkers.evidence.tasks:unique_ids"),
)
LASTING_IDS: Final = Promise(
    name="tasks.lasting_ids",
    sentence="A completed task does not run again if it is submitted again",
    needs=("lasting_ids",),
    situation="a second submit after the completion",
    rules=(JudgedBy("kingslayer.checkers.tasks.hold_rules:claims_after_completion"),),
    reading=Code("kingslayer.checkers.evidence.tasks:lasting_ids"),
)
REUSABLE_IDS: Final = Promise(
    name="tasks.reusable_ids",
    sentence="The id of a completed task can be used for a new one",
    needs=("reusable_ids",),
    situation="an id is submitted again, while its former worker still reports",
    rules=(_REDELIVERY_CHECKER, _AS_OVERLAP),
    reading=Code("kingslayer.checkers.evidence.tasks:reusable_ids"),
)
EPOCHS: Final = Promise(
    name="tasks.epochs",
    sentence="Each claim of a task has a greater epoch",
    needs=("epochs",),
    situation="two claims of one task",
    rules=(
        BuiltInRule("kingslayer.checkers.tasks.rules:epochs_differ", rank=1, names_promise=True),
        BuiltInRule("kingslayer.checkers.tasks.rules:epochs_grow", rank=2, names_promise=True),
        BuiltInRule("kingslayer.checkers.tasks.rules:epochs_of_overlapping_claims", rank=2, names_promise=True),
    ),
    reading=Code("kingslayer.checkers.evidence.tasks:epochs"),
    broken_by=("epoch went back",),
    is_discovered=True,
)
STATUS: Final = Promise(
    name="tasks.status",
    sentence="A status never contradicts a valid claim or a completion",
    needs=("status",),
    situation="a status of a task that was claimed",
    rules=(
        BuiltInRule("kingslayer.checkers.tasks.hold_rules:wrong_statuses", needs=ALWAYS, rank=18),
        BuiltInRule(
            "kingslayer.checkers.tasks.hold_rules:claimed_by_nobody",
            needs=("lasting_status", "exhaustive_claims"),
            rank=19,
        ),
    ),
    reading=Code("kingslayer.checkers.evidence.tasks:status"),
    broken_by=("stale status", "wrong result", "completion lost"),
)
RESULTS: Final = Promise(
    name="tasks.results",
    sentence="A task keeps its result",
    needs=("results",),
    situation="a status of a completed task",
    rules=(
        BuiltInRule(
            "kingslayer.checkers.tasks.rules:result_is_kept",
            needs=("results", "lasting_status"),
            rank=7,
            names_promise=True,
        ),
        JudgedBy("kingslayer.checkers.tasks.hold_rules:wrong_statuses"),
    ),
    reading=Code("kingslayer.checkers.evidence.tasks:results"),
)
LASTING_STATUS: Final = Promise(
    name="tasks.lasting_status",
    sentence="No task is ever forgotten",
    needs=("lasting_status",),
    situation="a status of a completed task",
    rules=(BuiltInRule("kingslayer.checkers.tasks.rules:status_is_true", rank=6, names_promise=True),),
    reading=Code("kingslayer.checkers.evidence.tasks:lasting_status"),
)
RETRY_LIMIT: Final = Promise(
    name="tasks.retry_limit",
    sentence="No task is retried more often than it allows",
    needs=("retries", "fail"),
    testable_with=(_DECLARED_BACK_OFF,),
    situation="a task fails until it has no retry left",
    rules=(BuiltInRule("kingslayer.checkers.tasks.hold_rules:too_many_retries", needs=("retries",), rank=17),),
    reading=Code("kingslayer.checkers.evidence.tasks:retry_limit"),
    broken_by=("too many retries",),
)
EXACT_RETRIES: Final = Promise(
    name="tasks.exact_retries",
    sentence="A task gets exactly its attempts, and is then kept as dead",
    needs=("exact_retries",),
    testable_with=(EXPIRES_SOON,),
    situation="workers abandon a task until it has no retry left",
    rules=(BuiltInRule("kingslayer.checkers.tasks.rules:retries_are_counted", rank=5, names_promise=True),),
    reading=Code("kingslayer.checkers.evidence.tasks:exact_retries"),
    broken_by=("too many retries",),
)
PRIORITIES: Final = Promise(
    name="tasks.priorities",
    sentence="The most urgent task is claimed first",
    needs=("priorities",),
    situation="a claim while tasks of different priorities wait",
    rules=(_CHOICE,),
    reading=Code("kingslayer.checkers.evidence.tasks:priorities"),
    broken_by=("priority inversion",),
)
SUITABLE_WORKERS: Final = Promise(
    name="tasks.suitable_workers",
    sentence="A task goes only to a worker that may have it",
    needs=(CONSTRAINTS,),
    situation="a claim of a task that not every worker may have",
    rules=(BuiltInRule("kingslayer.checkers.tasks.rules:constraints_are_kept", needs=ALWAYS, rank=9),),
    reading=Code("kingslayer.checkers.evidence.tasks:suitable_workers"),
    broken_by=("constraint broken",),
)
DEADLINES: Final = Promise(
    name="tasks.deadlines",
    sentence="No task is claimed after its deadline",
    needs=("deadlines",),
    situation="an unfinished task passes its deadline",
    rules=(BuiltInRule("kingslayer.checkers.tasks.rules:deadline_is_kept", needs=ALWAYS, rank=10),),
    reading=Code("kingslayer.checkers.evidence.tasks:deadlines"),
    broken_by=("claimed after its deadline",),
)
EXHAUSTIVE_CLAIMS: Final = Promise(
    name="tasks.exhaustive_claims",
    sentence="A claim finds nothing only if no task is available",
    needs=("exhaustive_claims",),
    situation="a claim while a task waits",
    rules=(_CHOICE,),
    reading=Code("kingslayer.checkers.evidence.tasks:first_claims"),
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
    specification=_SPECIFICATION,
    reading=Code("kingslayer.checkers.locks.evidence:read_tasks"),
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
        trial=Code("kingslayer.harness.cluster.trial.facets:try_tasks"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_TASKS"),
        channel=Code("kingslayer.clusters.systems.described.http_client:TasksChannel"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_TASKS"),
    ),
    rank=5,
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING, Trait.HANDOUTS, Trait.DELIVERIES],
    grant_placeholders=("claim.token", "claim.epoch"),
    session_trial_ttl_s=1.0,
    suggestion=Addition(
        "If the server hands out tasks, the workload `task-claim` looks for lost tasks and double claims.",
        '[client.tasks]\nsubmit = { request = "POST /jobs", json = { payload = "{task.id}" } }\n'
        'claim = { request = "POST /claim?ttl={ttl_s}", result = { task = "/payload", id = "/id" }, no = 404 }\n'
        'complete = { request = "DELETE /jobs/{claim.id}", no = 409 }',
        "features",
    ),
    template="task_queue",
)
