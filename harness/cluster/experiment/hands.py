"""A test's commands on the nodes. Each is recorded as a step, and is no fault. All this runs in the run's loop."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.errors import ContractError, UsageError, describe
from kingslayer.api.fault_nodes import AsyncFaultNode, Command
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import STEP, TEST
from kingslayer.text.secrets import masked

PIECE_BYTES: Final = 720_000
"""In base64, a piece must fit into the 1 MiB of a command's output that a node keeps."""
WORD_CHARS: Final = 120_000
"""Linux allows 128 KiB for one argument of a command."""
COPY_S: Final = 60.0
ARCHIVE: Final = ".kingslayer-copy.tar"


class Hands:
    """Runs commands on the machines of a cluster, copies files between them, and asks for their statuses."""

    def __init__(self, cluster: Cluster, recorder: Recorder) -> None:
        self._cluster = cluster
        self._recorder = recorder

    async def shell(self, name: str, command: Command, timeout_s: float) -> str:
        """Run a command, and return its output. Raise OSError unless it exits with 0."""
        with self._step("shell", [name], command if isinstance(command, str) else shlex.join(command)):
            return await AsyncFaultNode(self._cluster, name, timeout_s).run(command)

    async def copy(self, source: str, path: str, targets: Sequence[str]) -> None:
        """Copy a file or a folder, in place of what the targets have at that path."""
        path = posixpath.normpath(path)
        if posixpath.isabs(path) or path.split("/")[0] in (".", ".."):
            raise UsageError(f"{path!r} is not inside a node's folder", "give a relative path, such as backup.db")

        sender = AsyncFaultNode(self._cluster, source, COPY_S)
        receivers = [AsyncFaultNode(self._cluster, name, COPY_S) for name in targets]
        with self._step("copy", [source, *targets], f"{path} from {source} to {', '.join(targets)}"):
            try:
                await sender.run(["tar", "-cSf", ARCHIVE, "--", path])
                await _send_archive(sender, receivers)
                for receiver in receivers:
                    await receiver.run(["sh", "-c", f'rm -rf -- "$0" && tar -xf {ARCHIVE}', path])
            finally:
                for node in (sender, *receivers):
                    await node.run(["rm", "-f", ARCHIVE])

    async def status(self, name: str) -> NodeStatus | None:
        """Return a node's status; None if it gives none."""
        try:
            with self._step("status", [name], name):
                return await self._cluster.status(name)
        except ContractError:
            raise
        except Exception:  # a node under faults may answer with anything, or not at all
            return None

    @contextmanager
    def _step(self, method: str, nodes: Sequence[str], text: str) -> Iterator[None]:
        value = {"nodes": [*nodes], "text": masked(text)}
        self._recorder.record(TEST, "invoke", STEP, None, method, value)
        try:
            yield
        except Exception as error:
            self._recorder.record(TEST, "fail", STEP, None, method, value, error=masked(describe(error)))
            raise
        self._recorder.record(TEST, "ok", STEP, None, method, value)


async def _send_archive(sender: AsyncFaultNode, receivers: Sequence[AsyncFaultNode]) -> None:
    size = int(await sender.run(f"wc -c < {ARCHIVE}"))
    for offset in range(0, size, PIECE_BYTES):
        text = await sender.run(f"tail -c +{offset + 1} {ARCHIVE} | head -c {PIECE_BYTES} | base64 -w0")
        words = [text[start : start + WORD_CHARS] for start in range(0, len(text), WORD_CHARS)]
        for receiver in receivers:
            await receiver.run(["sh", "-c", f'printf %s "$@" | base64 -d >> {ARCHIVE}', "sh", *words])
