"""The command tests three real nodes under a fault, on each backend."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer.clusters.cache import cache_folder
from tests.integration.judged import judged
from tests.integration.ssh_hosts import ssh_hosts

RUN = ("etcd", "--nodes", "3", "--nemesis", "partition", "--rate", "100", "--seed", "1")


def assert_valid(folder: Path, *where: str) -> None:
    """Do a run that must be valid, with faults that were verified."""
    _, summary = judged(folder, *RUN, *where, limit_s=5, interval_s=2, ok=50)
    assert summary["faults"]
    assert all(fault["verified"] for fault in summary["faults"])


def test_a_run_on_this_machine_is_valid(tmp_path: Path, backend_name: str) -> None:
    """etcd is valid in containers and in network namespaces."""
    assert_valid(tmp_path, "--backend", backend_name)


@pytest.mark.docker
def test_a_run_over_ssh_is_valid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd is valid on hosts with an SSH server, which are containers here."""
    names = ("lab1", "lab2", "lab3")
    with ssh_hosts(names, tmp_path):
        monkeypatch.setenv("XDG_CACHE_HOME", str(cache_folder().parent))
        monkeypatch.setenv("HOME", str(tmp_path))
        assert_valid(tmp_path, "--hosts", ",".join(names))
