"""The text of the regression test for a shrunk run."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.batch.shrink.cases import Case
from kingslayer.harness.subjects.cluster.registry import is_simulated
from kingslayer.harness.subjects.kinds import kind_of
from kingslayer.harness.subjects.maelstrom import options as maelstrom
from kingslayer.harness.subjects.shared.kind import python_arguments
from kingslayer.harness.subjects.shared.variation import VARIATION, Variation
from kingslayer.options.config import OPTIONS, RunConfig, pytest_words
from kingslayer.text.quoting import command_line, python_docstring, python_literal

_SCHEDULE: Final = 'schedule=Path(__file__).with_suffix(".json")'
_SET_APART: Final = ("workload", "nemesis", "interval", "schedule")
"""The options that are no plain keywords of the test. Its schedule says when each fault comes."""


def name_of(config: RunConfig, kind: str) -> str:
    """Return a name for the test and its files, such as test_etcd_3_5_1_watch_missed_change."""
    return "_".join(re.findall("[a-z0-9]+", f"test {config.name()} {kind}".lower()))


def source(name: str, case: Case, kind: str, rates: Sequence[str], repeats: int, to: Path = Path()) -> str:
    """Return a file for pytest. It expects the schedule beside it, in a JSON file with the same name.

    Args:
        name: of the test, and of the file without its suffix.
        case: what the test runs.
        kind: of the anomaly.
        rates: sentences for the header.
        repeats: the number of runs.
        to: the file's folder, as the user named it.
    """
    if case.config.subject == maelstrom.SYSTEM:
        return _of_program(name, case, kind, rates, repeats, to)
    write = _of_library if kind_of(case.config).has_workers else _of_cluster
    return write(name, case, kind, rates, repeats, to)


def _of_cluster(name: str, case: Case, kind: str, rates: Sequence[str], repeats: int, to: Path) -> str:
    config, system = case.config, case.config.system_and_version()
    given = {key: value for key, value in config.given().items() if key not in _SET_APART}
    words = []
    if is_virtual := is_simulated(config):
        given |= {"system": system, "backend": SIMULATED, "seeds": repeats}
    else:
        of_session = {key: given.pop(key) for key in [*given] if OPTIONS[key].of_cluster}
        of_session["nemesis"] = tuple(dict.fromkeys(step.kind for step in case.steps))
        words = [f"--cluster-system={system}", *pytest_words(of_session)]
    arguments = [f"{key}={python_literal(value)}" for key, value in given.items()]
    arguments = [python_literal(config.workload), _SCHEDULE, *arguments]
    call = ["run_workload(", *(f"    {each}," for each in arguments), ")"]
    body = call if is_virtual else [f"for _ in range({repeats}):", *(f"    {line}" for line in call)]
    header = "\n".join([f"{system}, workload {config.workload}: {kind}.", "", *rates, ""])
    is_shipped = config.system in SYSTEMS  # a user's file or module is found only from the folder of the run
    where = "its folder" if is_shipped else "the folder where you ran shrink"
    path = f"{name}.py" if is_shipped else str(to / f"{name}.py")
    header += f"\n`kingslayer shrink` wrote this test. Run it in {where} with:\n\n    "
    header += command_line(["pytest", path, *words])
    return _file(header, f"{name}(run_workload)", repeats, body)


def _of_program(name: str, case: Case, kind: str, rates: Sequence[str], repeats: int, to: Path) -> str:
    """Return a test with the fixture `maelstrom`."""
    options = maelstrom.Options.of(case.config)
    given = options.given() | {"time_limit": options.time_limit, "nodes": options.node_count or options.nodes}
    given = {key: value for key, value in given.items() if key not in ("bin", "node_count", "nemesis", "schedule")}
    arguments = [*map(python_literal, (options.bin, *options.args)), _SCHEDULE]
    arguments += [f"{key}={python_literal(value)}" for key, value in given.items()]
    body = [f"for _ in range({repeats}):", "    maelstrom(", *(f"        {each}," for each in arguments), "    )"]
    header = "\n".join([f"{options.bin}, workload {options.workload}: {kind}.", "", *rates, ""])
    header += "\n`kingslayer shrink` wrote this test. Run it in the folder where you ran shrink with:\n\n    "
    return _file(header + command_line(["pytest", to / f"{name}.py"]), f"{name}(maelstrom)", repeats, body)


def _file(header: str, signature: str, repeats: int, body: Sequence[str]) -> str:
    lines = [
        python_docstring(f"{header}\n"),
        "\nfrom pathlib import Path\n\n",
        f"def {signature}:",
        f'    """At that rate, {repeats} runs miss the anomaly less than once in 100 times."""',
        *(f"    {line}" for line in body),
    ]
    return "\n".join(lines) + "\n"


def _of_library(name: str, case: Case, kind: str, rates: Sequence[str], repeats: int, to: Path) -> str:
    """Return a test that starts the user's own test, with the settings of a case."""
    folder = os.path.relpath(Path.cwd(), to.resolve())
    settings = msgspec.to_builtins(Variation.of(case.config))
    del settings["schedule"]
    header = "\n".join([f"{settings['check']}: {kind}.", "", *rates, "", "`kingslayer shrink` wrote this test.", ""])
    words = ", ".join(map(python_literal, python_arguments(case.config)))
    return f"""{python_docstring(header)}

import json
import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve()
FOLDER = HERE.parent / {python_literal(folder)}
COMMAND = [sys.executable, {words}]
SETTINGS = {python_literal(settings)}


def {name}():
    {python_docstring(f"At that rate, {repeats} runs miss the anomaly less than once in 100 times.")}
    variation = json.dumps(SETTINGS | {{"schedule": str(HERE.with_suffix(".json"))}})
    for _ in range({repeats}):
        done = subprocess.run(COMMAND, cwd=FOLDER, env=os.environ | {{"{VARIATION}": variation}})
        assert done.returncode == 0
"""
