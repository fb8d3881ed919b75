"""The backends' pure functions: subnets, image names, scripts and explanations of errors."""

from __future__ import annotations

from ipaddress import IPv4Network
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.clusters.backends import engine, subnets
from kingslayer.clusters.backends.remote_node import check_cluster
from kingslayer.clusters.packages import images

ROUTES = """Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t01C8A80A\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t00C8A80A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
"""


def test_routes_are_read_without_the_default() -> None:
    """The kernel's hexadecimal table gives the routed networks, without the default route."""
    assert subnets.parse_routes(ROUTES) == [IPv4Network("10.168.200.0/24"), IPv4Network("172.17.0.0/16")]


@given(st.lists(st.integers(128, 223), max_size=60, unique=True))
def test_a_picked_subnet_overlaps_nothing(second_numbers: list[int]) -> None:
    """The chosen subnet overlaps no routed network."""
    taken = [IPv4Network(f"10.{number}.0.0/16") for number in second_numbers]
    subnet = subnets.pick(taken)
    assert subnet.prefixlen == 24
    assert not any(subnet.overlaps(other) for other in taken)


def test_the_image_is_named_by_what_it_is_made_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same Dockerfile gives the same tag, and another one gives another tag."""
    before = images.node_tag()
    assert images.node_tag() == before
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    monkeypatch.setattr(images, "FOLDER", tmp_path)
    assert images.node_tag() != before


@pytest.mark.parametrize(
    ("said", "facts"),
    [
        ("Got permission denied while trying to connect to the Docker daemon socket", ["usermod"]),
        ("Cannot connect to the Docker daemon at unix:///x. Is the docker daemon running?", ["Docker"]),
        ("('Connection aborted.', PermissionError(13, 'Permission denied'))", ["usermod"]),
        ("('Connection aborted.', FileNotFoundError(2, 'No such file or directory'))", ["Docker"]),
        ("failed to connect to the docker API at unix:///x; check if the path is correct", ["start it"]),
        ("something new", ["something new"]),
        ("mkdir /var/lib/docker/x: no space left on device", ["no space left"]),
    ],
)
def test_what_docker_says_becomes_reason_and_remedy(said: str, facts, wording) -> None:
    """A missing permission, a missing engine, a full disk and an unknown error each get a reason and a remedy."""
    why = engine.explain(said)
    assert why.hint
    wording([why.message, why.hint], *facts)


def test_what_a_cluster_needs_is_checked_first(tmp_path: Path, wording) -> None:
    """Too many nodes, a missing path and a relative path are refused with the reason."""
    check_cluster(["n1"], [tmp_path])
    with wording.raises(UsageError, 201):
        check_cluster([str(number) for number in range(201)], [])
    for path in (tmp_path / "missing", Path("relative")):
        with wording.raises(ClusterError, path):
            check_cluster(["n1"], [path])


@pytest.mark.parametrize(
    ("routes", "inside"),
    [
        ("10.0.0.0/8", "172.16.0.0/12"),
        ("10.0.0.0/8 172.16.0.0/12 192.168.0.0/16", "198.18.0.0/15"),
        ("0.0.0.0/1 128.0.0.0/1", "10.128.0.0/9"),
    ],
)
def test_the_routes_of_a_vpn_leave_a_subnet(routes: str, inside: str) -> None:
    """A later range is taken if a VPN covers the earlier ones. A full tunnel counts as the default route."""
    assert subnets.pick(map(IPv4Network, routes.split())).subnet_of(IPv4Network(inside))


def test_without_a_free_subnet_there_is_an_error(wording) -> None:
    """The hint names the backend that needs none of this machine's."""
    with wording.raises(ClusterError) as caught:
        subnets.pick(IPv4Network(each) for group in subnets.RANGES for each in group)
    assert "--backend netns" in caught.value.hint


@pytest.mark.parametrize(
    ("info", "host", "reason"),
    [
        ('{"KernelVersion":"6.8","SecurityOptions":["name=seccomp"]}', "unix:///run/docker.sock", ""),
        ('{"KernelVersion":"6.8","SecurityOptions":["name=rootless"]}', "", "is rootless"),
        ('{"host":{"security":{"rootless":true}}}', "", "is rootless"),
        ('{"KernelVersion":"6.8","OperatingSystem":"Docker Desktop"}', "", "is Docker Desktop"),
        ('{"KernelVersion":"6.8","DockerRootDir":"/var/snap/docker/common/var-lib-docker"}', "", "is confined"),
        ('{"KernelVersion":"6.8","SecurityOptions":["name=selinux"]}', "", "is confined"),
        ('{"KernelVersion":"6.1"}', "", "another machine"),
        ('{"KernelVersion":"6.8"}', "ssh://build", "another machine"),
    ],
)
def test_an_engine_whose_containers_cannot_be_reached_is_passed_over(info: str, host: str, reason: str) -> None:
    """Clients connect to the nodes' own addresses, which such engines keep to themselves."""
    found = engine.judge_engine(info, host, "6.8")
    assert (found is not None and reason in found.reason and "netns" in found.remedy) if reason else found is None
