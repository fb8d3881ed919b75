"""Fetching servers: known and unknown archives, the cache, crashes, two processes at once, sources that are away."""

from __future__ import annotations

import io
import os
import subprocess
import sys
import tarfile
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.packages.fetch import Server, ensure, find, libraries, require_version
from kingslayer.clusters.packages.sources import SUMS, ArchiveSource, SourceError, Wheel
from kingslayer.clusters.systems.consul import install as consul
from kingslayer.clusters.systems.etcd import install as etcd
from kingslayer.clusters.systems.nats import install as nats
from kingslayer.clusters.systems.redis import install as redis
from kingslayer.clusters.systems.zookeeper import install as zookeeper
from tests.wording import gives


def archive(program: str) -> bytes:
    """Return an archive with one program, which is the same each time."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        member = tarfile.TarInfo("bin/tool")
        member.size, member.mode = len(program), 0o755
        tar.addfile(member, io.BytesIO(program.encode()))
    return data.getvalue()


GOOD = archive('#!/bin/sh\ntouch "$0.ran"\necho good\n')


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache" / "kingslayer"


@dataclass
class Site:
    """A source that has one archive."""

    data: bytes
    calls: list[Path] = field(default_factory=list)

    def __str__(self) -> str:
        return "the site"

    def fetch(self, folder: Path) -> Sequence[Path]:
        self.calls.append(folder)
        (folder / "tool.tar").write_bytes(self.data)
        return [folder / "tool.tar"]


class Away:
    """A source that does not answer."""

    def fetch(self, folder: Path) -> Sequence[Path]:
        raise SourceError("the far mirror: connection refused")


def tool(*sources: ArchiveSource, version: str = "1.2") -> Server:
    return Server("tool", version, sources)


def test_the_second_time_it_comes_from_the_cache() -> None:
    """What is in the cache is not fetched again."""
    site = Site(GOOD)
    files = ensure(tool(site))
    assert ensure(tool(site, Away())) == files
    assert len(site.calls) == 1


def test_the_first_source_that_has_it_is_taken() -> None:
    """A source that is away, and one that serves a damaged file, are passed over."""
    changed, good, spare = Site(b"half"), Site(GOOD), Site(GOOD)
    files = ensure(tool(Away(), changed, good, spare))
    assert [path.name for path in (files / "bin").iterdir()] == ["tool"], "it was not run"
    assert subprocess.run([files / "bin/tool"], capture_output=True, text=True, check=True).stdout == "good\n"
    assert (len(changed.calls), len(good.calls), len(spare.calls)) == (1, 1, 0)


def test_when_all_fail_the_error_says_what_was_tried_and_what_to_do(cache: Path) -> None:
    """The message lists every source with its reason, the hint names the folder for files of one's own."""
    with pytest.raises(ClusterError) as caught:
        ensure(tool(Away(), Site(b"half")))
    assert "connection refused" in caught.value.message
    assert gives(caught.value.message, "tool.tar", "unpacked")
    assert "--binary" in caught.value.hint
    assert str(cache) in caught.value.hint
    assert [path.name for path in cache.glob("*/*")] == ["lock"]


def test_other_users_can_read_it() -> None:
    """On the nodes, servers run as a user of their own, whatever the umask was."""
    before = os.umask(0o077)
    try:
        files = ensure(tool(Site(GOOD)))
    finally:
        os.umask(before)
    assert [path.stat().st_mode & 0o055 for path in (files, files / "bin", files / "bin/tool")] == [0o055] * 3


def test_what_a_crash_left_is_replaced() -> None:
    """A folder that is half-made is no obstacle."""
    files = ensure(tool(Site(GOOD)))
    partial = files.rename(files.with_name("partial"))
    (partial / "bin/tool").write_text("half a program")
    assert ensure(tool(Site(GOOD))) == files
    assert sorted(left.name for left in files.parent.iterdir()) == ["files", "lock"]


def test_a_cache_that_cannot_be_written_is_the_environments_fault(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error names the folder and the variable that moves it."""
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "file"))
    with pytest.raises(ClusterError) as caught:
        ensure(tool(Site(GOOD)))
    assert str(tmp_path / "file") in caught.value.message
    assert "XDG_CACHE_HOME" in caught.value.hint


PROCESS = """
import sys
from pathlib import Path
from kingslayer.clusters.packages import fetch
from kingslayer.clusters.packages.debian import Packages
class Counting:
    def fetch(self, folder):
        with open(sys.argv[1], "a") as count:
            count.write("fetched\\n")
        return [Path(sys.argv[2])]
print(fetch.ensure(fetch.Server("tool", "1.2", [Counting()])))
"""


def test_processes_at_once_fetch_once_and_agree(tmp_path: Path) -> None:
    """Of several processes that want the same server one fetches it, and all get the whole of it."""
    (tmp_path / "tool.tar").write_bytes(GOOD)
    argv = [sys.executable, "-c", PROCESS, *(str(tmp_path / name) for name in ("count", "tool.tar"))]
    running = [subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) for _ in range(4)]
    paths = {process.communicate(timeout=60)[0].strip() for process in running}
    assert [process.returncode for process in running] == [0] * 4
    assert len(paths) == 1
    assert (tmp_path / "count").read_text() == "fetched\n"


def test_a_missing_file_is_named_with_the_way_out(tmp_path: Path, wording) -> None:
    """The first pattern that matches wins. Without a match, the hint says what to remove."""
    (tmp_path / "usr/lib/x-linux-gnu").mkdir(parents=True)
    assert find(tmp_path, "bin/*", "usr/lib/*") == tmp_path / "usr/lib/x-linux-gnu"
    assert libraries(tmp_path) == str(tmp_path / "usr/lib/x-linux-gnu")
    with wording.raises(ClusterError, "bin/tool") as caught:
        find(tmp_path, "bin/tool")
    assert f"remove {tmp_path}" in caught.value.hint


def test_a_wheel_comes_last_and_has_a_known_hash() -> None:
    """Others than the makers build wheels. Without a line in SHA256SUMS, one could not be installed."""
    for system in (consul, etcd, nats, redis, zookeeper):
        for version in (*system.VERSIONS, *getattr(system, "WITH_PUBLISHED_BUGS", ())):
            *others, last = system.sources(version)
            assert others
            assert not any(isinstance(source, Wheel) for source in others)
            if isinstance(last, Wheel):
                assert f"/{last.project.replace('-', '_')}-{last.release}-" in SUMS.read_text()


@pytest.mark.parametrize(
    ("package", "version", "accepted"),
    [
        ("redis-server_5%3a7.0.15-1~deb12u7_amd64.deb", "7.0.15", True),
        ("redis-server_5%3a7.0.15-1~deb12u8_amd64.deb", "7.0.15", True),
        ("openjdk-17-jre-headless_17.0.20+1-1_arm64.deb", "17", True),
        ("redis-server_5%3a7.0.16-1_amd64.deb", "7.0.15", False),
        ("etcd-server_3.5.30-2_amd64.deb", "3.5.3", False),
    ],
)
def test_a_package_has_the_version_of_its_server(package: str, version: str, accepted: bool, wording) -> None:
    """Debian may build a package anew, and has signed it. It may also replace it by a later version."""
    server = Server("tool", version, ())
    with nullcontext() if accepted else wording.raises(SourceError, package, version):
        require_version(server, Path(package))
