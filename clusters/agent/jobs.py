"""Commands that run as children of the agent, so that its loop goes on. The reply is sent when they have ended."""

from __future__ import annotations

import contextlib
import os
import selectors
import signal
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import subprocess

OUTPUT_BYTES_MAX = 1 << 20  # the end is kept
LATER = object()
"""What a command returns if the reply to its request comes later."""


class ChildJob:
    """A child, the request that it answers, and its output."""

    def __init__(
        self,
        request: int,
        process: subprocess.Popen[bytes],
        deadline: float,
        result: Callable[[int, str], Any],
    ) -> None:
        self.request = request
        self.process = process
        self.deadline = deadline
        self.result = result
        assert process.stdout is not None
        self.pipe = process.stdout
        self.output = b""
        os.set_blocking(self.pipe.fileno(), False)


class Jobs:
    """The children that run now.

    Attributes:
        request: the id of the request that is being answered.
    """

    def __init__(self, selector: selectors.BaseSelector) -> None:
        self.selector = selector
        self.request = 0
        self.running: dict[int, ChildJob] = {}  # by pid

    def start(
        self,
        process: subprocess.Popen[bytes],
        limit_s: float,
        result: Callable[[int, str], Any] = lambda code, output: [code, output],
    ) -> object:
        """Answer the current request when a child has ended.

        Args:
            process: the child; its output is a pipe.
            limit_s: it is killed after this time.
            result: returns the reply's result from the child's exit code and output.
        """
        job = ChildJob(self.request, process, time.monotonic() + limit_s, result)
        self.running[process.pid] = job
        self.selector.register(job.pipe, selectors.EVENT_READ, lambda: self.gather(job))
        return LATER

    def gather(self, job: ChildJob) -> None:
        """Read what a child has written. The end of its output is not yet its exit."""
        # The pipe may be empty, or `finish` may have closed it in the same round of the agent's loop.
        with contextlib.suppress(BlockingIOError, ValueError):
            chunk = os.read(job.pipe.fileno(), 65536)  # as much as a pipe holds
            job.output = (job.output + chunk)[-OUTPUT_BYTES_MAX:]
            if not chunk:
                self.selector.unregister(job.pipe)

    def finish(self, pid: int, code: int) -> dict[str, Any] | None:
        """Return the reply of a child that has ended; None if it is not a job.

        A grandchild may keep the pipe open, so its end is not waited for.
        """
        job = self.running.pop(pid, None)
        if job is None:
            return None
        job.process.returncode = code
        with contextlib.suppress(KeyError):  # unregistered already, at the end of the output
            self.gather(job)
            self.selector.unregister(job.pipe)
        job.pipe.close()
        output = job.output.decode(errors="replace")
        if code == -signal.SIGKILL and time.monotonic() >= job.deadline:
            return {
                "id": job.request,
                "error": f"the command did not finish in time and was killed; its output ends with {output[-200:]!r}",
            }
        try:
            return {"id": job.request, "ok": job.result(code, output)}
        except ValueError:
            return {"id": job.request, "error": f"the command failed with exit code {code}: {output[-200:]}"}

    def tick(self) -> float | None:
        """Kill the children whose time is up; return the seconds until the next one's is, or None."""
        now = time.monotonic()
        for job in self.running.values():
            if now >= job.deadline:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(job.process.pid, signal.SIGKILL)
        return min((max(0.001, job.deadline - now) for job in self.running.values()), default=None)
