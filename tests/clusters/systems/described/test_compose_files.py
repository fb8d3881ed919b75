"""From what Compose prints of a file to the servers of the nodes. Other tests run such a cluster."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages.foreign_image import Image
from kingslayer.clusters.systems.described import compose, compose_servers, compose_tool
from kingslayer.clusters.systems.described.health_checks import health_check
from kingslayer.harness.cluster.clients.processes.child import NodeAddress
from tests.clusters.systems.described.described import NODES, described
from tests.wording import gives

IMAGE = Image("sha256:1", Path("/image"), ("entry",), ("usual",), {"PATH": "/bin"}, "/app", ("/declared",))

PROJECT = {"name": "shop"}


@pytest.fixture
def launches(tmp_path, monkeypatch):
    """Return a function that takes what Compose prints of some services, and returns how each starts."""

    def of(top=PROJECT, keys="", files='"c.yaml"', **services):
        content = top | {"services": {name: {"image": "i"} | each for name, each in services.items()}}
        printed = yaml.safe_dump(content).replace("'='", "=")
        monkeypatch.setattr(compose_tool, "_tool", lambda _: compose_tool._Tool(["docker-compose"], is_version_1=True))
        monkeypatch.setattr(compose_tool, "_run", lambda argv, *_: subprocess.CompletedProcess(argv, 0, printed, ""))
        monkeypatch.setattr(compose_servers, "unpack_image", lambda _: IMAGE)
        monkeypatch.setattr(compose, "has_image", lambda tag: tag == "i")
        (tmp_path / "c.yaml").touch()
        system = described(tmp_path, f'[server]\ncompose = {files}\n{keys}\nready = 1\n[client]\nspeaks = "etcd"')
        system.nodes = nodes = [
            *NODES[: system.node_count],
            *(NodeAddress(name, "127.0.0.9", "/") for name in system.shared_services()),
        ]
        of.system = system
        return [system._launch(node) for node in nodes]

    return of


def test_commands_are_those_of_docker(launches):
    """A command replaces the image's, and an entrypoint replaces both."""
    found = launches(a={}, b={"command": "-x 'a $$b'"}, c={"entrypoint": ["test", "="]})
    assert [each.argv for each in found] == [["entry", "usual"], ["entry", "-x", "a $b"], ["test", "="]]


def test_names_and_addresses_lead_to_the_nodes(launches):
    """Every name of a service is its node's, and so is a fixed address in a command or a variable."""
    a, _ = launches(
        a={"container_name": "one", "environment": {"PEER": "172.20.0.1:7,172.20.0.10", "UNSET": None}},
        b={"networks": {"n": {"aliases": ["two"], "ipv4_address": "172.20.0.1"}, "m": None}},
    )
    assert [a.root.hosts[name] for name in ("a", "one", "b", "two")] == ["127.0.0.1"] * 2 + ["127.0.0.2"] * 2
    assert a.env == {"PATH": "/bin", "HOSTNAME": "a", "PEER": "127.0.0.2:7,172.20.0.10"}


@pytest.mark.parametrize("extra", [["old:10.9.0.2", "v6=[::1]", "out:host-gateway"], {"old": "10.9.0.2", "v6": "::1"}])
def test_a_service_has_every_name_that_docker_gives_it(extra, launches):
    """Links and extra hosts count only for the service that has them."""
    a, b = launches(
        PROJECT | {"networks": {"back": {"name": "inner"}}},
        a={"links": ["b:database"], "extra_hosts": extra},
        b={"hostname": "h", "domainname": "example.org", "networks": {"back": {"ipv4_address": "10.9.0.2"}}},
    )
    names = ("h.example.org", "b.inner", "shop-b-1", "shop_b_1", "shop-b-1.inner", "database", "old")
    assert {a.root.hosts.get(name) for name in names} == {"127.0.0.2"}
    assert [a.root.hosts.get(name) for name in ("a.shop_default", "v6", "out")] == ["127.0.0.1", "::1", None]
    assert b.root.hosts.keys().isdisjoint({"database", "old"})


