"""kingslayer's own test suite: life cycles, races, each workload under a mix of faults, and each scenario.

pytest --pyargs kingslayer.workloads.suite --cluster=5 --cluster-system=etcd

The pytest plugin gives each test its own values of the fixtures `each_…`. That is why the bodies look alike.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


def test_life_cycles(run_workload: Callable[..., Any], each_workload: str, each_nemesis: str) -> None:
    """The system answers each operation of a holder rightly in each state of its hold, without any fault."""
    run_workload(each_workload, nemesis=each_nemesis)


def test_races(run_workload: Callable[..., Any], each_workload: str, each_nemesis: str) -> None:
    """The system copes with requests that race on one key, with keys that are used again, and with crowds."""
    run_workload(each_workload, nemesis=each_nemesis)


def test_workload(run_workload: Callable[..., Any], each_workload: str, each_nemesis: str) -> None:
    """The system keeps the promises of this workload under these faults."""
    run_workload(each_workload, nemesis=each_nemesis)


def test_scenario(run_workload: Callable[..., Any], each_workload: str, each_scenario: str) -> None:
    """The system does not have the bug that this scenario provokes."""
    run_workload(each_workload, nemesis=each_scenario)
