"""How the image of a Docker node is made, on a real engine."""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.packages import debian, images
from kingslayer.clusters.packages.debian import KEYRING, Packages, find_mirror
from kingslayer.clusters.packages.sources import SourceError
from kingslayer.clusters.packages.unpack import unpack

pytestmark = [pytest.mark.real, pytest.mark.docker]


@pytest.fixture
def recipe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A Dockerfile that nobody has built yet; its image is removed afterwards."""
    (tmp_path / "Dockerfile").write_text(f"FROM scratch\nLABEL made={os.getpid()}-{time.time_ns()}\n")
    yield tmp_path
    monkeypatch.setattr(images, "FOLDER", tmp_path)
    subprocess.run(["docker", "image", "rm", "--force", images.node_tag()], check=True, capture_output=True)


def identity(name: str) -> str:
    """Return the engine's id of an image; empty where there is none."""
    argv = ["docker", "image", "inspect", "--format", "{{.Id}}", name]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout.strip()


def ensure(folder: Path) -> str:
    """In a process of its own: make sure of the image, and return its id."""
    images.FOLDER = folder
    vars(images)["base_image"] = lambda: "scratch"
    images.ensure()
    return identity(images.node_tag())


def test_two_processes_that_need_the_image_build_it_once(recipe: Path) -> None:
    """Both get the same image, which one of them has built while the other waited. Later ones find it."""
    with ProcessPoolExecutor(2, mp_context=multiprocessing.get_context("spawn")) as pool:
        first, second = pool.map(ensure, [recipe, recipe])
        assert first == second != ""
        assert pool.submit(ensure, recipe).result() == first


def test_a_build_gets_the_proxies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The commands of a Dockerfile see them."""
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:9")
    recipe = f"FROM {images.node_tag()}\nRUN exit ${{https_proxy##*:}}\n"
    with pytest.raises(SourceError, match=r"code: 9\b"):
        images.docker_build("kingslayer-test-proxy", recipe, tmp_path)


def test_a_mirror_that_does_not_answer_is_an_error_and_no_image(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error names the failed pull and the mirror, and says what to do. No image and no file is left."""
    (tmp_path / "sources.list").write_text("deb http://127.0.0.1:9/debian bookworm main\n")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(images, "base_image", Mock(side_effect=SourceError("toomanyrequests")))
    monkeypatch.setattr(images, "PACKAGES", Packages("bookworm", ["bash"], tmp_path))
    with pytest.raises(ClusterError, match=r"toomanyrequests.*127\.0\.0\.1:9") as raised:
        images.ensure()
    assert "mirror" in raised.value.hint
    assert identity(images.node_tag()) == ""
    assert [path.name for path in (tmp_path / "cache/kingslayer/node-image").iterdir()] == ["lock"]


@pytest.mark.soak
@pytest.mark.skipif(find_mirror() is None, reason="the stand-in for Debian's image is made from this host's mirror")
def test_a_host_without_debians_sources_uses_debians_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The apt in the image downloads the package and checks its signature. The host unpacks it without dpkg."""
    mirror, name = find_mirror(), f"kingslayer-test-debian:{os.getpid()}"
    assert mirror
    sources = tmp_path / "image/files/etc/apt/sources.list.d/debian.sources"
    sources.parent.mkdir(parents=True)
    sources.write_text(f"Types: deb\nURIs: {mirror.uri}\nSuites: bookworm\nComponents: main\nSigned-By: {KEYRING}\n")
    for folder in ("parts", "download"):
        (tmp_path / folder).mkdir()
    base = Packages("bookworm", ["apt", "coreutils", "dash", "dpkg", "grep", "mawk", "sed", "diffutils", "findutils"])
    for package in base.fetch_all(tmp_path / "parts"):
        unpack(package, tmp_path / "image/files")
    (tmp_path / "image/files/usr/bin/awk").symlink_to("mawk")
    (tmp_path / "image/files/tmp").mkdir(exist_ok=True)
    files = subprocess.check_output(["tar", "-c", "-C", tmp_path / "image/files", "."])
    subprocess.run(["docker", "import", "-", name], input=files, check=True, capture_output=True)
    monkeypatch.setattr(debian, "base_image", lambda: name)
    try:
        (package,) = Packages("trixie", ["nats-server"], tmp_path / "no apt").fetch(tmp_path / "download")
    finally:
        subprocess.run(["docker", "image", "rm", name], check=True, capture_output=True)
    unpack(package, tmp_path / "files")
    assert "2.10.27" in subprocess.check_output([tmp_path / "files/usr/sbin/nats-server", "--version"], text=True)
