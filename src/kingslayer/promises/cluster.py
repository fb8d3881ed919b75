"""The promises of a whole system, which runs of any workload test: durability, failover, recovery and replication."""

from __future__ import annotations

from typing import Final

from kingslayer.promises.row import Condition, Promise

REPLICAS: Final = "several nodes"
MAJORITY: Final = "three nodes"
FAILS_OVER: Final = "available or failover_s"
AVAILABLE: Final = "available"
EXCLUSIVE: Final = "exclusive_s"
LOGS_WORK: Final = "work_lines"
FENCES: Final = "fencing"
RECORDS: Final = "record"
WITHOUT_ERRORS: Final = "no_errors"
DIGESTS: Final = "digests"
LASTING_STATE: Final = "state that outlasts a connection"
SURVIVES_KILL: Final = "kill in survives"
SURVIVES_POWER: Final = "power in survives"
TAKEOVERS: Final = "takeovers"
"""The count of the successors that served while a fault kept the old leader away."""
PARTLY_SERVED: Final = "partly_served"
"""The count of a check that has seen a majority serve only some keys or requests. Its run is no evidence."""

_THREE_NODES: Final = Condition(MAJORITY, "use three nodes or more")

POWER: Final = Promise(
    name="durability.power",
    sentence="What was acknowledged survives a power failure",
    needs=(LASTING_STATE, SURVIVES_POWER),
    situation="state from before a power cut is found after the restart",
    fault="power",
    scenario="blackout",
    broken_by=("lost state",),
)
CRASH: Final = Promise(
    name="durability.crash",
    sentence="What was acknowledged survives a crash",
    needs=(LASTING_STATE, SURVIVES_KILL),
    situation="state from before a kill is found after the restart",
    fault="kill",
    broken_by=("lost state",),
)
DURABILITY: Final = (POWER, CRASH)
FAILOVER: Final = Promise(
    name="cluster.failover",
    sentence="Another node takes over when the leader fails",
    needs=(REPLICAS,),
    testable_with=(_THREE_NODES, Condition(FAILS_OVER, "if your cluster fails over, set available = true")),
    situation="a leader that stays dead",
    scenario="leader-stays-dead",
    checks=("scenario", "succession"),
    count="failovers",
    also_counted=("successors", TAKEOVERS),
    broken_by=("no successor",),
)
AVAILABILITY: Final = Promise(
    name="cluster.availability",
    sentence="A connected majority keeps serving",
    needs=(AVAILABLE,),
    testable_with=(_THREE_NODES,),
    situation="a write while the other nodes are dead or cut off",
    scenario="leader-stays-dead",
    checks=("scenario", "availability"),
    count="failovers",
    also_counted=("periods",),
    broken_by=("outage",),
)
SINGLE_LEADER: Final = Promise(
    name="cluster.single_leader",
    sentence="One node leads each term, and a node's term never decreases",
    needs=(REPLICAS,),
    situation="a node reports or logs its term",
    checks=("single leader",),
    count="statuses",
    also_counted=("logged_leaders",),
    broken_by=("two leaders in one term", "term went back"),
    is_discovered=True,
)
EXCLUSIVE_LEADER: Final = Promise(
    name="cluster.exclusive_leader",
    sentence="No two nodes lead at once",
    needs=(REPLICAS, EXCLUSIVE),
    situation="a node reports its role while another one leads",
    checks=("exclusive leader",),
    count="answers_while_another_node_led",
    broken_by=("two nodes lead at once",),
)
SINGLE_WORKER: Final = Promise(
    name="cluster.single_worker",
    sentence="An old leader stops working beside its successor after one round or its time to notice, usually 2 s",
    needs=(REPLICAS, LOGS_WORK),
    situation="another node takes over the work",
    checks=("work",),
    count="handovers",
    broken_by=("two nodes work at once", "job started twice"),
)
FENCING: Final = Promise(
    name="cluster.fencing",
    sentence="The store refuses the late work of an old leader",
    needs=(REPLICAS, FENCES),
    testable_with=(Condition(RECORDS, "add `record` to [lease]: a command that prints the store's accepted writes"),),
    situation="each query of a leader's round is held back until its successor has worked",
    checks=("fencing", "work"),
    count="late_queries",
    broken_by=("unfenced work",),
)
AGREEMENT: Final = Promise(
    name="cluster.agreement",
    sentence="Replicas have the same data",
    needs=(REPLICAS, DIGESTS),
    situation="two replicas give a digest of the same state",
    checks=("divergence",),
    count="replicas",
    broken_by=("divergence",),
)
CATCH_UP: Final = Promise(
    name="cluster.catch_up",
    sentence="Every replica catches up",
    needs=(REPLICAS,),
    situation="a replica reports its applied index after the last heal",
    checks=("catch-up",),
    count="replicas",
    broken_by=("never caught up", "snapshot loop"),
    is_discovered=True,
)
REMOVAL: Final = Promise(
    name="cluster.removal",
    sentence="A confirmed removal of a member stays",
    needs=(REPLICAS,),
    situation="all nodes list the members some time after a removal",
    checks=("removals",),
    count="removals",
    broken_by=("removal undone",),
    is_discovered=True,
)
RECOVERY: Final = Promise(
    name="cluster.recovery",
    sentence="Every node serves again after the faults",
    situation="a request to each node after the last heal",
    checks=("recovery",),
    count="nodes",
    is_about_faults=True,
    broken_by=("never recovered",),
)
LIVENESS: Final = Promise(
    name="cluster.liveness",
    sentence="No operation stays stuck on a healthy cluster",
    situation="operations on the used keys at the end of a run",
    checks=("liveness",),
    count="keys_served_after_the_faults",
    broken_by=("stuck",),
)
NO_ERRORS: Final = Promise(
    name="cluster.no_errors",
    sentence="No request gets an error without a fault",
    needs=(WITHOUT_ERRORS,),
    situation="an answer before the first fault",
    checks=("errors",),
    count="undisturbed_answers",
    broken_by=("error without a fault",),
)
NO_CRASH: Final = Promise(
    name="cluster.no_crash",
    sentence="No server crashes or panics without a cause",
    situation="a server and its log are watched for a whole run",
    checks=("server ends", "log patterns"),
    count="servers",
    broken_by=(
        "server crashed",
        "restart loop",
        "panic",
        "failed assertion",
        "sanitizer report",
        "data race",
        "fatal error",
        "unexpected error",
        "corruption",
    ),
)

ROWS: Final = (
    POWER,
    CRASH,
    FAILOVER,
    AVAILABILITY,
    SINGLE_LEADER,
    EXCLUSIVE_LEADER,
    SINGLE_WORKER,
    FENCING,
    AGREEMENT,
    CATCH_UP,
    REMOVAL,
    RECOVERY,
    LIVENESS,
    NO_ERRORS,
    NO_CRASH,
)
