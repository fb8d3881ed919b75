"""The runs that a hunt would choose, without doing any."""

from kingslayer.harness.session import hunt as hunts
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.sources.further import SwarmRuns
from kingslayer.harness.session.suite.hunted import Hunt, hunted


def hunt_of(system, workloads=(), faults=(), **values):
    """Return the tests of a hunt with the seed 1."""
    hunt = Hunt(system, workloads, faults, {"seed": 1, **values})
    return hunted(hunt, *hunts.testbed_of(hunt, ExecutorConfig(1)))


def swarm_runs(plan, tests, count):
    """Return the first requests of the swarm runs."""
    source = SwarmRuns(plan, tests, RunJournal(None, plan.options.defaults.config.seed), lambda: False)
    return [request for _ in range(count) for request in source.take()]


def chosen(tests, count):
    """Return the settings of a hunt's first swarm runs."""
    return [request.config for request in swarm_runs(tests.plan, tests.of_swarm, count)]
