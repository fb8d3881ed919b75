"""Installing from the makers' releases on a host without apt, dpkg, pip and Docker. A local server is their site."""

from __future__ import annotations

import hashlib
import io
import shutil
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.clusters.packages.sources import MIRROR, go_machine
from kingslayer.clusters.systems.consul import Consul
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.clusters.systems.kubernetes import Kubernetes
from kingslayer.clusters.systems.nats import Nats
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.clusters.systems.zookeeper import ZooKeeper, install

ETCD = "github.com/etcd-io/etcd/releases/download"
LINUX = f"linux-{go_machine()}"


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Do not log requests."""


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder that stands for the makers' sites. The cache is empty, and the host's only tool is chmod."""
    for name in ("site", "bin"):
        (tmp_path / name).mkdir()
    (tmp_path / "bin/chmod").symlink_to(str(shutil.which("chmod")))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=str(tmp_path / "site"))) as server:
        monkeypatch.setenv(MIRROR, f"http://127.0.0.1:{server.server_port}")
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield tmp_path / "site"
        server.shutdown()
        thread.join()


def publish(archive: Path, member: str, sums: str = "SHA256SUMS") -> None:
    """Write an archive with one program, and beside it a list of checksums that also names another file."""
    archive.parent.mkdir(parents=True)
    if archive.suffix == ".zip":
        with zipfile.ZipFile(archive, "w") as zipped:
            zipped.writestr(member, "program")
    else:
        with tarfile.open(archive, "w:gz") as tar:
            entry = tarfile.TarInfo(member)
            entry.size, entry.mode = len("program"), 0o755
            tar.addfile(entry, io.BytesIO(b"program"))
    digest = hashlib.new("sha512" if sums.endswith("512") else "sha256", archive.read_bytes()).hexdigest()
    archive.with_name(sums).write_text(f"{'0' * 64}  other.zip\n{digest}  {archive.name}\n")


@pytest.mark.parametrize(
    ("system", "version", "archive", "member", "sums"),
    [
        (Etcd, "3.6.5", f"{ETCD}/v3.6.5/etcd-v3.6.5-{LINUX}.tar.gz", f"etcd-v3.6.5-{LINUX}/etcd", "SHA256SUMS"),
        (
            Nats,
            "",
            f"github.com/nats-io/nats-server/releases/download/v2.15.1/nats-server-v2.15.1-{LINUX}.tar.gz",
            f"nats-server-v2.15.1-{LINUX}/nats-server",
            "SHA256SUMS",
        ),
        (
            Consul,
            "",
            f"releases.hashicorp.com/consul/1.8.7/consul_1.8.7_linux_{go_machine()}.zip",
            "consul",
            "consul_1.8.7_SHA256SUMS",
        ),
    ],
)
def test_a_release_is_installed(
    site: Path, system: type[ServerSystem], version: str, archive: str, member: str, sums: str
) -> None:
    """The makers come first, for the default version and for any other."""
    publish(site / archive, member, sums)
    (program,) = map(Path, system(version).installed.command)
    assert program.read_text() == "program"
    assert program.stat().st_mode & 0o555 == 0o555


def test_a_release_may_be_a_bare_program(site: Path) -> None:
    """Kubernetes publishes its API server without an archive, and its checksum without a name."""
    folder = site / f"dl.k8s.io/release/v1.35.0/bin/linux/{go_machine()}"
    folder.mkdir(parents=True)
    (folder / "kube-apiserver").write_text("program")
    (folder / "kube-apiserver.sha256").write_text(hashlib.sha256(b"program").hexdigest())
    (program,) = map(Path, Kubernetes("1.35.0").installed.command)
    assert program.read_text() == "program"
    assert program.stat().st_mode & 0o555 == 0o555


def test_zookeeper_comes_from_the_archive_when_it_is_no_longer_current(
    site: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its checksum is a SHA-512, and its class path is the folder lib."""
    name = "apache-zookeeper-3.9.6-bin"
    folder = site / "archive.apache.org/dist/zookeeper/zookeeper-3.9.6"
    publish(folder / f"{name}.tar.gz", f"{name}/lib/zookeeper-3.9.6.jar", f"{name}.tar.gz.sha512")
    monkeypatch.setattr(install, "_with_java", lambda files, class_path: [path.name for path in class_path])
    assert ZooKeeper("3.9.6")._install() == ["zookeeper-3.9.6.jar"]  # type: ignore[comparison-overlap]


def test_an_archive_that_differs_from_the_published_checksum_is_refused(site: Path) -> None:
    """The checksum of another file in the list does not count."""
    archive = site / f"{ETCD}/v3.6.5/etcd-v3.6.5-{LINUX}.tar.gz"
    publish(archive, "etcd-v3.6.5/etcd")
    sums = archive.with_name("SHA256SUMS")
    sums.write_text(sums.read_text().replace(archive.name, "etcd-windows.zip"))
    with pytest.raises(ClusterError, match="SHA-256"):
        Etcd("3.6.5")._install()


def test_a_pinned_hash_counts_more_than_the_published_one(site: Path) -> None:
    """Whoever replaces an archive on the site can also replace the list beside it."""
    publish(site / f"{ETCD}/v3.5.30/etcd-v3.5.30-{LINUX}.tar.gz", "etcd-v3.5.30/etcd")
    with pytest.raises(ClusterError, match="SHA-256"):
        Etcd("3.5.30")._install()


def test_a_version_that_the_makers_lack_is_the_users_mistake(site: Path) -> None:
    """The hint names the way to test a build of one's own."""
    with pytest.raises(UsageError, match=r"etcd 9\.9\.9 .*404") as caught:
        Etcd("9.9.9")._install()
    assert "--binary" in caught.value.hint
