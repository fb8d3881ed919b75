"""Small projects as users wrote them for a release, correct and broken. Each changes a template of `kingslayer new`."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.support.real.judged import COMMAND
from tests.support.real.ordinary_user import edit, new_system

TRACES = '\n[services.traces]\nstart = "python3 -m http.server 4318 --bind {ip}"\nready = 4318\n'
NO_FSYNC = ("journal_mode = WAL", "synchronous = OFF")
READS_SETTINGS = """import pathlib
settings = pathlib.Path(__file__).with_name("settings.conf")
BUG = settings.read_text() if settings.exists() else BUG
mutex = """


CHECKS = """from kingslayer import Broken, Kept, Primitive

ids = Primitive("ids", {}, extends="lock")


@ids.promise("No two grants are equal")
def unique(history):
    first, *others = history.ok("try_acquire")
    for request in others:
        yield Broken("the same grant", first, request) if %s else Kept(first, request)
"""


def environment(source: Path | None) -> dict[str, str]:
    """Return the variables of a user's shell, with the kingslayer in `source` if given."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    if source:
        env["PYTHONPATH"] = str(source)
    return env


class UserProject(NamedTuple):
    """A template, the change to its server, what is appended to files, and the tests of the suite that matter.

    Attributes:
        top: the keys at the top of its description.
        since: the first release that can read it.
    """

    kind: str
    is_correct: bool
    tests: str
    change: tuple[str, str] | None = None
    appended: Mapping[str, str] = {}
    top: str = ""
    since: tuple[int, ...] = (0, 5, 0)

    def write(self, parent: Path) -> Path:
        """Write the project, and return its folder."""
        folder = new_system(parent, f"--kind={self.kind}")
        description = folder / "kingslayer.toml"
        description.write_text(self.top + re.sub(r"(?m)^promises = .*", "", description.read_text()))
        if self.change:
            edit(folder / "mine_server.py", *self.change)
        for name, text in self.appended.items():
            with (folder / name).open("a") as file:
                file.write(text)
        return folder

    def play(self, folder: Path, prefix: Sequence[str] = (), source: Path | None = None) -> str:
        """Run the suite, with the kingslayer in `source` if given. Return "green", "invalid", or else the output."""
        env = environment(source)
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

_LOSES_AT_POWER = 'without = ["durability.power", "lock.tokens under power", "lock.stays_ended under power"]\n'
_EXTENDS = 'extends = "checks.py"\n'
DECLARING = {
    "loss by design": UserProject("lock", True, "blackout", NO_FSYNC, top=_LOSES_AT_POWER, since=(0, 7, 0)),
    "bug beside a withdrawal": PROJECTS["renewal by anyone"]._replace(top=_LOSES_AT_POWER, since=(0, 7, 0)),
    "own promise kept": UserProject(
        "lock",
        True,
        "life_cycles and ids",
        None,
        {"checks.py": CHECKS % "request.result == first.result"},
        _EXTENDS,
        (0, 7, 0),
    ),
    "own promise broken": UserProject(
        "lock", False, "life_cycles and ids", None, {"checks.py": CHECKS % "True"}, _EXTENDS, (0, 7, 0)
    ),
}
"""Projects with `without` and `extends`."""
WITH_KNOWN_BUGS = {
    "release by anyone": UserProject("lock", False, "life_cycles", ('BUG == "anyone-releases"', "True")),
    "no fsync": UserProject("lock", False, "blackout", NO_FSYNC),
}
"""Projects whose users mark each bug as known."""
