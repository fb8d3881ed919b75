"""Whole runs on a user's own build: Valkey as a binary for Redis, and an image with nothing but a static server."""

from __future__ import annotations

import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.clusters.packages.fetch import Server, ensure
from kingslayer.clusters.packages.sources import Conda, conda_client
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.harness.run.store import RunFolder
from tests.support.real.judged import Judged, judged
from tests.support.real.web_containers import IMAGE, docker, ensure_image
from tests.wording import gives

pytestmark = pytest.mark.soak

SMALL = ("--nodes", "3", "--rate", "100", "--seed", "1")


@pytest.fixture(scope="module")
def static_etcd() -> Iterator[str]:
    """An image whose only file is /etcd, of version 3.5.1."""
    program = Path(Etcd("3.5.1").installed.command[0])
    name = f"kingslayer-test-etcd:{secrets.token_hex(4)}"
    files = subprocess.check_output(["tar", "-c", "-C", program.parent, "etcd"])
    subprocess.run(["docker", "import", "-", name], input=files, check=True, capture_output=True)
    yield name
    docker("image", "rm", name)


def versions(folder: Path, run: Judged) -> dict[str, str]:
    """Return the versions in the run's run.json."""
    record = RunFolder(folder / run.summary["store"]).record()
    assert record
    return record.versions


@pytest.mark.docker
@pytest.mark.netns
def test_an_image_is_tested_and_upgraded_to_a_binary(tmp_path: Path, static_etcd: str) -> None:
    """Both tell their version, and run.json has their hashes."""
    binary = Etcd("3.5.30").installed.command[0]
    builds = ("--image", static_etcd, "--upgrade-to", binary, "--nemesis", "none", "--backend", "netns")
    run = judged(tmp_path, "etcd", *builds, *SMALL, limit_s=5, interval_s=2)
    assert {"kind": "upgrade", "verified": True} in run.summary["faults"]
    image = docker("image", "inspect", "--format", "{{.Id}}", static_etcd)
    expected = {"etcd": "3.5.1", "image": image, "next binary": sha256(Path(binary))}
    assert expected.items() <= versions(tmp_path, run).items()


@pytest.mark.docker
def test_every_fault_works_on_an_image(tmp_path: Path, static_etcd: str) -> None:
    """The image has no shell and no tools: the agent outside of it does everything."""
    run = judged(tmp_path, "etcd", "--image", static_etcd, "--nemesis", "all", *SMALL, limit_s=70, interval_s=4)
    assert all(fault["verified"] for fault in run.summary["faults"])
    assert {"clock", "disk", "kill", "partition", "power"} <= {fault["kind"] for fault in run.summary["faults"]}


@pytest.mark.docker
def test_an_image_without_the_server_is_refused() -> None:
    """The message names the image and what it lacks."""
    ensure_image()
    with pytest.raises(UsageError) as caught:
        Etcd("", {"image": IMAGE})
    assert gives(caught.value, IMAGE, "etcd")


@pytest.mark.docker
@pytest.mark.skipif(conda_client() is None, reason="Valkey comes from conda-forge")
def test_valkey_is_tested_as_redis(tmp_path: Path) -> None:
    """Valkey runs although it needs libraries that the nodes' image does not have."""
    binary = ensure(Server("valkey", "9.1.0", [Conda("valkey-server", "9.1.0")])) / "bin/valkey-server"
    run = judged(tmp_path, "redis", "--binary", str(binary), "--nemesis", "none", *SMALL, limit_s=3, interval_s=2)
    assert {"redis": "9.1.0", "binary": sha256(binary)}.items() <= versions(tmp_path, run).items()
