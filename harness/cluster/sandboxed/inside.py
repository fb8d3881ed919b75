"""Runs inside the container or VM: records the history, and sends progress and files to the host process."""

from __future__ import annotations

import logging
import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kingslayer.api.protocols import Backend
from kingslayer.clusters.packages import answers
from kingslayer.harness.cluster import own_faults
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.observer import Progress, Quiet, Result
from kingslayer.harness.run.runner import Run, Subject
from kingslayer.harness.run.signals.computing import computing
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.store import HISTORY
from kingslayer.harness.sandboxes.messages import (
    Begun,
    Ended,
    Message,
    Piece,
    Progressed,
    Recorded,
    Said,
    SandboxFailure,
    encode,
)
from kingslayer.harness.sandboxes.sandbox import SandboxJob

PIECE_BYTES: Final = 1 << 20
"""The most bytes of a file in one message, so that neither side holds a large file in memory."""


def serve(job: SandboxJob, backend: Backend, send: Callable[[bytes], None], wants_evidence: Callable[[], bool]) -> None:
    """Execute a run inside the container or VM, and send its progress and its files to the host.

    Call it in the main thread, after the job's files are installed. SIGINT ends the run early.

    Args:
        send: passes a line to the caller. It is called on the event loop, so it should not block.
        wants_evidence: blocks until the caller has judged the run, and returns whether to send the nodes' data files.
    """
    store = Path(tempfile.gettempdir(), "kingslayer-store")
    store.mkdir()
    # The host has installed the system. With the answers that it recorded then, `install` needs no Docker here.
    (store / "answers").write_bytes(job.answers)
    os.environ.update({answers.VARIABLE: str(store / "answers"), "XDG_CACHE_HOME": job.cache})
    if job.known:
        os.environ[KNOWN_BUGS] = job.known
    if job.fault_files:
        os.environ[own_faults.FILES] = "\n".join(job.fault_files)
    os.makedirs(job.folder, exist_ok=True)
    os.chdir(job.folder)
    sender = _Sender(send, store)
    logging.getLogger("kingslayer").addHandler(sender)

    async def record(subject: Subject, stop: Stop) -> None:
        run = Run(subject, store, sender, stop, report=None)
        await run.record()
        sender.files()
        sender.tell(Recorded(stop.is_set(), None if stop.error is None else SandboxFailure.of(stop.error)))
        # The wait for the verdict blocks the event loop on purpose, and must not count as a hang.
        with computing():
            is_wanted = wants_evidence()
        await run.keep_evidence(is_invalid=is_wanted)

    try:
        testbed = Testbed.open(job.config, Quiet(), backend=backend)
        testbed.perform(testbed.prepare(job.config, Quiet()), Quiet(), record)  # the caller tells of these steps
    except Exception as error:  # the caller raises it
        last: Message = SandboxFailure.of(error)
    else:
        last = Ended()
    sender.files()
    sender.tell(last)


class _Sender(logging.Handler):
    """An Observer that forwards messages to the host process, and sends changed files with each progress update."""

    def __init__(self, send: Callable[[bytes], None], store: Path) -> None:
        super().__init__(logging.WARNING)
        self._send = send
        self._latest = store / "latest"
        self._folder: Path | None = None
        self._sent: dict[Path, tuple[int, int]] = {}

    def tell(self, message: Message) -> None:
        """Send a message. As soon as the run has a folder, first tell the host once where that is."""
        if self._folder is None and self._latest.exists():
            self._folder = self._latest.parent / self._latest.readlink()
            self._send(encode(Begun(str(self._folder))))
        self._send(encode(message))

    def phase(self, text: str) -> None:
        self.tell(Said(text))

    def progress(self, progress: Progress) -> None:
        self.files()  # first, so that a user who has seen a second can have its history
        self.tell(Progressed(progress))

    def warn(self, text: str) -> None:
        self.tell(Said(text, is_warning=True))

    def emit(self, record: logging.LogRecord) -> None:
        self.warn(record.getMessage())

    def verdict(self, result: Result) -> None:
        raise AssertionError("the sandbox never gets a verdict: the process that started it checks the history")

    def _send_file(self, path: Path, name: str, offset: int) -> int:
        """Send a file from `offset` on, and return the offset of its end."""
        with path.open("rb") as file:
            file.seek(offset)
            while data := file.read(PIECE_BYTES):
                self.tell(Piece(name, offset, data))
                offset += len(data)
        if offset == 0:  # the host must create an empty file, too
            self.tell(Piece(name, 0, b""))
        return offset

    def files(self) -> None:
        """Send the files that have changed. The history only grows; any other file is replaced as a whole."""
        # A file whose name begins with a dot is still being written.
        for path in sorted(self._latest.glob("**/[!.]*")):
            status = path.stat()
            changed_ns, sent_bytes = self._sent.get(path, (0, 0))
            if path.is_dir() or (changed_ns, sent_bytes) == (status.st_mtime_ns, status.st_size):
                continue
            name = path.relative_to(self._latest).as_posix()
            end = self._send_file(path, name, sent_bytes if name == HISTORY else 0)
            self._sent[path] = (status.st_mtime_ns, end)