def test_the_target_of_every_volume_is_passed_on(launches, tmp_path, caplog):
    """This includes the image's own volumes, and a folder that does not exist."""
    volumes = ["named:/a/", "/b", f"{tmp_path}/missing:/d", {"type": "tmpfs", "target": "/e"}]
    a, b = launches(a={"volumes": volumes, "tmpfs": "/f:size=1m"}, b={"tmpfs": ["/declared"]})
    assert (a.root.volumes, a.root.tmpfs) == (["/a", "/b", "/d", "/declared"], ["/f", "/e"])
    assert (b.root.volumes, b.root.tmpfs) == ([], ["/declared"])
    assert [gives(message, "tmpfs") for message in caplog.messages] == [True]


def test_keys_that_are_not_applied_are_named_once(launches, caplog):
    """One warning has each of them with its services. Empty keys and services that do not run are left out."""
    limited = {"ports": ["1:1"], "deploy": {"resources": {"limits": {"cpus": 1}}, "placement": {}}, "x-mine": 1}
    hooked = {"ports": ["2:2"], "post_start": [{"command": "ls"}], "volumes": ["/dev/null:/x", "/proc:/host"]}
    launches(keys='services = ["a", "b"]', a=limited, b=hooked, c={"cap_add": ["ALL"]})
    (message,) = caplog.messages
    named = message.partition("not applied: ")[2].split("; ")
    mounts = ["the mount of /dev/null (b)", "the mount of /proc (b)"]
    assert named == ["deploy.resources (a)", "ports (a, b)", "post_start (b)", *mounts]


@pytest.mark.parametrize(
    ("of_image", "of_service", "pauses_s", "limits"),
    [
        ({}, {"test": "x"}, [30, 30], (30, 3)),
        ({}, {"test": "x", "interval": "1s500ms", "timeout": "1m30s", "start_period": "9s"}, [5, 1.5], (90, 3)),
        ({"Test": ["CMD", "x"], "Interval": 2 * 10**9, "Retries": 7}, {"timeout": "2s"}, [2, 2], (2, 7)),
        ({}, {"test": "x", "interval": "1h", "start_period": "1s", "start_interval": "250ms"}, [0.25, 30], (30, 3)),
    ],
)
def test_a_health_check_has_the_times_of_docker(of_image, of_service, pauses_s, limits):
    """The service's keys replace the image's one by one. The pause changes when the start period ends."""
    check = health_check(of_image, of_service)
    assert ([check.pause_s(0), check.pause_s(10)], (check.timeout_s, check.retries)) == (pauses_s, limits)


@pytest.mark.parametrize(
    ("given", "read"),
    [
        ('"compose.yaml"', ["compose.yaml", "compose.override.yml"]),
        ('["compose.yaml"]', ["compose.yaml"]),
        ('["compose.yaml", "c.yaml"]', ["compose.yaml", "c.yaml"]),
        ('"c.yaml"', ["c.yaml"]),
    ],
)
def test_an_override_file_belongs_to_a_usual_name(given, read, launches, tmp_path):
    """A list names the files exactly."""
    for name in ("compose.yaml", "compose.override.yml"):
        (tmp_path / name).touch()
    launches(files=given, a={})
    assert [file.name for file in launches.system._compose._project.files] == read


def test_an_optional_dependency_may_lack_its_image(launches, caplog):
    """A warning names it."""
    needs = {"db": {"condition": "service_started", "required": False}}
    assert len(launches(a={"depends_on": needs, "scale": 2}, db={"image": "absent"})) == 2
    assert [gives(message, "db", "absent") for message in caplog.messages] == [True]


def test_a_one_shot_service_is_no_node(launches):
    """A one-shot service runs before the nodes. A service that is only awaited to be healthy is a node."""
    needs = {"init": {"condition": "service_completed_successfully"}, "b": {"condition": "service_healthy"}}
    found = launches(a={"depends_on": needs, "volumes": ["v:/v"]}, b={}, init={"volumes": ["v:/v"]})
    assert [each.root.hostname for each in found] == ["a", "b"]
    assert launches.system._compose.before == ["init"]


