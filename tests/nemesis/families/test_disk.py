"""Disk faults: what is planned, what is refused, and the parts that nodes need for them."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.parts import PARTS
from kingslayer.clusters.backends.netns import NetnsBackend
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.nemesis import FAMILIES, family, parts_for
from kingslayer.nemesis.families.disk import TROUBLES, DiskParams
from kingslayer.nemesis.schedule.run_plan import check_possible
from kingslayer.options.config import RunConfig, Schedule, Step

NODES = ["n1", "n2", "n3", "n4", "n5"]
ONE: dict[str, Any] = {"target": "one", "nodes": ["n1"]}


def test_plans_have_every_trouble_on_every_target() -> None:
    """Over many seeds, every trouble and target is planned, and all plans are valid."""
    plans = [family("disk").check(family("disk").plan(Random(seed), NODES), NODES) for seed in range(300)]
    chosen = [plan for plan in plans if isinstance(plan, DiskParams)]
    assert {plan.trouble for plan in chosen} == set(TROUBLES)
    assert {plan.target for plan in chosen} == {"one", "minority", "majority", "all", "leader", "all-but-leader"}


@pytest.mark.parametrize(
    ("params", "facts"),
    [
        ({"trouble": "slow"}, ["hold_ms"]),
        ({"trouble": "slow", "hold_ms": 5000}, [20, 2000]),
        ({"trouble": "full", "hold_ms": 50}, []),
        ({"trouble": "on fire"}, ["on fire"]),
    ],
)
def test_what_makes_no_sense_is_refused(params: dict[str, Any], facts, wording) -> None:
    """Parameters of another trouble and impossible values are usage errors."""
    with wording.raises(UsageError, *facts):
        family("disk").check(ONE | params, NODES)


def test_nodes_get_the_parts_of_the_chosen_families() -> None:
    """Nodes get every part that one of the families uses, and no other."""
    assert parts_for([]) == parts_for(["kill", "pause", "membership", "freeze"]) == frozenset()
    assert parts_for(["partition", "packets"]) == {"links", "packets", "probes"}
    assert parts_for(["power", "clock"]) == {"disk", "clock"}
    assert parts_for(FAMILIES) == PARTS.keys()


def test_without_root_the_faults_of_disks_are_refused_before_anything_starts(
    monkeypatch: pytest.MonkeyPatch, wording
) -> None:
    """If loop devices cannot be created, disk faults on namespaces are refused before the run starts."""
    monkeypatch.setattr("kingslayer.clusters.backends.namespaces.has_loop_devices", lambda: False)
    backend = NetnsBackend("0")
    for kind in ("power", "disk"):
        schedule = Schedule((Step(fault=0, kind=kind, start_s=1, stop_s=2, params=ONE),))
        with wording.raises(UsageError, kind, "etcd", "netns", "root"):
            check_possible(schedule, RunConfig(system="etcd"), backend, Etcd())


@pytest.mark.parametrize(
    ("version", "option", "facts"),
    [("", "maybe", ["fsync=maybe"]), ("3.4.23", "off", ["fsync"])],
)
def test_etcd_says_which_of_its_versions_can_do_without_flushes(version: str, option: str, facts, wording) -> None:
    """A wrong value of fsync, and a version that cannot run without it, are usage errors."""
    with wording.raises(UsageError, *facts):
        Etcd(version, {"fsync": option})
