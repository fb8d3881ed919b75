"""The names of earlier releases, and what each is called today. No other module knows an old name.

An old name works, and gives a DeprecationWarning with its new form. kingslayer.forwarding puts these tables to work.
"""

from __future__ import annotations

from typing import NamedTuple


class Adapted(NamedTuple):
    """An old name that means nothing of today's as it is.

    Attributes:
        new: what to use instead, for the warning.
        by: the name in kingslayer.harness.old_calls that does what the old one did.
    """

    new: str
    by: str


MODULES = {
    # b1d8bbb had six packages. A package of the user with one of these names always comes first.
    "checkers": "kingslayer.checkers",
    "checkers.append": "kingslayer.checkers.objects.append",
    "checkers.claims": "kingslayer.checkers.tasks.checker",
    "checkers.counter": "kingslayer.checkers.objects.counter",
    "checkers.divergence": "kingslayer.checkers.every_run.divergence",
    "checkers.elections": "kingslayer.checkers.elections.checker",
    "checkers.fifo_queue": "kingslayer.checkers.objects.fifo_queue",
    "checkers.grow_set": "kingslayer.checkers.objects.growing_set",
    "checkers.lease_keys": "kingslayer.checkers.leases.leased_keys",
    "checkers.leases": "kingslayer.checkers.leases.lock_leases",
    "checkers.linearizability": "kingslayer.checkers.linearizability.checker",
    "checkers.liveness": "kingslayer.checkers.every_run.liveness",
    "checkers.log_patterns": "kingslayer.checkers.every_run.log_patterns",
    "checkers.mutex": "kingslayer.checkers.objects.mutex",
    "checkers.mutual_exclusion": "kingslayer.checkers.locks.checker",
    "checkers.near_linear": "kingslayer.checkers.objects.near_linear",
    "checkers.owner_mutex": "kingslayer.checkers.objects.owner_mutex",
    "checkers.single_leader": "kingslayer.checkers.every_run.single_leader",
    "checkers.stats": "kingslayer.checkers.every_run.stats",
    "checkers.unique_ids": "kingslayer.checkers.objects.unique_ids",
    "checkers.views": "kingslayer.checkers.membership.checker",
    "checkers.watch": "kingslayer.checkers.watches.checker",
    "clusters": "kingslayer.clusters",
    "clusters.carrier": "kingslayer.clusters.backends.carrier",
    "clusters.choices": "kingslayer.clusters.systems.shared.choices",
    "clusters.consul": "kingslayer.clusters.systems.consul",
    "clusters.debian": "kingslayer.clusters.packages.debian",
    "clusters.docker": "kingslayer.clusters.backends.docker",
    "clusters.endpoint": "kingslayer.clusters.backends.endpoint",
    "clusters.engine": "kingslayer.clusters.backends.engine",
    "clusters.etcd": "kingslayer.clusters.systems.etcd",
    "clusters.fetch": "kingslayer.clusters.packages.fetch",
    "clusters.http": "kingslayer.clusters.systems.shared.http",
    "clusters.images": "kingslayer.clusters.packages.images",
    "clusters.memory": "kingslayer.clusters.systems.memory",
    "clusters.namespaces": "kingslayer.clusters.backends.namespaces",
    "clusters.nats": "kingslayer.clusters.systems.nats",
    "clusters.netns": "kingslayer.clusters.backends.netns",
    "clusters.node": "kingslayer.clusters.backends.remote_node",
    "clusters.noop": "kingslayer.clusters.systems.noop",
    "clusters.redis": "kingslayer.clusters.systems.redis",
    "clusters.redlock": "kingslayer.clusters.systems.redlock",
    "clusters.subnets": "kingslayer.clusters.backends.subnets",
    "clusters.zookeeper": "kingslayer.clusters.systems.zookeeper",
    "harness": "kingslayer.harness",
    "harness.capabilities": "kingslayer.capabilities",
    "harness.cli": "kingslayer.harness.cli.main",
    "harness.closing": "kingslayer.harness.cluster.node_checks",
    "harness.columns": "kingslayer.columns",
    "harness.conditions": "kingslayer.harness.cluster.node_checks",
    "harness.config": "kingslayer.config",
    "harness.errors": "kingslayer.errors",
    "harness.facets": "kingslayer.facets",
    "harness.formats": "kingslayer.formats",
    "harness.generator": "kingslayer.generator",
    "harness.history": "kingslayer.history",
    "harness.hosts": "kingslayer.harness.cluster.client_processes",
    "harness.leaders": "kingslayer.leaders",
    "harness.lines": "kingslayer.lines",
    "harness.nodes": "kingslayer.nodes",
    "harness.observer": "kingslayer.harness.cli.output",
    "harness.op": "kingslayer.op",
    "harness.plain_kernel": "kingslayer.plain_kernel",
    "harness.protocols": "kingslayer.protocols",
    "harness.pytest_cluster": "kingslayer.harness.plugin.runs",
    "harness.pytest_text": "kingslayer.harness.plugin.text",
    "harness.verdict": "kingslayer.verdict",
    "nemesis": "kingslayer.nemesis",
    "nemesis.access": "kingslayer.nemesis.families.access",
    "nemesis.clock": "kingslayer.nemesis.families.clock",
    "nemesis.damage": "kingslayer.nemesis.families.damage",
    "nemesis.disk": "kingslayer.nemesis.families.disk",
    "nemesis.freeze": "kingslayer.nemesis.families.freeze",
    "nemesis.kill": "kingslayer.nemesis.families.kill",
    "nemesis.language": "kingslayer.nemesis.schedule.language",
    "nemesis.membership": "kingslayer.nemesis.families.membership",
    "nemesis.moments": "kingslayer.nemesis.schedule.moments",
    "nemesis.overlap": "kingslayer.nemesis.schedule.overlap",
    "nemesis.packets": "kingslayer.nemesis.families.packets",
    "nemesis.partition": "kingslayer.nemesis.families.partition",
    "nemesis.pause": "kingslayer.nemesis.families.pause",
    "nemesis.plan": "kingslayer.nemesis.schedule.plan",
    "nemesis.power": "kingslayer.nemesis.families.power",
    "nemesis.process": "kingslayer.nemesis.families.process",
    "nemesis.schedule": "kingslayer.nemesis.schedule.file",
    "reports": "kingslayer.reports",
    "workloads": "kingslayer.workloads",
    # c82282b
    "kingslayer.checkers.functions.delivery": "kingslayer.checkers.tasks.delivery",
    "kingslayer.checkers.functions.holders": "kingslayer.checkers.locks.holders",
    "kingslayer.checkers.maelstrom.answers": "kingslayer.checkers.objects.answers",
    "kingslayer.checkers.maelstrom.convergence": "kingslayer.checkers.objects.convergence",
    "kingslayer.checkers.maelstrom.kafka": "kingslayer.checkers.objects.kafka",
    "kingslayer.checkers.transactions.invariants": "kingslayer.checkers.transactions.long_fork",
    "kingslayer.clock": "kingslayer.time_format",
    "kingslayer.clusters.backends.memory": "kingslayer.clusters.backends.in_process",
    "kingslayer.clusters.systems.coordinator.bugs": "kingslayer.coordinator.bugs",
    "kingslayer.clusters.systems.coordinator.machine": "kingslayer.coordinator.machine",
    "kingslayer.clusters.systems.coordinator.node": "kingslayer.coordinator.node",
    "kingslayer.clusters.systems.coordinator.raft": "kingslayer.coordinator.raft",
    "kingslayer.exceptions": "kingslayer.unexpected",
    "kingslayer.excerpts": "kingslayer.long_values",
    "kingslayer.harness.aftermath": "kingslayer.harness.cluster.aftermath",
    "kingslayer.harness.answers": "kingslayer.harness.cluster.checked_facets",
    "kingslayer.harness.batch.night.workers": "kingslayer.harness.batch.dask_workers",
    "kingslayer.harness.campaign": "kingslayer.harness.batch.campaign",
    "kingslayer.harness.children": "kingslayer.harness.batch.children",
    "kingslayer.harness.client_processes": "kingslayer.harness.cluster.client_processes",
    "kingslayer.harness.coverage": "kingslayer.harness.run.coverage",
    "kingslayer.harness.functions": "kingslayer.harness.libraries",
    "kingslayer.harness.hooks": "kingslayer.harness.signals.hooks",
    "kingslayer.harness.interrupt": "kingslayer.harness.signals.interrupt",
    "kingslayer.harness.judge": "kingslayer.harness.run.judge",
    "kingslayer.harness.maelstrom.partitions": "kingslayer.harness.maelstrom.faults",
    "kingslayer.harness.night": "kingslayer.harness.batch.night",
    "kingslayer.harness.node_checks": "kingslayer.harness.cluster.node_checks",
    "kingslayer.harness.open_files": "kingslayer.harness.cluster.open_files",
    "kingslayer.harness.reach": "kingslayer.harness.cluster.reach",
    "kingslayer.harness.recorder": "kingslayer.harness.run.recorder",
    "kingslayer.harness.recovery": "kingslayer.harness.cluster.recovery",
    "kingslayer.harness.registry": "kingslayer.harness.cluster.registry",
    "kingslayer.harness.runner": "kingslayer.harness.run.runner",
    "kingslayer.harness.search": "kingslayer.harness.batch.search",
    "kingslayer.harness.session": "kingslayer.harness.cluster.session",
    "kingslayer.harness.shrink": "kingslayer.harness.batch.shrink",
    "kingslayer.harness.stalls": "kingslayer.harness.run.stalls",
    "kingslayer.harness.standing": "kingslayer.harness.cluster.standing",
    "kingslayer.harness.stop": "kingslayer.harness.signals.stop",
    "kingslayer.harness.store": "kingslayer.harness.run.store",
    "kingslayer.harness.team_facets": "kingslayer.harness.cluster.team_facets",
    "kingslayer.harness.trial.at_most_once": "kingslayer.harness.trial.lost_messages",
    "kingslayer.harness.trial.proof": "kingslayer.harness.trial.sent_once",
    "kingslayer.harness.trial.prover": "kingslayer.harness.trial.facet_changes",
    "kingslayer.harness.trial.proxies": "kingslayer.harness.trial.node_relays",
    "kingslayer.harness.trial.proxy": "kingslayer.harness.trial.relay",
    "kingslayer.harness.watchdog": "kingslayer.harness.signals.watchdog",
    "kingslayer.harness.worker": "kingslayer.harness.run.worker",
    "kingslayer.visible": "kingslayer.printable",
}
"""Modules that moved. The row of a package covers all modules in it, and one row may lead to another."""

