"""The source uses only what the standard library has on macOS and Windows, by the types that mypy has for them.

A whole run of mypy takes most of a minute for each system. So mypy gets one small file with each name that the source
takes from these modules. `mypy --platform darwin` shows the same mistakes in their places.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections import defaultdict
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

import pytest

from tests.source import ROOT, product_files

MODULES = {"errno", "fcntl", "grp", "mmap", "os", "pwd", "resource", "select", "signal", "socket", "time"}
NEED_LINUX = (
    "clusters/agent/*",
    "clusters/backends/bypass.py",  # elsewhere, the engine's containers are never nodes of this process
    "clusters/backends/host_view.py",
    "clusters/backends/namespaces.py",
    "clusters/backends/netns.py",
    "src/kingslayer/addons/ssh/*",
    "clusters/systems/described/postgres_front.py",  # it runs only on a node
    "harness/session/pool/headroom.py",  # only behind its can_look()
    "harness/sandboxes/exact/*",
    "harness/cluster/sandboxed/container.py",
    "harness/cluster/sandboxed/frozen.py",
    "harness/cluster/sandboxed/guest.py",
    "src/kingslayer/addons/libraries/jobs/*",
    "src/kingslayer/addons/libraries/library/fork_server.py",
    "src/kingslayer/addons/libraries/library/processes.py",
)
NEED_POSIX = (
    "clusters/packages/*",
    "clusters/processes/own_hosts.py",
    "clusters/processes/supervisor.py",
    "clusters/systems/shared/builds.py",
    "harness/session/pool/children.py",
    "harness/session/pool/forker.py",
    "harness/session/pool/pool.py",
    "harness/session/pool/warm.py",
    "src/kingslayer/addons/maelstrom/*",
    "src/kingslayer/addons/libraries/shared/kind.py",
    "src/kingslayer/platforms/processes.py",
    "src/kingslayer/addons/team/*",
)
"""What leads into these modules first calls `require_linux` or `require_posix`."""


@cache
def names_in(path: Path) -> set[str]:
    """Return what a file takes from MODULES, such as "os.fork"."""
    source = (ROOT / path).read_text()
    imported = MODULES & set(re.findall(r"^ *(?:import|from) (\w+)", source, re.MULTILINE))
    found = set()
    for node in ast.walk(ast.parse(source)) if imported else ():
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in imported:
            found.add(f"{node.value.id}.{node.attr}")
        elif isinstance(node, ast.ImportFrom) and node.module in imported:
            found |= {f"{node.module}.{each.name}" for each in node.names}
    return found


@pytest.mark.parametrize(
    ("platform", "left_out", "control"),
    [("darwin", NEED_LINUX, "os.sched_getaffinity"), ("win32", NEED_LINUX + NEED_POSIX, "signal.SIGKILL")],
    ids=["macos", "windows"],
)
def test_portable_modules_use_portable_names(platform: str, left_out: tuple[str, ...], control: str) -> None:
    """Whatever else they need, they take from kingslayer.platforms."""
    users = defaultdict(list, {control: []})
    for path in product_files():
        if not any(fnmatch(str(path), each) for each in left_out):
            for name in names_in(path):
                users[name].append(str(path))
    lines = [f"import {', '.join(sorted(MODULES))}", *sorted(users)]
    options = ["--config-file=", "--no-site-packages", f"--platform={platform}", f"--cache-dir=.mypy_cache/{platform}"]
    argv = [sys.executable, "-m", "mypy", *options, "-c", "\n".join(lines)]
    said = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True).stdout
    missing = [lines[int(line) - 1] for line in re.findall(r":(\d+): error: Module has no attribute", said)]
    assert {name: users[name] for name in missing} == {control: []}, "use kingslayer.platforms for these"
