"""A growth finds a bug behind a limit in bytes, and stays within the limits that a server shows."""

import shutil

import pytest

from kingslayer.harness.run.store import RunFolder
from tests.clusters.systems.described.test_described import kingslayer
from tests.source import ROOT

pytestmark = [pytest.mark.real, pytest.mark.netns]

DESCRIPTION = """
[server]
start = "python3 sized_server.py MODE {ip}"
ready = 7000
[client]
port = 7000
[client.register]
read = { request = "POST /", json = { key = "{key}" }, result = "/value", no = 404 }
write = { request = "POST /", json = { key = "{key}", value = "{value}" } }
"""


@pytest.mark.parametrize(
    ("mode", "exit_code"), [("reads-one-mib", 1), ("has-quota", 0), ("shortens", 0), ("wants-numbers", 0)]
)
def test_only_lost_data_is_accused(mode, exit_code, tmp_path):
    """The state of each server grows before its restart, if need be by its keys."""
    shutil.copy(ROOT / "tests/data/sized_server.py", tmp_path)
    (tmp_path / "kingslayer.toml").write_text(DESCRIPTION.replace("MODE", mode))
    done = kingslayer(tmp_path, "run", "--nodes=1", "--nemesis=large-log", "--rate=50", "--concurrency=4", "--seed=1")
    assert done.returncode == exit_code, done.stdout + done.stderr

    growth, _kill = RunFolder(tmp_path / "store/latest").history().faults
    assert growth.healed["bytes"] > 50_000
