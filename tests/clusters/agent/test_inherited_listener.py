"""Under a seccomp listener that the harness has inherited, as in WSL 2 with a mirrored network."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.harness.session.pool.children import COMMAND
from tests.wording import gives

pytestmark = pytest.mark.real

UNDER_LISTENER = """
import socket, subprocess, sys
from kingslayer.clusters.agent import rights, seccomp
assert not seccomp.obstacle()
rights.LIBC.prctl(rights.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
ours, theirs = socket.socketpair()
seccomp.install_filter({}, ours)
sys.exit(subprocess.call(sys.argv[1:]))
"""


@pytest.mark.netns
def test_a_crash_point_is_refused_before_the_run(tmp_path: Path) -> None:
    """The error names the fault and WSL's setting."""
    words = ["run", "coordinator", "--backend", "netns", "--nemesis", "crash-point"]
    argv = [sys.executable, "-c", UNDER_LISTENER, *COMMAND, *words]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 2, done.stderr
    assert gives(done.stderr, "crash-point", "networkingMode")
