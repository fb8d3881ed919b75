"""The shipped suite and campaigns on released systems, in combinations that are valid: see docs/findings.md."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer.harness.run.store import RunFolder
from tests import inner
from tests.chance import CAUSES, Unlucky
from tests.support.real.inner_pytest import passed
from tests.support.real.judged import COMMAND

pytestmark = pytest.mark.soak

MAIN = "register or lock or election or task-claim"
LEFT_OUT = "lease or txn-register or bank"
"""etcd takes leases away too early. Of the workloads with transactions, one is enough here."""


@pytest.mark.docker
@pytest.mark.parametrize("part", [f"({MAIN})", f"not ({MAIN})"], ids=["main", "rest"])
def test_the_shipped_suite_passes_on_etcd(tmp_path: Path, part: str) -> None:
    """Each workload is valid on five nodes in containers, under five families of faults."""
    cluster = ("--cluster=5", "--cluster-backend=docker", "--cluster-nemesis=partition,kill,power,clock,packets")
    chosen = ("--pyargs", "kingslayer.workloads.suite", "-k", f"{part} and not ({LEFT_OUT})")
    assert len(passed(tmp_path, tmp_path, *cluster, *chosen, limit_s=7)) >= 4


@pytest.mark.netns
@pytest.mark.parametrize(
    "words",
    [
        "zookeeper --workload lock,election,watch --nemesis partition,kill --time-limit 10 --interval 4",
        "consul nats --workload register,append --nemesis none --time-limit 5 --jobs 2",
    ],
    ids=["zookeeper", "consul and nats"],
)
def test_a_campaign_is_valid(tmp_path: Path, words: str) -> None:
    """No run accuses its system; a campaign with an anomaly in any of its runs ends with 1."""
    argv = [COMMAND, "campaign", *words.split(), "--nodes", "3", "--rate", "200", "--backend", "netns"]
    done = inner.run(argv, cwd=tmp_path, capture_output=True, text=True)
    summaries = [RunFolder(path.parent).summary() for path in tmp_path.glob("store/*/[0-9]*/verdict.json")]
    causes = [each.cause for each in summaries if each.verdict != "valid"]
    if causes and all(cause in CAUSES for cause in causes):
        raise Unlucky(done.stderr + done.stdout, causes[0])
    assert done.returncode == 0, done.stderr + done.stdout
