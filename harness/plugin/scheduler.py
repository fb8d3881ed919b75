"""Says where the runs of a session execute: here, or on the dask workers of `--cluster-scheduler`."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pytest

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.clusters.packages.shipment import UnlistedFiles
from kingslayer.harness.plugin import options
from kingslayer.harness.session.pool.headroom import Headroom, cpus
from kingslayer.harness.session.pool.place import ExecutorConfig, Fleet, connect
from kingslayer.harness.session.pool.pool import MANY_RUNS
from kingslayer.platforms.needs import require_posix

FLAG: Final = "--cluster-scheduler"
JOBS_MAX: Final = 16
"""The maximum number of parallel clusters. More would save little time, and could exhaust memory at start-up."""
_FLEET: Final = pytest.StashKey[Fleet]()


def address_of(config: pytest.Config) -> str:
    """Return the scheduler's address; an empty string if the runs stay on this machine."""
    return options.value(config, FLAG) or ""


def executor_of(config: pytest.Config, jobs: int) -> ExecutorConfig:
    """Return where the session's runs execute: on its dask workers, or here with `jobs` at a time."""
    return ExecutorConfig(jobs, address_of(config), config.stash.get(_FLEET, None))


def jobs_of(config: pytest.Config) -> int | None:
    """Return the value of `--cluster-jobs`. Raise pytest.UsageError if it is wrong."""
    jobs = options.value(config, "--cluster-jobs")
    if jobs is not None and not (jobs.isdecimal() and int(jobs)):
        raise pytest.UsageError(f"--cluster-jobs={jobs} is not valid: give a whole number of 1 or more")
    return int(jobs) if jobs else None


def headroom(*, is_single_node: bool = False) -> Headroom:
    """Return what lets the number of clusters follow the machine's load."""
    return Headroom(cpus(), jobs_max=JOBS_MAX, is_single_node=is_single_node)


def log(line: str) -> None:
    """Tell the user about the workers. A session prints each of these lines once."""
    logging.getLogger(options.__name__).warning("%s", line)


def require_scheduler(config: pytest.Config) -> None:
    """Connect to the session's scheduler, if it has one. If that fails, end the session before its first test."""
    if not address_of(config) or config.option.collectonly:
        return
    uses_xdist = getattr(config.option, "tx", None)
    if uses_xdist:
        raise pytest.UsageError(f"{FLAG} cannot be used with pytest-xdist\n  hint: add -n 0; dask shares the runs out")
    try:
        require_posix(MANY_RUNS)
        fleet = connect(address_of(config), log)
    except HarnessError as error:
        raise pytest.UsageError(str(error).replace("--scheduler", FLAG)) from None
    config.stash[_FLEET] = fleet
    config.add_cleanup(fleet.close)

    try:
        fleet.read_build(config.stash[options.SESSION_CONFIG])
    except UnlistedFiles as error:
        pytest.exit(str(error), returncode=error.exit_code)
    except HarnessError as error:
        raise pytest.UsageError(str(error)) from None


@contextmanager
def exit_if_lost(address: str) -> Iterator[None]:
    """End the session if the scheduler or its workers are gone. No test is to blame, and the session can resume."""
    try:
        yield
    except ClusterError as error:
        if not address:
            raise
        pytest.exit("; ".join(filter(None, [error.message, error.hint])), returncode=error.exit_code)
