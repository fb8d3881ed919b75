"""What happens before a server starts: the client library is looked for, and a version that can be had is chosen."""

import sys
from pathlib import Path

import pytest

from kingslayer import ClusterError, RunConfig, UsageError
from kingslayer.clusters.backends.netns import NetnsBackend
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.clusters.systems.shared.server import DEFAULT_VERSIONS, ServerSystem
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.registry import find_system, version_for_batch
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.session.sources.combinations import combinations, with_obtainable_versions
from kingslayer.text.extras import CLIENTS, install_extra
from tests.versions import KEPT
from tests.wording import gives

NEWEST = Etcd.versions[-1]


@pytest.fixture(autouse=True)
def available(monkeypatch):
    """The versions of etcd that can be downloaded, on a machine with a backend."""
    versions = {"3.4.23", "3.5.16"}

    def install(system):
        if system.version not in versions:
            raise ClusterError(f"no source has {system.version}")
        return Installed((Path(system.version),), ("etcd",))

    monkeypatch.delenv(DEFAULT_VERSIONS, raising=False)
    monkeypatch.setattr(Etcd, "_install", install)
    monkeypatch.setattr(testbeds, "sandbox_of", lambda *_: None)
    monkeypatch.setattr(testbeds, "choose_backend", lambda *_: NetnsBackend("0"))
    monkeypatch.setattr(NetnsBackend, "enter", lambda _: None)
    return versions


def test_a_missing_default_is_replaced(caplog):
    """Runs and batches take the newest version that can be had, record it, and tell the user."""
    opened = testbeds.Testbed.open(config := RunConfig(system="etcd"), Quiet())
    assert opened.fill(config).version == str(*opened.paths) == version_for_batch(config) == "3.5.16"
    assert gives(caplog.messages[0], "3.5.16", NEWEST)


def test_a_campaign_names_the_replacement(caplog):
    """A campaign names a replaced version once, and keeps the versions that the user gave."""
    rows = combinations(["etcd", "etcd:3.4.23"], ["register", "lock"], [()], {})
    assert [row.version for row in with_obtainable_versions(rows)] == ["3.5.16"] * 2 + ["3.4.23"] * 2
    (message,) = caplog.messages
    assert gives(message, "3.5.16", NEWEST)


def test_an_available_default_is_kept(available, caplog):
    """Nothing is said then."""
    available.add(NEWEST)
    assert (Etcd().obtainable().version, caplog.messages) == (NEWEST, [])


@pytest.mark.parametrize(("named", "variable"), [("3.5.1", "etcd:3.5.16"), ("", "nats:2.9.10, etcd:3.5.1")])
def test_a_chosen_version_is_never_replaced(named, variable, monkeypatch):
    """The user may choose it for the run, or in the environment."""
    monkeypatch.setenv(DEFAULT_VERSIONS, variable)
    with pytest.raises(ClusterError, match=r"3\.5\.1$"):
        testbeds.Testbed.open(RunConfig(system="etcd", version=named), Quiet())


def test_a_replacement_has_the_options_of_the_run(available):
    """If no version with these options is left, the error is that of the default."""
    assert Etcd("", {"fsync": "off"}).obtainable().chosen["fsync"] == "off"
    available.remove("3.5.16")
    with pytest.raises(ClusterError, match=NEWEST):
        Etcd("", {"fsync": "off"}).obtainable()


@pytest.mark.parametrize("name", ["etcd", "zookeeper", "nats"])
def test_the_gate_does_not_need_debian_unstable(name, monkeypatch):
    """Each of its servers has another source among the package mirrors."""
    monkeypatch.setenv(DEFAULT_VERSIONS, KEPT)
    version = find_system(name)().version
    sources = sys.modules[f"kingslayer.clusters.systems.{name}.install"].SOURCES[version]
    assert any(getattr(source, "suite", "") != "sid" for source in sources)


@pytest.mark.parametrize("name", [*CLIENTS, "redlock"])
@pytest.mark.parametrize("start", [testbeds.run, testbeds.check_run])
def test_a_missing_client_is_reported_before_a_download(name, start, monkeypatch):
    """Both a single run and the check of a batch report a missing client first."""
    module, _ = CLIENTS[find_system(name).extra]
    monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.setattr(ServerSystem, "installed", property(lambda _: pytest.fail("downloaded")))
    version_for_batch(config := RunConfig(system=name, workload="lock"))
    with pytest.raises(UsageError, match=module):
        start(config)


@pytest.mark.parametrize(
    ("files", "words"),
    [
        (["venvs/kingslayer/pipx_metadata.json"], ["pipx", "inject", "kazoo"]),
        (["pipx/0a1b/pipx_metadata.json", "pipx/CACHEDIR.TAG"], ["pipx", "kingslayer[zookeeper]"]),
        (["tools/kingslayer/uv-receipt.toml"], ["tool", "--with", "kazoo"]),
        (["uv/archive-v0/0a1b/pyvenv.cfg"], ["uvx", "--with", "kazoo"]),
    ],
)
def test_the_hint_reaches_the_environment_of_a_tool(files, words, tmp_path, monkeypatch):
    """`pip install` would put the library elsewhere."""
    (home := (tmp_path / files[0]).parent).mkdir(parents=True)
    for name in files:
        (tmp_path / name).touch()
    monkeypatch.setattr(sys, "prefix", str(home))
    assert gives(install_extra("zookeeper"), *words)
