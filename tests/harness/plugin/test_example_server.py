"""The server of examples/ keeps what it acknowledged when its log cannot be written."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.wording import gives

EXAMPLES = Path(__file__).parents[3] / "examples"

PRIMARY = """
import asyncio, resource
from kv_server import Primary

primary = Primary("log")

def handle(*request):
    return asyncio.run(primary.handle(*request))
"""
FULL = f"""{PRIMARY}
resource.setrlimit(resource.RLIMIT_FSIZE, (1000, 1000))
for number in range(1000):
    handle("write", "k", number)
    print(number, flush=True)
"""
RESTARTED = f"""{PRIMARY}
print(handle("read", "k")[1])
handle("write", "k", "new")
primary = Primary("log")
assert handle("read", "k") == (True, "new")
"""


def python(code: str, folder: Path) -> tuple[int, list[str]]:
    """Run code that uses the example's server; return its exit code and the lines that it printed."""
    argv = [sys.executable, "-B", "-c", code]
    done = subprocess.run(argv, cwd=folder, env={"PYTHONPATH": str(EXAMPLES)}, stdout=subprocess.PIPE, text=True)
    return done.returncode, done.stdout.splitlines()


def test_a_full_disk_ends_the_server(tmp_path: Path) -> None:
    """The server ends when there is no room for a record, and its next start finds the last acknowledged write."""
    code, (*acknowledged, message) = python(FULL, tmp_path)
    assert code == 1
    assert gives(message, "log", "File too large")
    assert not (tmp_path / "log").read_text().endswith("\n")
    assert python(RESTARTED, tmp_path) == (0, [acknowledged[-1]])


def test_a_torn_record_is_dropped(tmp_path: Path) -> None:
    """A record that a crash cut short counts as never written, and the next one does not continue it."""
    (tmp_path / "log").write_text('{"k": 1}\n{"k": 2')
    assert python(RESTARTED, tmp_path) == (0, ["1"])
    assert (tmp_path / "log").read_text() == '{"k": 1}\n{"k": "new"}\n'
