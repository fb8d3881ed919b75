"""A run of a cluster that has been checked and planned."""

from __future__ import annotations

from typing import NamedTuple

from kingslayer.options.config import RunConfig, Schedule
from kingslayer.workloads import Workload


class Prepared(NamedTuple):
    """A validated run: its configuration with all defaults filled in, its workload, and its fault schedule."""

    config: RunConfig
    workload: Workload
    schedule: Schedule
