"""The part of a plan that is known before the cluster boots."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from kingslayer.harness.cluster.planning.conditions import asks_both_sides
from kingslayer.harness.request import Request
from kingslayer.options.conditions import spelled_episodes
from kingslayer.options.config import RunConfig, Schedule
from kingslayer.workloads import Workload


@dataclass(frozen=True)
class Draft:
    """What a run needs to boot its cluster. The planner completes it when the cluster is measured.

    Attributes:
        request: it is checked, and has all defaults filled in.
        schedule: the faults for a usual failover time. The nodes are equipped only for their families.
    """

    request: Request
    workload: Workload
    schedule: Schedule

    @property
    def config(self) -> RunConfig:
        """The settings that were asked for."""
        return self.request.config

    @property
    def asks_both_sides(self) -> bool:
        """Whether the scripts ask both the old leader and its successor while a fault lasts."""
        return asks_both_sides(self.config)

    @property
    def episodes(self) -> Sequence[str]:
        """The conditions of each episode. A replay has none, because `shrink` removes faults and keeps the option."""
        return () if self.request.is_replay else spelled_episodes(self.config.options)

    def as_experiment(self) -> Draft:
        """Return the draft of the same run, if a test directs it."""
        return Draft(replace(self.request, is_experiment=True), self.workload, self.schedule)

    def among(self, group: Sequence[Draft]) -> Draft:
        """Return this draft with the other workloads on its cluster as its option `beside`, which a replay needs."""
        others = tuple(other.config.workload for other in group if other is not self)
        request = replace(self.request, config=replace(self.config, beside=others))
        return Draft(request, self.workload, self.schedule)
