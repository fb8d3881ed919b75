"""The guest as the sandbox of a run, and exact.json, which names all that the run depends on."""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RUN
from kingslayer.harness.sandboxes import messages
from kingslayer.harness.sandboxes.exact import box, emulator, run_files, system_files, tools
from kingslayer.harness.sandboxes.exact.backend import GuestBackend
from kingslayer.harness.sandboxes.exact.emulator import Base, EmulatedMachine, GuestImages
from kingslayer.harness.sandboxes.exact.machine import GuestTraits
from kingslayer.harness.sandboxes.sandbox import Sandbox, SandboxJob
from kingslayer.migrations.format_version import stamped
from kingslayer.text import progress

EXACT: Final = "exact.json"
CHUNK_BYTES: Final = 1 << 20


class Inputs(msgspec.Struct, frozen=True, kw_only=True):
    """The content of exact.json. Equal inputs give equal histories.

    Attributes:
        qemu: see emulator.identity.
        job: as the guest reads it, byte for byte.
    """

    qemu: str
    parts: GuestImages
    machine: GuestTraits
    job: str


def base() -> Base:
    """Return the images that all runs of this kingslayer share. What is missing is fetched, built and booted."""
    packages = (tools.QEMU, tools.KERNEL, tools.PROGRAMS)
    names = {}
    builders = (system_files.kernel, system_files.initramfs, system_files.system, system_files.own)
    with progress.steps(len(packages) + len(builders) + 1) as advance:
        for part in packages:  # even if the images are cached, because the job records which packages were asked for
            tools.files_of(part)
            advance()
        for name, build in zip(Base.__struct_fields__, builders, strict=True):
            names[name] = build()
            advance()
        emulator.booted(base_images := Base(**names))
    return base_images


def parts_of(job: SandboxJob, shared: Base) -> GuestImages:
    """Return the images of a run, made of the files that this host has now."""
    return GuestImages(**msgspec.structs.asdict(shared), servers=run_files.servers(job), files=run_files.files(job))


class Exact(Sandbox):
    """Implements Sandbox with a guest of QEMU."""

    def __init__(self, machine: GuestTraits) -> None:
        self.backend = GuestBackend(machine)
        self._machine = machine

    def describe(self) -> str:
        return self.backend.describe()

    def enter(self) -> None:
        emulator.require_memory()
        self._base = base()

    @asynccontextmanager
    async def started(self, job: SandboxJob) -> AsyncIterator[GuestProgram]:
        # A run without files of the user's needs no folder, and the folder's name must not change its history.
        if not (job.user_files or job.config.binary):
            job = msgspec.structs.replace(job, folder="/")
        parts = await asyncio.to_thread(parts_of, job, self._base)
        line = msgspec.json.encode(job).decode()
        async with running(Inputs(qemu=emulator.identity(), parts=parts, machine=self._machine, job=line)) as program:
            yield program


@asynccontextmanager
async def running(inputs: Inputs, until_s: float | None = None) -> AsyncIterator[GuestProgram]:
    """Let a guest do a run. With `until_s`, it freezes at that time of the history."""
    with emulator.restored(inputs.parts, inputs.machine.instruction_ns) as guest:
        os.pwrite(guest.box.fileno(), f"{inputs.job}\n".encode(), box.JOB_AT)
        if until_s is not None:
            os.pwrite(guest.box.fileno(), box.SET, box.TICKS_AT + round(until_s / box.TICK_S))
        guest.ask("cont")
        yield GuestProgram(guest, inputs)


class GuestProgram:
    """Implements Program with the box of a guest. It adds exact.json to the files that the guest sends."""

    pid = 0

    def __init__(self, guest: EmulatedMachine, inputs: Inputs) -> None:
        self._guest = guest
        self._inputs = inputs
        self._lines: deque[bytes] = deque()
        self._unfinished = b""
        self._at = box.MESSAGES_AT
        self._is_stopped = False
        self._has_history = False
        self._is_recorded = False
        self._is_keep_pending = False

    def write(self, data: bytes) -> None:
        """Note a STOP or KEEP message from the harness. `readline` acts on it."""
        self._is_stopped |= data == messages.STOP and not self._is_recorded
        self._is_keep_pending |= data == messages.KEEP

    async def readline(self) -> bytes:
        """Return the guest's next message.

        Raises:
            ClusterError: the guest has ended, hangs, or has run out of memory.
            Interrupted: a signal came before there was a history.
        """
        while not self._lines:
            if self._is_stopped:  # a guest needs no healing, and would take long for it
                if not self._has_history:
                    raise Interrupted("the run was stopped within its first second, so there is no history to check")
                return messages.encode(messages.Recorded(is_stopped=True, failure=None))
            if not self._read():
                # KEEP asks for the nodes' data. The guest gets that request once it stands still.
                if self._is_keep_pending and not self._guest.is_running():
                    self._is_keep_pending = False
                    os.pwrite(self._guest.box.fileno(), box.SET, box.KEEP_AT)
                    self._guest.ask("cont")
                self._guest.check(self._at)
                await asyncio.sleep(emulator.POLL_S)
        return self._lines.popleft()

    def _read(self) -> bool:
        """Queue the guest's new messages from the shared file, and return whether there were new bytes.

        The file has zeros where the guest has not written yet.
        """
        descriptor = self._guest.box.fileno()
        if os.pread(descriptor, 1, self._at) in (b"\0", b""):
            return False
        data = os.pread(descriptor, CHUNK_BYTES, self._at).partition(b"\0")[0]
        self._at += len(data)
        *lines, self._unfinished = (self._unfinished + data).split(b"\n")
        for line in lines:
            self._lines.append(line + b"\n")
            match messages.decode(line):
                case messages.Begun():
                    content = msgspec.json.format(stamped(self._inputs), indent=2) + b"\n"
                    self._lines.append(messages.encode(messages.Piece(EXACT, 0, content)))
                case messages.Piece(name):
                    self._has_history |= name == RUN
                case messages.Recorded():
                    self._is_recorded = True
        return True

    async def close(self, timeout_s: float) -> None:
        """Do nothing: the guest ends with its sandbox."""

    def last_words(self) -> str:
        return ""

    def descriptors(self) -> list[int]:
        return []
