"""Which containers and links a fault hits, and what is refused."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

import pytest

from kingslayer import Containers, UsageError
from kingslayer.addons.containers.api import Chosen
from kingslayer.addons.containers.find import ONE_OFF, PROJECT, SERVICE, Container, choose
from kingslayer.addons.containers.links import check_network, links_between
from kingslayer.addons.containers.processes import check_kill
from kingslayer.clusters.agent.foreign_links import IN, removal

CACHE = Container("db" * 32, "cache", labels={"tier": "data"}, addresses={"back": "10.0.0.2"})
UP = [
    CACHE,
    Container("1", "shop-db-1", labels={PROJECT: "shop", SERVICE: "db"}),
    Container("2", "shop-api-1", labels={PROJECT: "shop", SERVICE: "api"}),
    Container("3", "shop-api-2", labels={PROJECT: "shop", SERVICE: "api"}),
    Container("4", "shop-api-run", labels={PROJECT: "shop", SERVICE: "api", ONE_OFF: "True"}),
    Container("5", "blog-db-1", labels={PROJECT: "blog", SERVICE: "db", "tier": "old"}),
]


@pytest.mark.parametrize(
    ("names", "project", "label", "found"),
    [
        (["cache", "db" * 6], "", "", "cache"),
        (["api"], "", "", "shop-api-1 shop-api-2"),
        (["db"], "blog", "", "blog-db-1"),
        ([], "shop", "", "shop-db-1 shop-api-1 shop-api-2"),
        ([], "", "tier", "cache blog-db-1"),
        ([], "", "tier=data", "cache"),
    ],
)
def test_containers_are_found(names: list[str], project: str, label: str, found: str) -> None:
    """Names, ids, services, projects and labels choose each container once."""
    assert [each.name for each in choose(UP, names, project, label)] == found.split()


@pytest.mark.parametrize(
    ("names", "project", "facts"),
    [
        ([], "", []),
        (["db"], "", ["ambiguous"]),
        (["dbdb"], "", ["dbdb"]),
        (["api", "cache"], "shop", ["cache", "shop"]),
        ([], "wiki", ["wiki"]),
    ],
)
def test_nothing_is_guessed(names: list[str], project: str, facts, wording) -> None:
    """A choice without exactly one meaning is an error."""
    with wording.raises(UsageError, *facts):
        choose(UP, names, project, "")


def test_links_need_a_shared_network(wording) -> None:
    """Links go both ways, and a fault without any link is an error."""
    api = Container("1", "api", addresses={"back": "10.0.0.3", "front": "10.0.1.3"})
    web = Container("2", "web", addresses={"front": "10.0.1.4"})
    assert links_between([CACHE], [CACHE, api, web]) == {"back": [("api", "cache"), ("cache", "api")]}
    with wording.raises(UsageError, "cache", "web"):
        links_between([CACHE], [web])
    group = [CACHE, replace(CACHE, id="3", name="replica"), web]
    with wording.raises(UsageError, "web"):
        links_between(group, group)


@pytest.mark.parametrize(
    "change", [{"network_mode": "host"}, {"network_mode": "container:1"}, {"ipv6": True}, {"addresses": {}}]
)
def test_odd_networks_are_refused(change: dict[str, Any]) -> None:
    """Faults of links need a container with a network of its own, and only IPv4."""
    check_network(CACHE)
    with pytest.raises(UsageError, match="cache"):
        check_network(replace(CACHE, **change))


@pytest.mark.parametrize("shared", [{"network_mode": f"container:{CACHE.id}"}, {"pid_mode": "container:cache"}])
def test_a_kill_breaks_no_other_container(shared: dict[str, Any], wording) -> None:
    """A container is not killed while another one lives in its namespaces."""
    check_kill(CACHE, UP)
    with wording.raises(UsageError, "sidecar"):
        check_kill(CACHE, [Container("6", "sidecar", **shared)])


@pytest.mark.parametrize(
    ("fault", "value"), [("slow", "1s"), ("lossy", 30), ("clock", 0), ("clock", float("nan")), ("partition", "api")]
)
def test_wrong_arguments_are_named(fault: str, value: object) -> None:
    """The message has the value that the user gave."""
    with pytest.raises(UsageError, match=repr(value)):
        getattr(Chosen([CACHE], ExitStack()), fault)(value)


def test_a_list_is_no_name(containers: Containers, wording) -> None:
    """The message has the type that the user gave."""
    with wording.raises(UsageError):
        containers(["db"])


def test_a_helper_leaves_runc_alone() -> None:
    """Tracing runc is a deadlock only now and then. So this process takes its name, and stays."""
    script = "printf 'runc:[2:INIT]' > /proc/self/comm; echo; read line"
    look = "from kingslayer.clusters.agent.machine import Machine\n"
    look += "machine = Machine(print); machine.foreign = True; print(*machine.family())"
    with subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as runc:
        assert runc.stdout is not None
        runc.stdout.readline()
        family = {*map(int, subprocess.check_output([sys.executable, "-c", look]).split())}
    assert os.getpid() in family
    assert runc.pid not in family


def test_only_our_rules_are_removed() -> None:
    """Chains and rules of the container stay."""
    theirs = "-P PREROUTING ACCEPT\n-N THEIRS\n-A PREROUTING -j THEIRS\n"
    assert removal(theirs) == []
    ours = f"-N {IN}\n-A PREROUTING -j {IN}\n-A {IN} -j DROP\n"
    assert removal(theirs + ours) == [f"-D PREROUTING -j {IN}", f"-F {IN}", f"-X {IN}"]
