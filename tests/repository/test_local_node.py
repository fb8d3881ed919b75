"""The servers of the contract tests end with these tests, however those end."""

from __future__ import annotations

import os
import select
import subprocess
import sys
from pathlib import Path
from typing import Final

TESTS: Final = """
import asyncio, pathlib, sys
from tests.support.local.local_node import LocalNode

node = LocalNode(pathlib.Path(sys.argv[1]))
print(asyncio.run(node.start(["sleep", "600"])), flush=True)
input()
"""


def test_a_server_ends_with_tests_that_are_killed(tmp_path: Path) -> None:
    """Nobody is left who could stop it."""
    argv = [sys.executable, "-c", TESTS, str(tmp_path)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as tests:
        assert tests.stdout is not None
        server = os.pidfd_open(int(tests.stdout.readline()))
        tests.kill()
    try:
        assert select.select([server], [], [], 10) == ([server], [], []), "the server still runs"
    finally:
        os.close(server)
