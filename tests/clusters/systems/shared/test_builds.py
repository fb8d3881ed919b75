"""A binary of the user's in place of a release: its version, its hash, its libraries, and what is refused."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages import copies
from kingslayer.clusters.packages.binaries import copy_binary
from kingslayer.clusters.systems.described.description import read_description
from kingslayer.clusters.systems.described.servers import ProgramServers
from kingslayer.clusters.systems.shared import builds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.registry import system_of
from tests.wording import gives

needs_compiler = pytest.mark.skipif(shutil.which("cc") is None, reason="there is no C compiler")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty cache, and an empty current folder."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)


def script(line: str, name: str = "my server") -> str:
    """Write a program of one line, and return its path."""
    Path(name).write_text(f"#!/bin/sh\n{line}\n")
    Path(name).chmod(0o755)
    return f"./{name}"


def system(name: str, **values: str) -> Any:
    """Return the system of a run with these options."""
    return system_of(configure(name, values))


@pytest.mark.parametrize(
    ("name", "said", "version"),
    [
        ("etcd", "etcd Version: 3.7.0-alpha.0", "3.7.0-alpha.0"),
        ("nats", "nats-server: v2.11.0-dev", "2.11.0-dev"),
        ("consul", "Consul v1.21.4+ent", "1.21.4"),
        ("kubernetes", "Kubernetes v1.36.0-alpha.1.7+5c2f1d0-dirty", "1.36.0-alpha.1.7+5c2f1d0-dirty"),
        ("redis", "Valkey server v=9.1.0 sha=00000000:0", "9.1.0"),
        ("redlock", "Redis server v=255.255.255 sha=00000000:0", "255.255.255"),
        ("coordinator", "coordinator 1", "1"),
    ],
)
def test_the_version_is_asked_from_the_program(name: str, said: str, version: str) -> None:
    """The hash is that of the file. A build never runs in the simulator, which would ignore it."""
    path = script(f"echo '{said}'")
    made = system(name, binary=path)
    assert made.version == version
    assert made.builds == {"binary": f"sha256:{hashlib.sha256(Path(path).read_bytes()).hexdigest()}"}
    assert "simulated" not in made.backends


@pytest.mark.parametrize(
    ("name", "line", "facts"),
    [
        ("etcd", "echo nats-server: v2.11.0", ["etcd", "nats-server: v2.11.0"]),
        ("etcd", "exit 3", []),
        ("etcd", "kill -SEGV $$", ["Segmentation fault"]),
        ("etcd:3.5.30", "echo etcd Version: 3.6.5", ["etcd", "3.6.5", "3.5.30"]),
        ("zookeeper", "true", ["ZooKeeper"]),
    ],
)
def test_another_program_is_refused(name: str, line: str, facts, wording) -> None:
    """One line names the file and the cause."""
    with wording.raises(UsageError, "my server", *facts, varies="'.*Segmentation fault.*'") as caught:
        system(name, binary=script(line))
    assert "\n" not in caught.value.message


@pytest.mark.parametrize("line", ["sleep 600", "yes"])
def test_a_program_that_does_not_end_is_refused(line: str, monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """A program that does not end is killed, however much it prints."""
    monkeypatch.setattr(builds, "ASK_LIMIT_S", 0.1)
    with wording.raises(UsageError, "my server"):
        system("etcd", binary=script(line))


@pytest.mark.parametrize(
    ("content", "facts"),
    [
        (None, ["No such file"]),
        (b"", []),
        (b"\x1f\x8b archive", []),
        (b"#!/bin/sh\n", []),
        (b"\x7fELF cut off", ["Exec format error"]),
    ],
)
def test_a_file_that_is_no_program_is_refused(content: bytes | None, facts, wording) -> None:
    """The message names it."""
    if content is not None:
        Path("built").write_bytes(content)
    with wording.raises(UsageError, "built", *facts):
        system("etcd", binary="built")


@pytest.mark.parametrize(
    ("name", "values", "facts"),
    [
        ("memory", {"binary": "a"}, ["memory", "--binary"]),
        ("noop", {"image": "a"}, ["noop", "--image"]),
        ("coordinator", {"upgrade_to": "2"}, ["coordinator", "--upgrade-to"]),
        ("etcd", {"binary": "a", "image": "b"}, ["--binary", "--image"]),
        ("etcd", {"binary": "."}, []),
        ("etcd:3.3.27", {}, ["3.3.27"]),
        ("etcd:3.4.23", {"upgrade_to": "3.6.5"}, ["3.4.23", "3.6.5"]),
        ("nats:2.10.27", {"upgrade_to": "2.9.10"}, ["2.10.27", "2.9.10"]),
    ],
)
def test_what_would_not_be_tested_is_refused(name: str, values: dict[str, str], facts, wording) -> None:
    """A run that ignored the build would pass without evidence, and an unsupported upgrade would accuse the server."""
    with wording.raises(UsageError, *facts):
        system(name, **values)


def test_a_build_can_be_the_next_version() -> None:
    """The option adds the fault, and run.json gets the build's hash."""
    config = configure("etcd:3.5.30", {"upgrade_to": script("echo etcd Version: 3.6.0-rc.1"), "nemesis": ("kill",)})
    made = system_of(config)
    assert config.nemesis == ("kill", "upgrade")
    assert (made.version, made.next_version, made.may_go_back) == ("3.5.30", "3.6.0-rc.1", False)
    assert list(made.builds) == ["next binary"]


@needs_compiler
def test_a_binary_is_copied_with_its_libraries() -> None:
    """The copy runs when the program and its library are gone. Without the library, the original is refused."""
    Path("library.c").write_text("int answer(void) { return 42; }")
    Path("main.c").write_text("int answer(void); int main(void) { return answer(); }")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", "libanswer.so", "library.c"], check=True)
    subprocess.run(["cc", "-o", "server", "main.c", "-L.", "-lanswer", "-Wl,-rpath,$ORIGIN"], check=True)
    copy = copy_binary(Path("server"))
    os.remove("libanswer.so")
    with pytest.raises(UsageError) as caught:
        copy_binary(Path("server"))
    assert gives(caught.value, "server", "libanswer.so")
    os.remove("server")
    assert subprocess.run(copy.command, check=False).returncode == 42
    assert all(word.startswith((str(copy.paths[0]), "--")) for word in copy.command)


def test_copies_that_nobody_uses_are_removed() -> None:
    """Otherwise each build would stay in the cache for ever."""
    old, used = (copies.copy_once(name, name, lambda folder: None) for name in ("old", "used"))
    for copy in (old, used):
        os.utime(copy.parent, (0, time.time() - copies.KEEP_S - 1))
    for name in ("used", "new"):
        copies.copy_once(name, name, lambda folder: None)
    assert (old.exists(), used.exists()) == (False, True)


@needs_compiler
def test_a_description_says_where_its_libraries_are() -> None:
    """LD_LIBRARY_PATH in `[server] env` counts when the program is copied."""
    Path("lib").mkdir()
    Path("library.c").write_text("int answer(void) { return 42; }")
    Path("main.c").write_text("int answer(void); int main(void) { return answer(); }")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", "lib/libanswer.so", "library.c"], check=True)
    subprocess.run(["cc", "-o", "server", "main.c", "-Llib", "-lanswer"], check=True)
    Path("my.toml").write_text('[server]\nstart = "./server"\nready = 1\nenv.LD_LIBRARY_PATH = "{folder}:{here}/lib"')

    (copy,) = ProgramServers(read_description("my.toml"), {}).paths
    assert (copy / "lib/libanswer.so").exists()