@pytest.mark.parametrize("twice", [{"scale": 2}, {"deploy": {"replicas": 2}}])
def test_replicas_are_the_nodes_and_their_needs_start_first(twice, launches):
    """Each replica has a host name of its own. What no node needs does not run."""
    one, two, db = launches(
        api=twice | {"depends_on": {"alter": {"condition": "service_completed_successfully"}}},
        alter={"depends_on": ["db"]},
        db={},
        proxy={"depends_on": ["api"], "network_mode": "host"},
    )
    assert [each.root.hostname for each in (one, two, db)] == ["shop-api-1", "shop-api-2", "db"]
    assert [two.root.hosts.get(name) for name in ("shop-api-2", "db", "proxy")] == ["127.0.0.2", "127.0.0.9", None]
    assert launches.system._compose.before == ["db", "alter"]


@pytest.mark.parametrize(
    ("lack", "fact"), [({"image": "absent"}, "absent"), ({"network_mode": "host"}, "network_mode")]
)
def test_listed_services_run_without_a_dependency_that_cannot(lack, fact, launches, caplog):
    """A warning names it, and what only it needs is left out, too."""
    found = launches(
        keys='services = ["a"]', a={"depends_on": ["db", "ui"]}, db={}, ui=lack | {"depends_on": ["cache"]}, cache={}
    )
    assert [each.root.hostname for each in found] == ["a", "db"]
    assert [gives(message, "ui", fact) for message in caplog.messages] == [True]


def test_a_volume_may_be_shared_if_nobody_writes(launches):
    """A reader would not see what another machine writes."""
    reader = {"volumes": ["certs:/certs:ro"]}
    assert len(launches(a=reader, b=reader)) == 2
    with pytest.raises(UsageError, match="a reads what b writes"):
        launches(a=reader, b={"volumes": ["certs:/certs"]})


def test_a_secret_is_a_mounted_file(launches, tmp_path):
    """A secret has Docker's usual path."""
    (a,) = launches(PROJECT | {"secrets": {"s": {"file": "c.yaml"}}}, a={"secrets": ["s"]})
    assert a.root.mounts == {"/run/secrets/s": str(tmp_path / "c.yaml")}


def test_an_inactive_profile_gives_no_node(launches, monkeypatch):
    """Compose 1, which prints no name of the project, does not leave such services out by itself."""
    monkeypatch.setenv("COMPOSE_PROFILES", "big")
    found = launches({}, a={}, b={"profiles": ["big", "all"]}, c={"profiles": ["debug"]})
    assert [each.root.hostname for each in found] == ["a", "b"]


def test_files_and_folders_are_mounted(launches, tmp_path):
    """Either spelling of volumes is mounted. Only a folder without :ro may hold data."""
    file = str(tmp_path / "c.yaml")
    short = [f"{file}:/file:rw", f"{tmp_path}:/conf:ro,z", f"{tmp_path}:/data:rw", "named:/more", "/anonymous"]
    a, b = launches(a={"volumes": short}, b={"volumes": [{"source": str(tmp_path), "target": "/c", "read_only": True}]})
    assert a.root.mounts == {"/file": file, "/conf": str(tmp_path), "/data": str(tmp_path)}
    assert (a.root.read_only, a.container.data_folders, b.root.read_only) == (["/conf"], ["/data"], ["/c"])


@pytest.mark.parametrize(
    ("service", "facts"),
    [
        ({"deploy": {"replicas": 3}, "volumes": ["v:/data"]}, ["replicas"]),
        ({"network_mode": "host"}, ["network_mode", "host"]),
        ({"secrets": ["s"]}, ["secrets"]),
        ({"volumes": ["shared:/data"]}, ["a", "b", "shared"]),
    ],
)
def test_what_a_node_cannot_be_is_refused(service, facts, launches, wording):
    """A service that would be another system as a node is not tested as if it were the same."""
    with wording.raises(UsageError, "kingslayer.toml", "c.yaml", *facts):
        launches(a=service, b=service)


