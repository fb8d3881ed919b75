"""Commands of `kingslayer team` in a shell, as people type them."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import chdir
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from click.testing import CliRunner

from kingslayer.harness.cli.main import run_command
from tests.support.local.local_node import LocalNode

PATIENCE_S = 90.0


class Said(NamedTuple):
    """What a command said."""

    code: int
    out: str
    err: str


class Shell:
    """Runs commands in a folder of its own. Everything that it started ends with the test."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        no_team = {"KINGSLAYER_TEAM": "", "KINGSLAYER_PROJECT": ""}  # a command that runs in this process sets both
        self.environment = os.environ | no_team | {"XDG_DATA_HOME": str(folder), "PATH": path}
        self._started: list[subprocess.Popen[bytes]] = []

    def type(self, line: str, output: str = "output") -> subprocess.Popen[bytes]:
        """Let a shell run commands; their output goes to a file."""
        with (self.folder / output).open("ab") as file:
            argv = ["bash", "-ec", f"exec {line}" if line.count("\n") < 2 else line]
            process = subprocess.Popen(argv, cwd=self.folder, env=self.environment, stdout=file, stderr=file)
        self._started.append(process)
        return process

    def start(self, *words: str, output: str = "output") -> subprocess.Popen[bytes]:
        """Start a command of `kingslayer team`."""
        return self.type(shlex.join(["kingslayer", "team", *words]), output)

    def run(self, *words: str) -> Said:
        """Run a command to its end. One that starts no program runs in this process, which saves its imports."""
        argv = ["kingslayer", "team", *words]
        if not {"--", "serve", "mcp"} & {*words}:
            with chdir(self.folder), patch("sys.argv", argv), CliRunner().isolation(env=self.environment) as streams:
                code = run_command()
                return Said(code, *(stream.getvalue().decode() for stream in streams[:2]))
        options: Any = {"cwd": self.folder, "env": self.environment, "capture_output": True, "text": True}
        done = subprocess.run(argv, timeout=PATIENCE_S, check=False, **options)
        return Said(done.returncode, done.stdout, done.stderr)

    def read(self, name: str) -> str:
        """Return the text of a file; "" if there is none."""
        path = self.folder / name
        return path.read_text() if path.exists() else ""

    def tasks(self) -> dict[str, Any]:
        """Return all tasks by their texts."""
        return {task["payload"]: task for task in json.loads(self.run("tasks", "--json").out)}

    def serve(self, *words: str) -> subprocess.Popen[bytes]:
        """Start the service, and let all commands use it."""
        before = self.read("serve").count("Ctrl-C ends it")
        process = self.start("serve", "--address", LocalNode(self.folder, 128).ip, *words, output="serve")
        reached(lambda: self.read("serve").count("Ctrl-C ends it") > before)
        return process

    def close(self) -> None:
        """End everything."""
        for process in self._started:
            process.terminate()
        for process in self._started:
            process.wait(PATIENCE_S)


def reached(condition: Callable[[], Any]) -> Any:
    """Return what a condition returns as soon as that is true."""
    end = time.monotonic() + PATIENCE_S
    while not (found := condition()):
        assert time.monotonic() < end, "not in time"
        time.sleep(0.02)
    return found
