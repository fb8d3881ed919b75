"""Small projects as users wrote them for 0.5.0, correct and broken. Each changes a template of `kingslayer new`."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.real.judged import COMMAND
from tests.real.ordinary_user import edit, new_system

TRACES = '\n[services.traces]\nstart = "python3 -m http.server 4318 --bind {ip}"\nready = 4318\n'
NO_FSYNC = ("journal_mode = WAL", "synchronous = OFF")
READS_SETTINGS = """import pathlib
settings = pathlib.Path(__file__).with_name("settings.conf")
BUG = settings.read_text() if settings.exists() else BUG
mutex = """


class UserProject(NamedTuple):
    """A template, the change to its server, what is appended to files, and the tests of the suite that matter."""

    kind: str
    is_correct: bool
    tests: str
    change: tuple[str, str] | None = None
    appended: Mapping[str, str] = {}

    def write(self, parent: Path) -> Path:
        """Write the project, and return its folder."""
        folder = new_system(parent, f"--kind={self.kind}")
        description = folder / "kingslayer.toml"
        description.write_text(re.sub(r"(?m)^promises = .*", "", description.read_text()))
        if self.change:
            edit(folder / "mine_server.py", *self.change)
        for name, text in self.appended.items():
            with (folder / name).open("a") as file:
                file.write(text)
        return folder

    def play(self, folder: Path, prefix: Sequence[str] = (), source: Path | None = None) -> str:
        """Run the suite, with the kingslayer in `source` if given. Return "green", "invalid", or else the output."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        if source:
            env["PYTHONPATH"] = str(source)
        argv = [*prefix, COMMAND.with_name("pytest"), "--cluster=1", "--cluster-seed=1", "--cluster-jobs=1", "-xv"]
        done = subprocess.run([*argv, "-k", self.tests], cwd=folder, env=env, capture_output=True, text=True)
        if done.returncode == 0:
            return "green"
        return "invalid" if "\nINVALID" in done.stdout else done.stdout + done.stderr


PROJECTS = {
    "queue beside traces": UserProject("tasks", True, "life_cycles or blackout", None, {"kingslayer.toml": TRACES}),
    "no fsync beside traces": UserProject(
        "tasks", False, "life_cycles or blackout", NO_FSYNC, {"kingslayer.toml": TRACES}
    ),
    "renewal by owner": UserProject("lock", True, "life_cycles", ("AND expiry > ?", "AND ? > 0")),
    "renewal by anyone": UserProject("lock", False, "life_cycles", ("owner = ? AND expiry", "? NOT NULL AND expiry")),
    "bug in settings": UserProject(
        "lock", False, "life_cycles", ("mutex = ", READS_SETTINGS), {"settings.conf": "anyone-releases"}
    ),
}
