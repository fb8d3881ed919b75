"""Generates the source code of the regression test for a shrunk run."""

from __future__ import annotations

import os
import re
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.batch.shrink.result import RegressionPlan
from kingslayer.harness.subjects.cluster.registry import is_simulated
from kingslayer.harness.subjects.kinds import kind_of
from kingslayer.harness.subjects.maelstrom import options as maelstrom
from kingslayer.harness.subjects.shared.kind import python_arguments
from kingslayer.harness.subjects.shared.variation import VARIATION, Variation
from kingslayer.options.config import OPTIONS, pytest_words
from kingslayer.reports.words import amount
from kingslayer.text.quoting import command_line, python_docstring, python_literal

WIDTH: Final = 110
_SCHEDULE: Final = 'schedule=Path(__file__).with_suffix(".toml")'
_SET_APART: Final = ("workload", "nemesis", "interval", "schedule")
"""The run options that the generated test does not pass as plain keyword arguments."""


def name_of(run: str, kind: str) -> str:
    """Return a name for the test and its files, such as test_etcd_3_5_1_watch_missed_change."""
    return "_".join(re.findall("[a-z0-9]+", f"test {run} {kind}".lower()))


def source(name: str, test: RegressionPlan, header: Sequence[str], to: Path = Path()) -> str:
    """Return the source of a pytest file. It reads its faults from a TOML file with the same stem.

    Args:
        name: the test's name and the file's stem.
        test: the test case to run, and the number of runs.
        header: the first lines of the file's docstring.
        to: the file's folder, as the user named it.
    """
    config = test.case.config
    write = _of_library if kind_of(config).has_workers else _of_cluster
    wrapped = (part for line in header for part in textwrap.wrap(line, WIDTH, break_on_hyphens=False) or [""])
    text = "\n".join([*wrapped, "", "`kingslayer shrink` wrote this test."])
    return (_of_program if config.subject == maelstrom.SYSTEM else write)(name, test, text, to)


def _test_docstring(test: RegressionPlan) -> str:
    """Return the generated test's docstring, which states how likely the test is to miss the anomaly."""
    runs, episodes = amount(test.runs, "run"), amount(test.case.tries, "episode")
    what = f"{runs} of {episodes}" if test.case.is_repeated else runs
    often = "less than once" if test.miss < 0.01 else f"about {amount(round(100 * test.miss), 'time')}"
    return python_docstring(f"With {what}, this test misses the anomaly {often} in 100.")


def _again(runs: int, lines: Sequence[str]) -> Sequence[str]:
    return lines if runs == 1 else [f"for _ in range({runs}):", *(f"    {line}" for line in lines)]


def _of_cluster(name: str, test: RegressionPlan, header: str, to: Path) -> str:
    config, system = test.case.config, test.case.config.system_and_version()
    given = {key: value for key, value in config.given().items() if key not in _SET_APART}
    words = []
    if is_virtual := is_simulated(config):
        given |= {"system": system, "backend": SIMULATED, "seeds": test.runs}
    else:
        of_session = {key: given.pop(key) for key in [*given] if OPTIONS[key].of_cluster}
        of_session["nemesis"] = tuple(dict.fromkeys(step.kind for step in test.case.steps))
        words = [f"--cluster-system={system}", *pytest_words(of_session)]
    arguments = [f"{key}={python_literal(value)}" for key, value in given.items()]
    arguments = [python_literal(config.workload), _SCHEDULE, *arguments]
    call = ["run_workload(", *(f"    {each}," for each in arguments), ")"]
    is_shipped = config.system in SYSTEMS  # a user's file or module is found only from the folder of the run
    where = "its folder" if is_shipped else "the folder where you ran shrink"
    path = f"{name}.py" if is_shipped else str(to / f"{name}.py")
    header += f" Run it in {where} with:\n\n    "
    header += command_line(["pytest", path, *words])
    return _file(header, f"{name}(run_workload)", test, _again(1 if is_virtual else test.runs, call))


def _of_program(name: str, test: RegressionPlan, header: str, to: Path) -> str:
    """Return the source of a regression test for a Maelstrom program."""
    options = maelstrom.Options.of(test.case.config)
    given = options.given() | {"time_limit": options.time_limit, "nodes": options.node_count or options.nodes}
    given = {key: value for key, value in given.items() if key not in ("bin", "node_count", "nemesis", "schedule")}
    arguments = [*map(python_literal, (options.bin, *options.args)), _SCHEDULE]
    arguments += [f"{key}={python_literal(value)}" for key, value in given.items()]
    body = _again(test.runs, ["maelstrom(", *(f"    {each}," for each in arguments), ")"])
    header += " Run it in the folder where you ran shrink with:\n\n    "
    return _file(header + command_line(["pytest", to / f"{name}.py"]), f"{name}(maelstrom)", test, body)


def _file(header: str, signature: str, test: RegressionPlan, body: Sequence[str]) -> str:
    lines = [
        python_docstring(f"{header}\n"),
        "\nfrom pathlib import Path\n\n",
        f"def {signature}:",
        f"    {_test_docstring(test)}",
        *(f"    {line}" for line in body),
    ]
    return "\n".join(lines) + "\n"


def _of_library(name: str, test: RegressionPlan, header: str, to: Path) -> str:
    """Return the source of a regression test for a library, which reruns the user's test with the shrunk settings."""
    folder = os.path.relpath(Path.cwd(), to.resolve())
    settings = msgspec.to_builtins(Variation.of(test.case.config))
    del settings["schedule"]
    header += "\n"
    words = ", ".join(map(python_literal, python_arguments(test.case.config)))
    return f"""{python_docstring(header)}

import json
import os
import shutil
import subprocess
import sys
import uuid
from pathlib import Path

HERE = Path(__file__).resolve()
FOLDER = HERE.parent / {python_literal(folder)}
COMMAND = [sys.executable, {words}]
SETTINGS = {python_literal(settings)}


def {name}():
    {_test_docstring(test)}
    for _ in range({test.runs}):
        store = FOLDER / "store" / f"regression-{{uuid.uuid4().hex[:8]}}"
        variation = json.dumps(SETTINGS | {{"schedule": str(HERE.with_suffix(".toml")), "store": str(store)}})
        done = subprocess.run(COMMAND, cwd=FOLDER, env=os.environ | {{"{VARIATION}": variation}})
        verdicts = {{json.loads(path.read_bytes())["verdict"] for path in store.glob("*/*/verdict.json")}}
        assert verdicts, f"the check {{SETTINGS['check']}} did not run: was its test skipped, or its class renamed?"
        assert (verdicts, done.returncode) == ({{"valid"}}, 0)
        shutil.rmtree(store)
"""
