"""Sources of archives that lie, hang or are away, and how their archives are unpacked."""

from __future__ import annotations

import hashlib
import shutil
import socket
import subprocess
import zipfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from kingslayer.clusters.packages import sources
from kingslayer.clusters.packages.debian import ENDED_SUITES, Packages
from kingslayer.clusters.packages.sources import Release, SourceError
from kingslayer.clusters.packages.unpack import unpack

needs_apt = pytest.mark.skipif(shutil.which("apt-get") is None, reason="apt-get is not installed")


@pytest.fixture
def silent_server() -> Iterator[int]:
    """A port that accepts connections and never answers."""
    with socket.create_server(("127.0.0.1", 0), backlog=50) as server:
        yield server.getsockname()[1]


def test_a_release_that_does_not_answer_ends_in_bounded_time(
    silent_server: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The time-out of the connection ends it."""
    monkeypatch.setattr(sources, "CONNECT_TIMEOUT_S", 0.1)
    monkeypatch.delenv(sources.MIRROR)
    with pytest.raises(SourceError, match="timed out"):
        Release(f"http://127.0.0.1:{silent_server}/tool.tar.gz", "").fetch(tmp_path)


def from_mirror(tmp_path: Path, uri: str) -> Packages:
    """Return a package of a mirror."""
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/sources.list").write_text(f"deb {uri} stable main\n")
    return Packages("stable", ["tool"], tmp_path / "etc")


@needs_apt
def test_a_mirror_that_refuses_is_named(tmp_path: Path) -> None:
    """The reason that apt gives reaches the user."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    with pytest.raises(SourceError, match=f"127.0.0.1:{port}"):
        from_mirror(tmp_path, f"http://127.0.0.1:{port}/debian").fetch(tmp_path)


@needs_apt
def test_a_mirror_that_does_not_answer_ends_in_bounded_time(
    tmp_path: Path, silent_server: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever apt does, the fetch ends."""
    monkeypatch.setattr(sources, "FETCH_TIMEOUT_S", 2)
    with pytest.raises(SourceError, match=r"apt-get .* 2 s"):
        from_mirror(tmp_path, f"http://127.0.0.1:{silent_server}/debian").fetch(tmp_path)


def test_a_host_without_a_mirror_and_without_docker_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wording
) -> None:
    """The source is passed over, with the reason."""
    monkeypatch.setenv("PATH", str(tmp_path))
    with wording.raises(SourceError, "tool", "Debian", "Docker"):
        Packages("stable", ["tool"], tmp_path).fetch(tmp_path)


def test_wheels_need_no_pip_in_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """An environment of uv has none."""
    monkeypatch.setattr(sources, "PathFinder", SimpleNamespace(find_spec=lambda name: None))
    assert subprocess.check_output([*sources._pip(), "--version"], text=True).startswith("pip ")


def package(folder: Path, name: str) -> tuple[Path, str]:
    """Build a real package with a file, and a link to /etc. Return it with its description."""
    root = folder / f"{name}.root"
    (root / "DEBIAN").mkdir(parents=True)
    control = f"Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: us <us@example.invalid>\nDescription: x\n"
    (root / "DEBIAN/control").write_text(control)
    (root / "etc" / name).mkdir(parents=True)
    (root / "etc" / name / "conf").write_text(name)
    (root / "usr/lib").mkdir(parents=True)
    (root / "usr/lib" / name).symlink_to(f"/etc/{name}/conf")
    built = folder / f"{name}.deb"
    subprocess.run(["dpkg-deb", "--build", "-Znone", root, built], check=True, capture_output=True)
    return built, control


@needs_apt
@pytest.mark.parametrize("has_ended", [False, True])
def test_a_mirror_without_debians_signature_is_refused(
    has_ended: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A signature is required even if the host waives it, and of Debian's archive, which has the dropped suites."""
    monkeypatch.setenv(sources.MIRROR, f"file://{tmp_path}")
    machine = subprocess.run(
        ["dpkg", "--print-architecture"], capture_output=True, text=True, check=True
    ).stdout.strip()
    built, control = package(tmp_path, "tool")
    data = built.read_bytes()
    listed = f"{control}Filename: tool.deb\nSize: {len(data)}\nSHA256: {hashlib.sha256(data).hexdigest()}\n"
    root = tmp_path / ENDED_SUITES.partition("://")[2] if has_ended else tmp_path
    suite, place = root / "dists/stable", f"main/binary-{machine}/Packages"
    (suite / place).parent.mkdir(parents=True)
    (suite / place).write_text(listed)
    digest = hashlib.sha256(listed.encode()).hexdigest()
    (suite / "Release").write_text(f"Suite: stable\nComponents: main\nSHA256:\n {digest} {len(listed)} {place}\n")
    (tmp_path / "apt.conf").write_text('Acquire::AllowInsecureRepositories "true";\n')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    (tmp_path / "archives").mkdir()
    with pytest.raises(SourceError, match="is not signed"):
        from_mirror(tmp_path, f"file:{tmp_path}").fetch(tmp_path / "archives")


def test_packages_are_unpacked_together(tmp_path: Path) -> None:
    """Their links stay in the folder: a link to /etc/x must not lead to the host's /etc/x."""
    (tmp_path / "files").mkdir()
    for name in ("tool", "library"):
        unpack(package(tmp_path, name)[0], tmp_path / "files")
    assert (tmp_path / "files/usr/lib/tool").read_text() == "tool"
    assert (tmp_path / "files/usr/lib/library").read_text() == "library"
    assert (tmp_path / "files/usr/lib/tool").readlink() == Path("../../etc/tool/conf")


def test_programs_in_wheels_can_be_run(tmp_path: Path) -> None:
    """A wheel does not say which of its files are programs."""
    with zipfile.ZipFile(tmp_path / "tool.whl", "w") as wheel:
        wheel.writestr("bin/tool", "#!/bin/sh\necho 1\n")
    unpack(tmp_path / "tool.whl", tmp_path / "files")
    assert subprocess.run([tmp_path / "files/bin/tool"], capture_output=True, text=True, check=True).stdout == "1\n"


def test_a_damaged_archive_is_no_crash(tmp_path: Path) -> None:
    """The error names it."""
    for name in ("tool.deb", "tool.whl", "tool.tar.gz"):
        (tmp_path / name).write_text("half")
        with pytest.raises(SourceError, match=name):
            unpack(tmp_path / name, tmp_path)
