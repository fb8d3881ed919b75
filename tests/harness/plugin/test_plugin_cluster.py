"""The pytest plugin on real etcd nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.plugin.test_plugin_on_nodes import TESTS
from tests.support.real.inner_pytest import passed

pytestmark = pytest.mark.soak

RUNS = '''
import pytest

from kingslayer import AnomalyFound


def test_reads_that_may_be_stale(run_workload):
    """etcd's serializable reads are not linearizable."""
    with pytest.raises(AnomalyFound, match=r" on key .*\\nINVALID: "):
        run_workload("register", nemesis="partition", options={"reads": "serializable"}, time_limit=16)


def test_promises(run_workload, each_workload, each_nemesis):
    faults = run_workload(each_workload, nemesis=each_nemesis).summary.faults
    assert {fault.verified for fault in faults} == {True}
'''


def test_plugin(backend_name: str, tmp_path: Path) -> None:
    """In one session a run is valid, stale reads are found in another one, and a test controls the nodes itself."""
    (tmp_path / "test_etcd.py").write_text(TESTS + RUNS)
    options = ("--cluster=3", f"--cluster-backend={backend_name}", "--cluster-nemesis=partition,kill")
    assert len(passed(tmp_path, tmp_path, *options, "-k", "stale or hand or promises and set", limit_s=6)) == 3
