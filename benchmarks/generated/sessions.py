"""Runs pytest and kingslayer for pairs.py, in any release. Each line of stdin is a command, and gets its exit code.

A command runs in a fork of this process, which saves the imports.
"""

import gc
import json
import os
import resource
import sys
import tempfile
from pathlib import Path

import pytest

import kingslayer.harness.plugin.summary
import kingslayer.reports.html  # noqa: F401
import tests.support.generated.builds  # noqa: F401
from kingslayer import RunConfig
from kingslayer.harness.cli.main import run_command
from kingslayer.harness.cluster import testbeds

CPU_S_MAX = 15
"""Some planted bugs together make the server loop for ever."""


def execute(folder, words):
    os.chdir(folder)
    log = os.open("log.txt", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(log, 1)
    os.dup2(log, 2)
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S_MAX, CPU_S_MAX))
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    sys.argv = words
    code = pytest.main(["-p", "kingslayer.harness.plugin", *words[1:]]) if words[0] == "pytest" else run_command()
    sys.stdout.flush()
    return int(code)


with tempfile.TemporaryDirectory() as store:  # a first run loads the checkers, and compiles the report's templates
    for workload in ("lock", "task-claim"):
        testbeds.run(RunConfig(system="memory", workload=workload, time_limit_s=1, rate=50), Path(store))
gc.freeze()

for line in sys.stdin:
    child = os.fork()
    if not child:
        os._exit(execute(*json.loads(line)))
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
