"""The names of earlier releases, and what each is called today. No other module knows an old name.

An old name works, and gives a DeprecationWarning with its new form. kingslayer.forwarding puts these tables to work.
"""

from __future__ import annotations

MODULES = {
    "kingslayer.checkers.functions.delivery": "kingslayer.checkers.tasks.delivery",
    "kingslayer.checkers.functions.holders": "kingslayer.checkers.locks.holders",
    "kingslayer.checkers.maelstrom.answers": "kingslayer.checkers.objects.answers",
    "kingslayer.checkers.maelstrom.convergence": "kingslayer.checkers.objects.convergence",
    "kingslayer.checkers.maelstrom.kafka": "kingslayer.checkers.objects.kafka",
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
    "kingslayer.harness.campaign": "kingslayer.harness.batch.campaign",
    "kingslayer.harness.children": "kingslayer.harness.batch.children",
    "kingslayer.harness.client_processes": "kingslayer.harness.cluster.client_processes",
    "kingslayer.harness.coverage": "kingslayer.harness.run.coverage",
    "kingslayer.harness.functions": "kingslayer.harness.libraries",
    "kingslayer.harness.hooks": "kingslayer.harness.signals.hooks",
    "kingslayer.harness.interrupt": "kingslayer.harness.signals.interrupt",
    "kingslayer.harness.judge": "kingslayer.harness.run.judge",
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
"""Modules that moved. The row of a package covers all modules in it."""

NAMES = {
    "kingslayer.harness.cluster:Cluster": "kingslayer.harness.cluster.cluster:Cluster",
}
"""Functions, classes and constants that moved, as `module:name`, and renamed members, as `module:Class.member`.

If the module on the left still exists, its last line is `forwarding.restore(__name__)`.
"""
