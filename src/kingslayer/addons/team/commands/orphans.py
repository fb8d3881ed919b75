"""Ends what a command has started when its supervisor was killed, and so cannot do that.

The command's processes are those with the variable MARK, those in the supervisor's own session, and all below them. A
watchdog, which is a shell that waits for the supervisor's end, runs platforms/processes.py to kill them.
"""

from __future__ import annotations

import os
import subprocess
import sys

from kingslayer.platforms import processes

_WATCHDOG = 'trap "" TERM INT HUP; read -r _; exec "$PYTHON" -I -S "$SCRIPT" "$MARK" "$SESSION"'
"""It has its arguments in variables, so that whoever kills by the name kingslayer spares it."""


def start_watchdog(mark: str) -> subprocess.Popen[bytes]:
    """Start a watchdog that calls `kill_family` when this process ends, unless this process kills it first."""
    variables = {"PYTHON": sys.executable, "SCRIPT": processes.__file__, "MARK": mark, "SESSION": str(os.getpid())}
    return subprocess.Popen(  # noqa: S603
        ["/bin/sh", "-c", _WATCHDOG], env=os.environ | variables, start_new_session=True,
        stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
