"""Tells sessions and `shrink` how to validate and launch cluster runs."""

from __future__ import annotations

from kingslayer.harness.cluster.registry import is_simulated
from kingslayer.harness.cluster.testbeds import check_run
from kingslayer.harness.subjects import Launch, SubjectKind
from kingslayer.options.config import RunConfig


class _Cluster(SubjectKind):
    def check(self, config: RunConfig) -> None:
        check_run(config)

    def launch(self, config: RunConfig) -> Launch:
        """Reuse a process for simulations, to save Python's start. A real backend may change its whole process."""
        return "warm process" if is_simulated(config) else "command"

    def node_names(self, config: RunConfig) -> list[str]:
        return config.node_names()

    def is_exclusive(self, config: RunConfig) -> bool:
        """Return whether the run needs the user's own hosts, on which two runs would disturb each other."""
        return bool(config.hosts)


KIND = _Cluster()
