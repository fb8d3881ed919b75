"""The caller's side of a run in a sandbox: it shows the progress, mirrors the run's folder, and judges the history."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import msgspec

from kingslayer.api.errors import ClusterError, ContractError, InternalError, UsageError
from kingslayer.clusters.backends.programs import Program
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.interrupt import Interrupted, certainly, unless
from kingslayer.harness.sandboxes import messages
from kingslayer.harness.sandboxes.messages import Begun, Ended, Piece, Progressed, Recorded, Said, SandboxFailure
from kingslayer.harness.sandboxes.sandbox import Sandbox, SandboxJob
from kingslayer.options.config import RunRecord


@dataclass
class SandboxedRun(Run):
    """A run that a sandbox records. Its subject is never started here; it names the folder and the checkers."""

    _program: Program = field(init=False)
    _sandbox_folder: str = field(init=False, default="")
    _hint: str = field(init=False, default="")

    async def execute_in(self, sandbox: Sandbox, job: SandboxJob) -> Result:
        """Do the run in a sandbox. It raises what `execute` does."""
        self._hint = sandbox.hint
        async with self._started(sandbox, job) as self._program:
            stop_forwarder = asyncio.create_task(self._pass_stop_on())
            try:
                return await self.execute()
            finally:
                stop_forwarder.cancel()

    @asynccontextmanager
    async def _started(self, sandbox: Sandbox, job: SandboxJob) -> AsyncIterator[Program]:
        """Start the sandbox, unless the run is stopped first. No cancellation cuts its removal short."""
        context = sandbox.started(job)
        program = await unless(self.stop, context.__aenter__())

        async def remove() -> None:
            await context.__aexit__(None, None, None)

        try:
            yield program
        finally:
            await certainly(remove())

    async def _pass_stop_on(self) -> None:
        await self.stop.wait()
        self._program.write(messages.STOP)

    async def record(self) -> RunRecord:
        """Mirror what the sandbox records, and return the content of run.json."""
        recorded = await self._follow()
        record = self.folder.record()
        if not isinstance(recorded, Recorded) or record is None:
            raise InternalError("the sandbox process reported the end of the run, but sent no record of the run")

        # Take over the error or the signal that stopped the run in the sandbox.
        self.stop.error = None if recorded.failure is None else self._local(recorded.failure).error()
        if recorded.is_stopped:
            self.stop.set()

        # The record must name the local folder, which is STORE/NAME/STARTED.
        local = self.folder.path
        return self.store_record(msgspec.structs.replace(record, name=local.parent.name, started=local.name))

    async def keep_evidence(self, *, is_invalid: bool) -> None:
        """Fetch the sandbox's evidence if the run is invalid. The verdict stands even if the transfer fails."""
        self._program.write(messages.KEEP if is_invalid else messages.DONE)
        if is_invalid:
            with self.stop.on_error(), suppress(Interrupted):
                await unless(self.stop, self._follow(), last=True)

    async def _follow(self) -> Recorded | Ended:
        """Act on the messages of the sandbox until it has recorded the run, or ends.

        Raises:
            HarnessError: the run has failed before it had a history, or the sandbox is gone.
        """
        while (line := await self._program.readline()).endswith(b"\n"):
            match message := messages.decode(line):
                case Said(text, is_warning):
                    (self.observer.warn if is_warning else self.observer.phase)(self._local_text(text))
                case Progressed(progress):
                    self.observer.progress(progress)
                case Begun(path):
                    self._sandbox_folder = path
                case Piece():
                    self._write(message)
                case SandboxFailure():
                    raise self._local(message).error()
                case Recorded() | Ended():
                    return message

        # The sandbox has closed its output without a final message.
        if self.stop.is_set():
            raise Interrupted("the run was stopped before there was a verdict")
        what = (
            "the sandbox process that executes the run exited unexpectedly: "
            f"{self._program.last_words() or 'it printed no error'}"
        )
        raise ClusterError(what, "check whether the process was killed, for example for lack of memory, then run again")

    def _write(self, piece: Piece) -> None:
        """Write a piece of a sandbox's file into the local run folder. The offset 0 begins the file anew."""
        if piece.offset:
            self.folder.append(piece.name, piece.data)
        else:
            self.folder.write(piece.name, piece.data)

    def _local(self, failure: SandboxFailure) -> SandboxFailure:
        """Return a sandbox's failure with local paths. A user's mistake also gets the sandbox's hint."""
        message, hint = map(self._local_text, (failure.message, failure.hint))
        if self._hint and failure.kind in (UsageError.__name__, ContractError.__name__):
            hint = f"{hint}. {self._hint}".removeprefix(". ")
        return msgspec.structs.replace(failure, message=message, hint=hint)

    def _local_text(self, text: str) -> str:
        """Return a text with the path of this run's folder in place of the sandbox's."""
        is_named = self._sandbox_folder and self._sandbox_folder in text
        return text.replace(self._sandbox_folder, str(self.folder.path)) if is_named else text
