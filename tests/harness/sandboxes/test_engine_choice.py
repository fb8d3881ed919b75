"""When the harness goes into a container of the Docker engine. test_engine_apart.py does such runs."""

from __future__ import annotations

from importlib.util import find_spec
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Unavailable
from kingslayer.clusters.backends import engine, engine_runs
from kingslayer.clusters.packages.binaries import copy_binary
from kingslayer.clusters.packages.sources import machine
from kingslayer.harness.sandboxes.engine import choice, image
from kingslayer.options.config import RunConfig

SYSTEM = SimpleNamespace(backends=("docker", "netns", "ssh"))


@pytest.fixture
def chosen(monkeypatch):
    def choose(*, apart=True, working=(), cpu=None, **options):
        monkeypatch.setattr(engine_runs, "is_apart", lambda: apart)
        monkeypatch.setattr(engine, "_info", lambda: f'{{"Architecture":"{cpu or machine()}"}}')
        monkeypatch.setattr(choice, "_works", lambda name, system: name in working)
        return choice.sandbox_for(RunConfig(**{"system": "etcd"} | options), SYSTEM) is not None

    return choose


@pytest.mark.parametrize(
    ("given", "is_inside"),
    [
        ({}, True),
        ({"working": ["netns"]}, True),
        ({"apart": False}, False),
        ({"backend": "netns"}, False),
        ({"hosts": "a,b,c"}, False),
        ({"system": "own.toml"}, True),
        ({"system": "own.toml", "working": ["netns"]}, False),
        ({"system": "own.toml", "working": ["netns"], "backend": "docker"}, True),
        ({"cpu": "s390x", "working": ["netns"]}, False),
    ],
)
def test_the_engine_is_taken_where_it_is_the_runs_backend(chosen, given, is_inside):
    """The user's own system stays on this machine if it can."""
    assert chosen(**given) == is_inside


def test_an_engine_with_another_cpu_is_refused(chosen):
    """The error names both."""
    with pytest.raises(ClusterError, match=f"s390x.*{machine()}"):
        chosen(cpu="s390x")


def test_a_mac_without_an_engine_is_told_of_docker(chosen, monkeypatch, wording):
    """Linux is not the only way."""
    monkeypatch.setattr(choice, "IS_LINUX", False)
    monkeypatch.setattr(engine, "look", lambda: Unavailable("no engine", ""))
    with wording.raises(UsageError, "Linux", "Docker"):
        chosen(apart=False)


@pytest.mark.parametrize("head", ["cffaedfe0c000001", "cafebabe00000002"], ids=["arm64", "universal"])
def test_a_binary_for_the_mac_is_named_as_such(tmp_path, head, wording):
    """The hint says how to get one for Linux."""
    (tmp_path / "etcd").write_bytes(bytes.fromhex(head))
    with wording.raises(UsageError, "etcd", "macOS", "Linux"):
        copy_binary(tmp_path / "etcd")


def test_the_image_gets_the_clients_and_no_other_extra():
    """No package is newer than the caller's."""
    wanted = {line.partition(">")[0]: line for line in image.requirements()}
    assert {"msgspec", "grpcio", "kazoo", "nats-py", "redis"} <= wanted.keys()
    assert not {"mypy", "distributed"} & wanted.keys()
    assert wanted["pytest"].endswith(f"<={pytest.__version__}")


def test_the_image_imports_each_client():
    """Its build names a module for each client, and has what redis needs only on the image's older Python."""
    modules = image.client_modules()
    assert all(map(find_spec, modules))
    assert {name.split(".")[-2] for name in modules} >= {*image.CLIENTS, "redlock", "consul"}
    assert any(line.startswith("async-timeout") for line in image.requirements())