@pytest.mark.parametrize(("text", "are_peers"), [('{"retry_join": ["two"]}', True), ('{"name": "two-phase"}', False)])
@pytest.mark.parametrize("place", ["file", "content"])
def test_a_configuration_file_may_name_the_peers(place, text, are_peers, launches, tmp_path):
    """Such nodes are a cluster, so the checkers judge them if they disagree."""
    (tmp_path / "server.json").write_text(text)
    configs = {"c": {"file": "server.json"} if place == "file" else {"content": text}}
    launches(PROJECT | {"configs": configs}, one={"configs": ["c"]}, two={})
    assert launches.system._are_peers() == are_peers


DONE = {"condition": "service_completed_successfully"}


@pytest.mark.parametrize(
    ("services", "fact"),
    [
        ({"a": {"volumes": [{"type": "image", "source": "tools", "target": "/t"}]}}, "image"),
        ({"a": {"volumes": ["named:/kept:ro"]}}, "/kept"),
        ({"a": {"depends_on": {"init": DONE}}, "init": {"image": "absent"}}, "init"),
    ],
)
def test_no_difference_from_docker_passes_in_silence(services, fact, launches, caplog):
    """A warning names an odd volume, and a one-shot service that cannot run."""
    launches(**services)
    assert fact in caplog.text


def test_the_output_of_compose_is_utf_8_in_every_locale(tmp_path):
    """A value keeps its accents."""
    script = f"from {compose_tool.__name__} import _run; print(ascii(_run(['cat', 'printed'], '.', '').stdout))"
    (tmp_path / "printed").write_text("größe", encoding="utf-8")
    ascii_only = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    printed = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, env=ascii_only, text=True)
    assert printed.strip() == ascii("größe")


@pytest.mark.parametrize(("keys", "count"), [("", 1), ('services = ["a"]', 1), ('ignore = ["reaper"]', 0)])
def test_a_service_that_does_not_run_is_open_until_the_description_decides(keys, count, launches):
    """The doubt has the line that starts it. A service of an inactive profile is no doubt."""
    launches({}, keys, a={"scale": 2}, reaper={"command": "reap"}, debug={"profiles": ["debug"]})
    assert ["[services.reaper]" in doubt.text for doubt in launches.system.doubts] == [True] * count


@pytest.mark.parametrize("keys", ['ignore = ["b"]', 'ignore = ["a"]\nservices = ["a"]'])
def test_only_another_service_can_be_ignored(keys, launches):
    """A misspelt name would settle nothing."""
    with pytest.raises(UsageError, match="ignore"):
        launches(keys=keys, a={})


@pytest.mark.parametrize(
    ("other", "is_doubtful"),
    [
        ({"image": "postgres"}, True),
        ({"command": "app work", "scale": 2}, True),
        ({"command": "app serve --id 2"}, False),
    ],
)
def test_a_doubtful_guess_of_the_nodes_is_shown(other, is_doubtful, launches, caplog):
    """A database or a replicated worker does not look like the service that has the clients' port."""
    launches(api={"command": "app serve --id 1", "expose": [1]}, other=other)
    assert ('services = ["api"]' in caplog.text) == is_doubtful


def test_the_migration_of_an_ignored_service_is_no_node(launches):
    """Only the ignored worker says that the migration is a one-shot service."""
    found = launches({}, 'ignore = ["worker"]', a={}, worker={"depends_on": {"migrate": DONE}}, migrate={})
    assert [launch.root.hostname for launch in found] == ["a"]


def test_the_line_that_ignores_a_service_keeps_the_ignored_ones(launches):
    """A second key `ignore` would be an error in TOML."""
    launches({}, 'services = ["a"]\nignore = ["worker"]', a={}, worker={}, dashboard={})
    (doubt,) = launches.system.doubts
    assert 'ignore = ["worker", "dashboard"]' in doubt.text


def test_a_service_with_commands_before_its_start_is_refused(launches):
    with pytest.raises(UsageError, match="pre_start"):
        launches(a={"pre_start": [{"command": "migrate"}]})
