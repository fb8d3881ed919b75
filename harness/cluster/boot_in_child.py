"""Boots a system once in a child process, to learn what no description says.

A boot starts threads or enters namespaces. After that, this process could no longer choose its backend.
"""

from __future__ import annotations

import functools
import os
import signal
import subprocess
import sys
from typing import Final, NamedTuple

import msgspec

from kingslayer.clusters.packages.fetch import progress
from kingslayer.options.config import RunConfig

NO_DATA: Final = "the nodes stored no data"
"""The child's line of output, if that is true."""
GRANT: Final = "to grant more: "
"""Begins the child's line of output about a failed boot in Docker that a hidden file may explain."""
_TRIAL_BOOT: Final = f"import sys; sys.path[:] = sys.argv[1:]; from {__package__}.trial_boot import main; main()"
_PROGRESS_S: Final = 15.0
"""Unlike a download, the trial is part of every session, so it reports less often."""


class Booted(NamedTuple):
    """What a trial boot has shown.

    Attributes:
        failure: why it failed; "" if it worked.
        may_keep_data: False if no node had written a file after some load and a clean shutdown.
        how_to_grant: the advice about `files`, if a file that Docker hides may be the cause of the failure.
    """

    failure: str = ""
    may_keep_data: bool = True
    how_to_grant: str = ""


def try_boot(config: RunConfig, backend: str, purpose: str) -> Booted:
    """Boot a run's system on a backend, and remove it. `purpose` is shown meanwhile."""
    # Leave out what differs between the runs of a session, so that they share one trial.
    boot = RunConfig(
        system=config.system,
        version=config.version,
        nodes=config.nodes,
        options=config.options,
        backend=backend,
        has_open_view=config.has_open_view,
        seed=0,
    )
    key = msgspec.json.encode(boot), os.getcwd()
    if key not in _tried:
        _tried[key] = _boot(*key, purpose)
    return _tried[key]


_tried: Final[dict[tuple[bytes, str], Booted]] = {}


def _boot(config: bytes, folder: str, purpose: str) -> Booted:
    """Run trial_boot.py in a child process, with a RunConfig as JSON on its stdin, and return what it found."""
    from kingslayer.clusters.processes.trees import die_with  # Windows cannot import it

    # Unlike `subprocess.run`, this does not kill the child after Ctrl-C, so the child can remove its containers.
    with (
        subprocess.Popen(  # noqa: S603
            [sys.executable, "-c", _TRIAL_BOOT, *map(str, sys.path)],
            cwd=folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            preexec_fn=functools.partial(die_with, os.getpid(), signal.SIGTERM),
        ) as child,
        progress(purpose, _PROGRESS_S),
    ):
        output, errors = child.communicate(config)

    if child.returncode == 0:
        return Booted(may_keep_data=NO_DATA.encode() not in output.splitlines())
    lines = errors.decode(errors="replace").strip().splitlines()
    failure = lines[-1] if lines else f"the trial ended with exit code {child.returncode}"
    advice = (line for line in output.decode(errors="replace").splitlines() if line.startswith(GRANT))
    return Booted(failure, how_to_grant=next(advice, "").removeprefix(GRANT))
