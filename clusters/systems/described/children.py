"""How the user's programs are started on this host: in a session of their own, and killed when the harness dies."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from functools import cache, partial
from typing import Any

from kingslayer.clusters.agent.processes import die_with


def as_child(argv: Sequence[str]) -> tuple[list[str], dict[str, Any]]:
    """Return the command line and the options of Popen for such a program.

    Starting it blocks the event loop. With preexec_fn that takes several times as long, because Python must copy the
    whole harness. So setpriv is used where it exists.
    """
    if prefix := _setpriv():
        return [*prefix, *argv], {"start_new_session": True}
    return [*argv], {"start_new_session": True, "preexec_fn": partial(die_with, os.getpid())}


@cache
def _setpriv() -> Sequence[str]:
    """Return the words that let a command die with its parent; none if setpriv is missing, or is that of BusyBox."""
    if not (program := shutil.which("setpriv")):
        return ()
    words = (program, "--pdeathsig", "KILL", "--")
    return () if subprocess.run([*words, "true"], capture_output=True).returncode else words  # noqa: S603
