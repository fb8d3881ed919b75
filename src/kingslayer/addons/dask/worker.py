"""The functions that the driver calls inside a dask worker.

A dask worker outlives many builds, and Python never forgets a module. So this code imports nothing of the user's. It
only keeps a copy of each build, and passes the runs to processes that live as long as that copy; see slot.py.
"""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from multiprocessing.connection import Pipe
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.addons.dask.archive import below, unpack
from kingslayer.platforms.scratch import scratch_folder

IDLE_S: Final = 600.0
"""A build without a run for this long is removed, because its driver may have been killed."""
POLL_S: Final = 0.5
ORPHANS_S: Final = 10.0
"""How long the runs of a killed worker may go on writing files."""
_SERVE: Final = f"import sys; from {__package__}.slot import serve; serve(*sys.argv[1:])"


class BuildDelivery(msgspec.Struct, frozen=True):
    """What a worker gets once for each build. The paths are those of the driver.

    Attributes:
        archive: the files; None if the worker must use its own.
        folder: the current folder.
    """

    archive: bytes | None
    folder: str
    import_roots: list[str]
    environment: dict[str, str]


class _Slot:
    """The handle of a process that executes one run at a time."""

    def __init__(self, workspace: _Workspace) -> None:
        self._connection, child_end = Pipe()
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - `close` closes it
        arguments = [str(child_end.fileno()), str(os.getpid()), workspace.scratch.path, workspace.root]
        with child_end:
            self._process = subprocess.Popen(  # noqa: S603
                [sys.executable, "-P", "-c", _SERVE, *arguments],
                cwd=workspace.folder,
                env=workspace.environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=self._errors,
                pass_fds=[child_end.fileno(), *workspace.scratch.holds],
                start_new_session=True,
            )

    def ask(self, request: bytes) -> bytes:
        """Send a request, and return the reply. Raise ChildProcessError if the process has died."""
        try:
            self._connection.send_bytes(request)
            return self._connection.recv_bytes()
        except (EOFError, OSError):
            code = self._process.wait()

        self._errors.seek(0)
        lines = self._errors.read().decode(errors="replace").strip().splitlines() or ["it printed nothing"]
        self.close()
        raise ChildProcessError(f"the process for runs ended with code {code}: {lines[-1]}")

    def close(self) -> None:
        self._connection.close()
        self._process.terminate()
        self._process.wait()
        self._errors.close()


class _Workspace:
    """The copy of one build, and its processes.

    Attributes:
        root: the folder that stands for the driver's "/"; empty if the build was not sent.
    """

    def __init__(self, delivery: BuildDelivery) -> None:
        self.idle: list[_Slot] = []
        self.active = 0
        self.used_s = time.monotonic()
        self.is_released = False
        self.root = ""
        self.folder = Path.cwd()
        self.environment = os.environ | delivery.environment

        with ExitStack() as files:
            self.scratch = files.enter_context(scratch_folder(ORPHANS_S))
            if delivery.archive is not None:
                self._unpack(delivery.archive, delivery)
            self._files = files.pop_all()

    def _unpack(self, archive: bytes, delivery: BuildDelivery) -> None:
        """Unpack the build, and point the working folder and PYTHONPATH of later runs at the copy."""
        # Servers may run as another user. They can pass through the folder, but nobody can list it.
        os.chmod(self.scratch.path, 0o711)  # noqa: S103
        root = Path(self.scratch.path, secrets.token_hex(8)).resolve()
        unpack(archive, root)
        self.root = str(root)
        self.folder = below(root, delivery.folder)
        self.folder.mkdir(parents=True, exist_ok=True)
        self.environment["PWD"] = str(self.folder)

        roots = [str(below(root, name)) for name in delivery.import_roots]
        roots += [os.path.abspath(name) for name in os.environ.get("PYTHONPATH", "").split(os.pathsep) if name]
        self.environment["PYTHONPATH"] = os.pathsep.join(roots)

    def is_over(self) -> bool:
        is_idle_too_long = time.monotonic() - self.used_s > IDLE_S
        return not self.active and (self.is_released or is_idle_too_long)

    def close(self) -> None:
        with self._files:
            for slot in self.idle:
                slot.close()


_workspaces: Final[dict[str, _Workspace]] = {}
_lock: Final = threading.Lock()


def install(name: str, delivery: bytes) -> None:
    """Keep a build under this name."""
    with _lock:
        if name not in _workspaces:
            _workspaces[name] = _Workspace(msgspec.msgpack.decode(delivery, type=BuildDelivery))
            threading.Thread(target=_remove_when_over, args=(name,), daemon=True).start()


def execute(name: str, request: bytes) -> bytes | None:
    """Pass a request to a process of this build, and return the reply; None if the build is not installed."""
    with _lock:
        workspace = _workspaces.get(name)
        if workspace is None:
            return None
        slot = workspace.idle.pop() if workspace.idle else _Slot(workspace)
        workspace.active += 1

    try:
        reply = slot.ask(request)
        workspace.idle.append(slot)
        return reply
    finally:
        with _lock:
            workspace.active -= 1
            workspace.used_s = time.monotonic()


def release(batch: str) -> None:
    """Remove the builds of a batch as soon as their runs have ended. It runs in dask's event loop, and never blocks."""
    for name, workspace in list(_workspaces.items()):
        if name.startswith(batch):
            workspace.is_released = True


def _remove_when_over(name: str) -> None:
    while True:
        time.sleep(POLL_S)
        with _lock:
            if _workspaces[name].is_over():
                workspace = _workspaces.pop(name)
                break
    workspace.close()
