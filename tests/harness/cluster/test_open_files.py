"""The limit on open files: raised as far as it goes, and too low a one is an error before anything starts."""

from __future__ import annotations

import subprocess
import sys

CODE = """
import resource, sys
from kingslayer.options.config import RunConfig
from kingslayer.api.errors import ClusterError
from kingslayer.harness.cluster.open_files import allow_open_files

resource.setrlimit(resource.RLIMIT_NOFILE, (40, 300))
allow_open_files(RunConfig(system="etcd", concurrency=200))
print(resource.getrlimit(resource.RLIMIT_NOFILE))
allow_open_files(RunConfig(system="etcd", concurrency=400, client_processes=2))
try:
    allow_open_files(RunConfig(system="etcd", concurrency=201))
except ClusterError as error:
    print(error)
"""


def test_the_limit(wording) -> None:
    """The user's limit holds for each process, so client processes share the connections."""
    printed = subprocess.run([sys.executable, "-c", CODE], capture_output=True, text=True, check=True).stdout
    limits, *refusal = printed.splitlines()
    assert limits == "(300, 300)"
    wording(refusal, 201, 301, 300, "ulimit -n 602")
