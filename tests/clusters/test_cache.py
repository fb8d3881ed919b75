"""The user's cache folder: nobody else can lead kingslayer to other files, even if it runs as root."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import leftovers
from kingslayer.clusters.cache import cache_folder


@pytest.fixture(autouse=True)
def base(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder for all caches of this user."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "cache").mkdir()
    return tmp_path / "cache"


@pytest.fixture
def victim(tmp_path: Path) -> Path:
    """A folder of somebody else, with an old run in it."""
    (tmp_path / "victim/runs/old").mkdir(parents=True)
    (tmp_path / "victim").chmod(0o755)
    os.utime(tmp_path / "victim/runs/old", (0, 0))
    return tmp_path / "victim"


def test_only_the_user_can_enter_it(base: Path) -> None:
    """This also holds if an earlier version has created it with other rights."""
    (base / "kingslayer").mkdir(mode=0o755)
    assert cache_folder() == base / "kingslayer"
    assert (base / "kingslayer").stat().st_mode & 0o777 == 0o700


def test_no_link_is_followed(base: Path, victim: Path) -> None:
    """The error names the folder and the variable that chooses another one."""
    (base / "kingslayer").symlink_to(victim)
    with pytest.raises(ClusterError, match="cache/kingslayer") as caught:
        leftovers.sweep(docker=False)
    assert "XDG_CACHE_HOME" in caught.value.hint
    assert (victim / "runs/old").exists()
    assert victim.stat().st_mode & 0o777 == 0o755


@pytest.mark.skipif(os.getuid() != 0, reason="creates a folder of another user, which takes root")
def test_a_folder_of_another_user_is_not_used(base: Path, wording) -> None:
    """Its rights stay as they are."""
    (base / "kingslayer").mkdir(mode=0o755)
    os.chown(base / "kingslayer", 12345, 12345)
    with wording.raises(ClusterError):
        cache_folder()
    assert (base / "kingslayer").stat().st_mode & 0o777 == 0o755


def test_a_link_among_the_temporary_files_leads_nowhere(victim: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Any user can guess a name there and put a link in its place. So no such name is used."""
    monkeypatch.setattr(tempfile, "tempdir", str(victim.parent))
    (victim.parent / f"kingslayer-{os.getuid()}").symlink_to(victim / "runs")
    leftovers.sweep(docker=False)
    assert (victim / "runs/old").exists()


FORK = """
import os, signal, sys
from pathlib import Path
from kingslayer.clusters.cache import locked
with locked(Path(sys.argv[1])):
    child = os.fork()
    if not child:
        signal.pause()
with locked(Path(sys.argv[1])):
    os.kill(child, signal.SIGKILL)
"""


def test_a_lock_is_free_after_its_block(tmp_path: Path) -> None:
    """This also holds if another thread has forked the process meanwhile, and the child lives on with a copy of
    the file.
    """
    with subprocess.Popen([sys.executable, "-c", FORK, tmp_path / "lock"], start_new_session=True) as process:
        try:
            assert process.wait(timeout=20) == 0
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
