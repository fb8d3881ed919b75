"""The disk of the node's folder, and its faults: power loss, full, read-only."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import subprocess
import sys
import time
from typing import Any

from kingslayer.clusters.agent.folder import flush_names
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.rights import as_server, become_server, make_folder, owner_of, server_user
from kingslayer.clusters.agent.volume import Volume

CANARY = ".kingslayer-canary"
TEST_FILE = ".kingslayer-test"
LOOK_S = 0.05
CANARY_BYTES = 4096  # a whole block, so that appended data goes to another one
TEST_LIMIT_S = 10.0
TEST_SCRIPT = """
import errno, os, sys, time
path, size = sys.argv[1], 65536
error, start = "", time.monotonic()
try:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    written = os.write(file, os.urandom(size))
    start = time.monotonic()
    os.fsync(file)
    error = "" if written == size else "ENOSPC"
except OSError as failed:
    error = errno.errorcode[failed.errno]
seconds = time.monotonic() - start
try:
    os.unlink(path)
except OSError as failed:
    error = error or errno.errorcode[failed.errno]
print('{"error": "%s", "fsync_ms": %.3f}' % (error, seconds * 1000))
"""
"""Writes and flushes a file; prints the error, and how long the flush took. Importing json would double its cost."""


class Disk(Part):
    """See kingslayer.api.parts.Disk. The server's logs are kept beside the disk, so that they survive its faults.

    Raises:
        AgentRefusal: this node cannot have a disk of its own.
    """

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        machine.logs = f"{machine.folder}.logs"
        make_folder(machine.logs)
        try:
            self.volume = Volume(machine.folder, machine.release_image)
        except (OSError, AgentRefusal) as error:
            raise AgentRefusal(f"the node cannot get its own disk, which needs loop devices: {error}") from None
        self.canary = os.path.join(machine.folder, CANARY)
        self.fault = ""  # the name of the active fault
        self.next_look_s = 0.0
        self.lay_canary()

    def do_cut_power(self) -> dict[str, int]:
        """Kill the server and cut the disk's power. Return how many flushed and unflushed test bytes survived."""
        self.require_healthy()
        unflushed = os.urandom(CANARY_BYTES)
        self.machine.kill_all()
        self.fault = "power"  # if a step below fails, `do_mend` must repair the disk
        with as_server(self.canary), open(self.canary, "ab", buffering=0) as canary:
            canary.write(unflushed)
        self.volume.cut()

        content = b""
        with contextlib.suppress(FileNotFoundError), as_server(self.canary), open(self.canary, "rb") as canary:
            content = canary.read()
        self.fault = ""
        result = {
            "flushed": CANARY_BYTES,
            "kept": CANARY_BYTES if content.startswith(self.flushed) else 0,
            "unflushed": CANARY_BYTES,
            "survived": CANARY_BYTES if unflushed in content else 0,
        }
        self.lay_canary()
        return result

    def do_fail(self, how: str) -> None:
        self.require_healthy()
        begin = {"full": self.volume.fill, "read-only": self.volume.fail}[how]
        self.fault = how  # set first: a fault that fails half-way must be repaired, too
        begin()

    def do_mend(self) -> None:
        """End the active fault: free a full disk, or else kill the server and mount the disk again."""
        if self.fault == "full":
            self.volume.free()
        elif self.fault:
            self.machine.kill_all()  # their open files belong to a file system that has ended
            self.volume.unmount()
            self.volume.mount()
            self.lay_canary()
        self.fault = ""

    def do_test_write(self) -> object:
        """Write and fsync a test file in a child, as the server's user. The reply has the error and the fsync time."""
        argv = [sys.executable, "-ISc", TEST_SCRIPT, os.path.join(self.machine.folder, TEST_FILE)]
        become = functools.partial(become_server, (owner_of(self.machine.folder), server_user()))
        process = self.machine.spawn(argv, "/", become=become, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

        def result(_: int, output: str) -> Any:
            return json.loads(output)

        return self.machine.jobs.start(process, TEST_LIMIT_S, result)

    def tick(self) -> float | None:
        """Keep a full disk full."""
        if self.fault != "full":
            return None
        now = time.monotonic()
        if now >= self.next_look_s:
            with contextlib.suppress(OSError):  # the disk has failed in another way, which the next test tells
                self.volume.refill()
            self.next_look_s = time.monotonic() + LOOK_S
        return max(0.0, self.next_look_s - now)

    def heal(self) -> None:
        """Make the disk empty and healthy."""
        self.volume.format()
        self.fault = ""
        self.lay_canary()

    def close(self) -> None:
        self.volume.close()

    def require_healthy(self) -> None:
        """Raise AgentRefusal if a fault is active."""
        if self.fault:
            raise AgentRefusal(f"another fault is active on the node's disk: {self.fault}")

    def lay_canary(self) -> None:
        """Write a test block, and fsync both the file and its folder.

        This happens before the server starts. Later flushes of the server would flush this block, too.
        """
        self.flushed = os.urandom(CANARY_BYTES)
        with as_server(self.canary), open(self.canary, "wb", buffering=0) as canary:
            canary.write(self.flushed)
            os.fsync(canary.fileno())
        flush_names(self.machine.folder)
