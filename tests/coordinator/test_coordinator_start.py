"""The command that starts a node: whatever is wrong, it ends with one clear line and an exit code."""

from __future__ import annotations

import errno
import gc
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from kingslayer.clusters.systems.coordinator.install import install
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.coordinator.node.__main__ import CANNOT_RUN, DAMAGED, SECRET, WRONG_USE, main
from kingslayer.coordinator.node.disk import NodeFile
from kingslayer.coordinator.node.recovery import BLOCK
from tests.support.local.local_node import LocalNode
from tests.wording import gives

MEMBERS = "127.0.0.1:1,127.0.0.1:2"


@pytest.fixture(autouse=True)
def thawed() -> Iterator[None]:
    """Let the collector of this process see everything again."""
    yield
    gc.unfreeze()


def ended(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], *words: str) -> tuple[int, str]:
    """Return the exit code of a node that cannot start, and its last line."""
    monkeypatch.setattr("sys.argv", ["coordinator", *words])
    with pytest.raises(SystemExit) as caught:
        main()
    output = "".join(capfd.readouterr())
    assert "Traceback" not in output
    assert isinstance(caught.value.code, int)
    return caught.value.code, output.splitlines()[-1]


@pytest.mark.parametrize(
    ("flags", "facts"),
    [
        ({"--node": "3"}, ["--node", 1, 2]),
        ({"--node": "one"}, ["--node", "one"]),
        ({"--members": "localhost:1"}, ["--members", "localhost:1", "IP:PORT"]),
        ({"--members": "127.0.0.1"}, ["--members", "127.0.0.1", "IP:PORT"]),
        ({"--members": "127.0.0.1:70000"}, ["--members", 70000, 65535]),
        ({"--members": "127.0.0.1:1,127.0.0.1:1"}, ["--members"]),
        ({"--members": "10.0.0.1:1,10.0.0.2:1"}, [SECRET]),
        ({"--client-port": "99999"}, ["--client-port", 99999]),
        ({"--cluster": "ü\udc80"}, ["--cluster", 100]),
        ({"--bug": "none"}, ["--bug", "none"]),
        ({"--join": "127.0.0.1:1"}, ["--join", "--address", "--node", "--members"]),
    ],
)
def test_wrong_flags(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], flags: dict[str, str], facts, wording
) -> None:
    """The line names the flag."""
    given = {"--node": "1", "--members": MEMBERS, "--data": "unused", **flags}
    code, said = ended(monkeypatch, capfd, *(word for pair in given.items() for word in pair))
    assert code == WRONG_USE
    wording(said.splitlines()[-1], *facts, varies=r"(?<=invalid )(int|choice).*")  # argparse's words


@pytest.mark.parametrize("wait_s", [0.0, 0.1, 0.2, 0.4])
def test_a_signal_while_a_node_starts_is_no_error(tmp_path: Path, wait_s: float) -> None:
    """Whenever it comes, kingslayer does not take what the node prints for an unexpected error."""
    words = ["--node=1", f"--members={MEMBERS}", f"--data={tmp_path}"]
    argv = [sys.executable, "-m", "kingslayer.coordinator.node", *words]
    pipe: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    # A process that a shell started in the background ignores SIGINT, and so would its children.
    with subprocess.Popen(argv, **pipe, preexec_fn=partial(signal.signal, signal.SIGINT, signal.SIG_DFL)) as node:
        try:
            time.sleep(wait_s)
            node.send_signal(signal.SIGINT)
            output = node.communicate(timeout=30)[0]
        finally:
            node.kill()
    assert not re.search(Coordinator.log_patterns["unexpected error"], output, re.MULTILINE), output


def test_folders_that_cannot_be_used(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], tmp_path: Path, wording
) -> None:

    def start(folder: Path) -> tuple[int, str]:
        return ended(monkeypatch, capfd, "--node=1", f"--members={MEMBERS}", f"--data={folder}")

    (tmp_path / "file").touch()
    code, said = start(tmp_path / "file")
    assert code == CANNOT_RUN
    assert gives(said, "Errno 20")

    other = NodeFile(tmp_path / "used", "kingslayer", 2)
    code, said = start(tmp_path / "used")
    assert code == CANNOT_RUN
    wording(said)
    os.close(other._folder)
    code, said = start(tmp_path / "used")
    assert code == WRONG_USE
    wording(said, "node 2", "kingslayer")

    (tmp_path / "damaged").mkdir()
    (tmp_path / "damaged" / "log").write_bytes(bytes(3 * BLOCK))
    code, said = start(tmp_path / "damaged")
    assert code == DAMAGED
    assert " damaged data: " in said
    wording(said)


def test_a_disk_that_fails(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    """A running node ends when it cannot write, and names the file."""

    def full(*_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "posix_fallocate", full)
    words = ("--node=1", f"--members={LocalNode(tmp_path).ip}:7411", f"--data={tmp_path / 'data'}")
    code, said = ended(monkeypatch, capfd, *words, "--client-port=7409")  # other tests may have a node here
    assert code == CANNOT_RUN
    assert gives(said, "Errno 28", tmp_path / "data" / "log")


def test_a_port_that_is_taken(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    """The line names the address."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        words = ("--node=1", f"--members=127.0.0.1:{port}", f"--data={tmp_path / 'data'}")
        code, said = ended(monkeypatch, capfd, *words)
    assert code == CANNOT_RUN
    assert gives(said, "127.0.0.1", port, "already in use")


def test_nodes_run_from_files_that_everybody_can_read(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The copies for the nodes work by themselves, also if this user's files are closed to others."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    before = os.umask(0o077)
    try:
        installed = install()
    finally:
        os.umask(before)
    (folder,) = installed.paths
    assert all(path.stat().st_mode & 0o005 for path in (folder, *folder.rglob("*")))
    assert install() == installed
    done = subprocess.run(
        [sys.executable, "-S", *installed.command[1:], "--help"],
        env=installed.environment,
        capture_output=True,
        text=True,
    )
    assert "--members" in done.stdout, done.stderr
