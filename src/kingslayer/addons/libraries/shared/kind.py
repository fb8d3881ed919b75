"""A test of a library or a job queue as one of many runs. It is the user's own test or script, started again."""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.addons.libraries.shared.variation import SEED
from kingslayer.api.errors import UsageError
from kingslayer.harness.subjects import Launch, SubjectKind
from kingslayer.options.config import RunConfig
from kingslayer.platforms.needs import require_posix
from kingslayer.text.quoting import command_line

_COMMAND: Final = "from kingslayer.harness.cli.main import main; main()"


def whole_test(test: str) -> RunConfig:
    """Return the configuration that runs a test of pytest as it is written. It has no workload of its own."""
    return KIND.respelled(RunConfig(system=test, subject="library", workload=""))


def python_arguments(config: RunConfig) -> list[str]:
    """Return the arguments with which Python starts the test, the script or the description of a run.

    The run's folder may have come from somebody else. So its replay line only chooses a file below the current folder,
    or a test of pytest elsewhere in the same project.

    Raises:
        UsageError: the replay line names no such file.
    """
    # After its variables, the replay line is `pytest FILE::TEST`, `python FILE …` or `kingslayer run FILE …`.
    words: list[str] = []
    with suppress(ValueError):
        words = [*dropwhile(re.compile(r"KINGSLAYER_\w+=").match, config.words())]
    if is_described := words[:2] == ["kingslayer", "run"]:
        del words[0]  # the file is now the second word in all three forms
    name, colons, test = words[1].partition("::") if words[1:] else ("", "", "")
    if not name.endswith(".toml" if is_described else ".py"):
        raise UsageError(
            "this run was not started from a test or a script, so it cannot be repeated",
            "move the code that starts the run into a .py file, and run that file",
        )

    here = Path.cwd()
    files = (Path(os.path.abspath(root / name)) for root in (here, *here.parents))  # pytest's root may be above
    allowed = (
        file for file in files if file.is_relative_to(here) or (words[0] == "pytest" and _is_own_test(file, here))
    )
    if (file := next((path for path in allowed if path.is_file()), None)) is None:
        raise UsageError(
            f"the run was started from {name}, which is not in the current folder or its subfolders",
            f"change to the folder from which the run was started with this command: {config.replay}",
        )

    path = f"./{os.path.relpath(file, here)}"
    if is_described:
        return ["-c", _COMMAND, "run", path, *words[2:]]
    return ["-m", "pytest", path + colons + test] if words[0] == "pytest" else [path, *words[2:]]


def _is_own_test(file: Path, here: Path) -> bool:
    """Return whether `file` is a test in the same project as the folder `here`.

    Their common folder must belong to the user, must not be world-writable, and must not be or contain the home folder.
    """
    require_posix("repeating a test")
    project = Path(os.path.commonpath([file, here]))
    is_own = project.stat().st_uid == os.getuid() and not project.stat().st_mode & stat.S_IWOTH
    return is_own and not Path.home().is_relative_to(project) and (file.match("test_*.py") or file.match("*_test.py"))


class _Tests(SubjectKind):
    has_workers = True

    def check(self, config: RunConfig) -> None:
        python_arguments(config)

    def launch(self, config: RunConfig) -> Launch:
        return "test"

    def node_names(self, config: RunConfig) -> list[str]:
        return [f"w{number + 1}" for number in range(config.nodes)]

    def entry_point(self, config: RunConfig) -> str:
        argument = next(word for word in python_arguments(config) if word.startswith("./"))
        return argument.partition("::")[0]

    def is_exclusive(self, config: RunConfig) -> bool:
        return True

    def respelled(self, config: RunConfig) -> RunConfig:
        """Rebuild a whole test's replay line. A single check keeps its line, and gets changes as a Variation."""
        replay = f"{SEED}={config.seed} {command_line(['pytest', config.system])}"
        is_single_check = config.workload
        return config if is_single_check else replace(config, replay=replay)


KIND: Final[SubjectKind] = _Tests()
