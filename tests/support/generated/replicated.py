"""A Raft service for holds, tasks and registers, with mistakes that only a fault reveals. It is in raft_service/.

The classes below run in virtual time, and the descriptions in that folder run on real nodes:

    PYTHONPATH=. kingslayer run tests.support.generated.replicated:Lock --workload lock --nemesis leader-under-fire
    kingslayer run tests/support/generated/raft_service/lock.toml --nemesis leader-under-fire \\
        --option mistake=time-of-day
"""

from pathlib import Path
from typing import NamedTuple

from kingslayer.clusters.systems.described.system import system_class
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure

FOLDER = Path(__file__).with_name("raft_service")
FORWARDING = "forwarding"
LEADER_ONLY = "leader-only"


def simulated(name, file_name=None):
    described = system_class(str(FOLDER / (file_name or f"{name.lower()}.toml")))
    return type(name, (described,), {"backends": ("simulated",)})


Lock = simulated("Lock")
Election = simulated("Election")
Leases = simulated("Leases")
Tasks = simulated("Tasks")
LimitedTasks = simulated("LimitedTasks", "limited_tasks.toml")
Register = simulated("Register")
All = simulated("All")
SingleLock = simulated("SingleLock", "single_lock.toml")
WORKLOADS = {Lock: "lock", Election: "election", Leases: "lease", Tasks: "task-claim", Register: "register"}
WORKLOADS[LimitedTasks] = WORKLOADS[Tasks]


class Server(NamedTuple):
    system: type
    design: str
    mistake: str = "none"


BLIND = [
    # The leader grants a lock as soon as the entry is in its own log.
    Server(Lock, FORWARDING, "grant-before-commit"),
    # Fencing tokens come from a counter in the leader's process.
    Server(Lock, LEADER_ONLY, "tokens-from-memory"),
    # A new leader starts no timers for the holds that it inherits.
    Server(Lock, FORWARDING, "no-timers-at-takeover"),
    # A node that leads again keeps the deadlines of its earlier term.
    Server(Lock, LEADER_ONLY, "timers-of-former-term"),
    # The leader says who is elected without asking a quorum.
    Server(Election, FORWARDING, "stale-leader-read"),
    # A new leader refuses to renew a grant that it has not applied yet.
    Server(Election, LEADER_ONLY, "refuses-before-catching-up"),
    # Followers time a lease from its grant, and keep that deadline when they take over.
    Server(Leases, FORWARDING, "renewals-not-replicated"),
    # A lease that was restored from a snapshot has the default time to live.
    Server(Leases, LEADER_ONLY, "snapshot-without-ttl"),
    # Claims end with their leader's term.
    Server(Tasks, FORWARDING, "claims-not-replicated"),
    # The leader confirms a completion as soon as the entry is in its own log.
    Server(Tasks, LEADER_ONLY, "ack-before-commit"),
    # A snapshot has only the tasks that wait.
    Server(Tasks, FORWARDING, "snapshot-without-claimed"),
    # A deposed leader confirms a request when another entry commits at its index.
    Server(Tasks, LEADER_ONLY, "answer-by-index"),
]
"""These mistakes are model-labelled, and were chosen without regard to the workloads or the scenarios."""
KNOWN = [
    # The leader renews from memory, without a quorum.
    Server(Lock, LEADER_ONLY, "cut-off-leader-renews"),
    # A follower that knows a leader never campaigns.
    Server(Lock, FORWARDING, "no-failover"),
    # A successor compares the old leader's time of day with its own.
    Server(Lock, FORWARDING, "time-of-day"),
    # Followers learn of a commit a heartbeat late, and a new leader reads from its state before it has caught up.
    Server(Register, LEADER_ONLY, "reads-before-catching-up"),
    # A voter does not compare the candidate's log with its own.
    Server(Register, FORWARDING, "votes-for-any-log"),
    # A follower accepts entries beyond the end of its log, and never gets those that it has missed.
    Server(Register, FORWARDING, "skips-missed-entries"),
    # A follower takes the first MiB of a snapshot for all of it.
    Server(Register, FORWARDING, "receives-one-chunk"),
    # A node that starts reads only the first MiB of its log.
    Server(Register, FORWARDING, "reads-one-buffer"),
    # After a failed write, the log takes no more records, as Go's bufio.Writer. Nobody checks its errors.
    Server(Register, FORWARDING, "ignores-write-errors"),
    # A node that was removed answers reads from its last state.
    Server(Register, FORWARDING, "removed-node-reads"),
    # A leader does not wait for a member whose removal it has proposed, and counts it towards its quorum.
    Server(Register, FORWARDING, "skips-leaving-members"),
    # A leader does not wait for a member that has joined, and counts it towards its quorum.
    Server(Register, FORWARDING, "skips-new-members"),
    # The size of a majority is that of the node's start.
    Server(Register, FORWARDING, "majority-of-first-start"),
    # A node that has restarted starts no timers for the holds that it inherits as a leader.
    Server(Lock, FORWARDING, "no-timers-after-restart"),
    # The same, but only for the holds that it has restored from a snapshot.
    Server(Lock, FORWARDING, "no-timers-from-snapshot"),
    # A node that leads again does not offer the waiting tasks that it accepted in an earlier term.
    Server(Tasks, FORWARDING, "skips-tasks-of-former-term"),
    # A new leader does not offer the tasks that wait for their retry.
    Server(LimitedTasks, FORWARDING, "skips-retries"),
]
"""The scenarios were written with these mistakes in mind."""
MISTAKEN = {server.mistake: server for server in BLIND + KNOWN}


def run(server, folder, *, conditions, scenario="leader-under-fire", nodes=3, seed=1):
    """Return the summary of one simulated run."""
    values = {
        "workload": WORKLOADS[server.system],
        "nemesis": (scenario,),
        "nodes": nodes,
        "options": {"design": server.design, "mistake": server.mistake, "conditions": conditions},
        "backend": "simulated",
        "rate": 100.0,
        "seed": seed,
    }
    config = configure(f"{__name__}:{server.system.__name__}", values)
    return testbeds.run(config, folder, has_report=False).summary
