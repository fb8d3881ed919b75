"""Servers from Debian 12's packages start on a machine with an older C library."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from kingslayer.clusters.packages import c_library
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.unpack import unpack
from kingslayer.clusters.systems.redis import install as redis
from kingslayer.clusters.systems.zookeeper import install as zookeeper
from tests.support.real.web_containers import docker

pytestmark = [pytest.mark.soak, pytest.mark.docker]


@pytest.fixture(scope="module")
def old_machine() -> Iterator[str]:
    """An image with nothing but glibc 2.31."""
    with tempfile.TemporaryDirectory() as folder:
        (package,) = Packages("bullseye", ["libc6"]).fetch(Path(folder))
        unpack(package, Path(folder, "files"))
        files = subprocess.check_output(["tar", "-c", "-C", f"{folder}/files", "."])
    image = subprocess.check_output(["docker", "import", "-"], input=files).decode().strip()
    yield image
    docker("image", "rm", image)


@pytest.mark.parametrize(("system", "version"), [(redis, "7.0.15"), (zookeeper, "3.9.6")], ids=["redis", "zookeeper"])
@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_server_starts_with_debians_c_library(old_machine, system, version, is_noticed, monkeypatch) -> None:
    """A server that cannot start with the machine's C library starts with Debian's."""
    monkeypatch.setattr(c_library, "_is_older_here", lambda: is_noticed)
    paths, command, environment, _ = system.install(version)
    options = [*(f"--volume={path}:{path}:ro" for path in paths), *(f"--env={k}={v}" for k, v in environment.items())]
    argv = ["docker", "run", "--rm", "--network=none", *options, old_machine, *command, *system.PROGRAM.question]
    done = subprocess.run(argv, capture_output=True, text=True)
    assert version in done.stdout if is_noticed else "GLIBC_2.3" in done.stderr, done