NAMES: dict[str, str | Adapted] = {
    # b1d8bbb
    "kingslayer:Probe": Adapted("kingslayer.parts:Arrivals", "Probe"),
    "kingslayer:linearizable": Adapted("kingslayer:checker_for", "linearizable"),
    "kingslayer.checkers:NEAR_LINEAR": Adapted("kingslayer:checker_for", "NEAR_LINEAR"),
    "kingslayer.checkers:linearizable": Adapted("kingslayer:checker_for", "linearizable"),
    "kingslayer.checkers.models.model:Model.by_columns": Adapted("nothing: it has no effect", "BY_COLUMNS"),
    "kingslayer.clusters.backends.remote_node:RemotePart.__call__": Adapted(
        "node.clock.read() for node.clock(), and node.memory.usage() for node.memory()", "read_part"
    ),
    "kingslayer.history:History.strangers": "kingslayer.history:History.non_client_events",
    "kingslayer.nodes:Probe": Adapted("kingslayer.parts:Arrivals", "Probe"),
    "kingslayer.nodes:Right": Adapted("the names in kingslayer.parts:PARTS", "Right"),
    "kingslayer.nodes:Node.access": "kingslayer.nodes:Node.packets.shape_clients",
    "kingslayer.nodes:Node.accessed": "kingslayer.nodes:Node.packets.shaped_clients",
    "kingslayer.nodes:Node.block": "kingslayer.nodes:Node.links.cut",
    "kingslayer.nodes:Node.blocked": Adapted("kingslayer.nodes:Node.links.dropped", "blocked"),
    "kingslayer.nodes:Node.cut_power": "kingslayer.nodes:Node.disk.cut_power",
    "kingslayer.nodes:Node.damage": "kingslayer.nodes:Node.files.damage",
    "kingslayer.nodes:Node.duty": "kingslayer.nodes:Node.cpu.throttle",
    "kingslayer.nodes:Node.duty_stops": "kingslayer.nodes:Node.cpu.stops",
    "kingslayer.nodes:Node.free_memory": "kingslayer.nodes:Node.memory.unlimit",
    "kingslayer.nodes:Node.keep": "kingslayer.nodes:Node.files.copy",
    "kingslayer.nodes:Node.limit_memory": "kingslayer.nodes:Node.memory.limit",
    "kingslayer.nodes:Node.pending": Adapted("kingslayer.nodes:Node.cpu.pending", "pending"),
    "kingslayer.nodes:Node.probe": Adapted("kingslayer.nodes:Node.probes.received", "probe"),
    "kingslayer.nodes:Node.probe_reset": Adapted("kingslayer.nodes:Node.probes.received", "probe_reset"),
    "kingslayer.nodes:Node.probe_send": "kingslayer.nodes:Node.probes.send",
    "kingslayer.nodes:Node.reset_connections": "kingslayer.nodes:Node.links.reset_connections",
    "kingslayer.nodes:Node.shape": "kingslayer.nodes:Node.packets.shape",
    "kingslayer.nodes:Node.shaped": "kingslayer.nodes:Node.packets.shaped",
    "kingslayer.nodes:Node.skew": Adapted("kingslayer.nodes:Node.clock.skew", "skew"),
    "kingslayer.nodes:Node.spoil": Adapted("kingslayer.nodes:Node.disk.fail", "spoil"),
    "kingslayer.nodes:Node.trial": "kingslayer.nodes:Node.probes.received",
    "kingslayer.nodes:Node.trial_send": "kingslayer.nodes:Node.probes.send",
    "kingslayer.nodes:Node.try_disk": Adapted("kingslayer.nodes:Node.disk.test_write", "try_disk"),
    "kingslayer.nodes:Node.unskew": "kingslayer.nodes:Node.clock.restore",
    "kingslayer.protocols:Probe": Adapted("kingslayer.parts:Arrivals", "Probe"),
    # c82282b
    "kingslayer.config:MAELSTROM": "kingslayer.harness.maelstrom.options:SYSTEM",
    "kingslayer.checkers.transactions.long_fork:Bank": "kingslayer.checkers.transactions.bank:Bank",
    "kingslayer.harness.cluster:Cluster": "kingslayer.harness.cluster.cluster:Cluster",
}
"""Functions, classes and constants that moved, as `module:name`, and renamed members, as `module:Class.member`.

If the module on the left still exists, its last line is `forwarding.restore(__name__)`.
"""

ARGUMENTS = {
    # b1d8bbb
    "kingslayer.checkers.models.model:Model.__init__": Adapted("it without by_columns", "by_columns"),
    "kingslayer.harness.cluster.standing:StandingCluster.__init__": Adapted("parts instead of rights", "rights"),
    "kingslayer.harness.plugin.runs:RunWorkload.__init__": Adapted("the fixture run_workload", "session_of_pytest"),
    "kingslayer.protocols:Backend.up": Adapted("parts instead of rights", "rights"),
}
"""Methods that took other arguments. Their modules end with `forwarding.restore(__name__)`, too."""

IMPLEMENTATIONS = {
    "kingslayer.clusters.backends.docker:DockerBackend": "kingslayer.protocols:Backend",
    "kingslayer.clusters.backends.in_process:MemoryBackend": "kingslayer.protocols:Backend",
    "kingslayer.clusters.backends.in_process:MemoryNode": "kingslayer.nodes:Node",
    "kingslayer.clusters.backends.netns:NetnsBackend": "kingslayer.protocols:Backend",
    "kingslayer.clusters.backends.remote_node:RemoteNode": "kingslayer.nodes:Node",
}
"""Classes that get the old members and arguments of a protocol."""
