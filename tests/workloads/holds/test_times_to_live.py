"""A verdict does not depend on the time to live, and a valid one claims only what the history shows."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from kingslayer import Definite
from kingslayer.clusters.systems.memory import Memory
from kingslayer.clusters.systems.memory.clients import MemoryLock
from kingslayer.options.config import RunConfig
from tests.harness.virtual_runs import run
from tests.wording import gives


def summary_of(folder, workload, ttl_s, system="memory", time_limit_s=None, **options):
    config = RunConfig(
        system=system,
        workload=workload,
        nodes=3,
        concurrency=6,
        nemesis=(),
        rate=20,
        seed=1,
        time_limit_s=time_limit_s or 6 * ttl_s,
        options={"ttl_s": str(ttl_s), "keys": "2", **options},
    )
    return run(config, folder)[0]


@pytest.mark.parametrize(("workload", "bug"), [("election", "leader-never-ends"), ("lock", "lock-never-expires")])
@pytest.mark.parametrize("ttl_s", [1, 6])
def test_stuck_is_found_at_any_time_to_live(workload, bug, ttl_s, tmp_path):
    """The last phase lasts as long as the proof needs."""
    summary = summary_of(tmp_path, workload, ttl_s, time_limit_s=12 * ttl_s, bug=bug)
    assert "stuck" in {anomaly.kind for anomaly in summary.anomalies}


def test_a_watch_may_last_longer_than_the_timeout(tmp_path):
    """An election with a long time to live is valid, and its watches of 1.5 s succeed."""
    config = RunConfig(
        system="memory", workload="election", nemesis=(), rate=20, time_limit_s=5, options={"ttl_s": "6"}
    )
    summary, history = run(config, tmp_path)
    assert summary.verdict == "valid"
    assert {operation.outcome for operation in history.operations(("watch",))} == {"ok"}


def test_a_time_to_live_may_be_over_before_the_holder_writes(tmp_path):
    """No write to the guarded resource succeeds, and the grants are evidence all the same."""
    config = RunConfig(
        system="memory", workload="lock", nemesis=(), rate=100, time_limit_s=5, options={"ttl_s": "0.01"}
    )
    summary, history = run(config, tmp_path)
    assert sum(operation.outcome == "fail" for operation in history.operations(("write",))) >= 50
    assert summary.verdict == "valid"


class BriefLock(MemoryLock):
    """It has no fencing tokens, and refuses more than 2 s."""

    async def acquire(self, key, ttl_s):
        return await self.try_acquire(key, ttl_s)

    async def try_acquire(self, key, ttl_s):
        if ttl_s > 2:
            raise Definite("too long")
        return replace(await super().try_acquire(key, ttl_s), token=None)


class Brief(Memory):
    def _facet(self, name, node, options):
        return BriefLock(self._replicas, self._replica(node))


def test_a_time_to_live_that_is_never_granted_proves_nothing(tmp_path):
    """The run is neither stuck nor valid, and the reason names the option."""
    summary = summary_of(tmp_path, "lock", 3, f"{__name__}:Brief")
    assert (summary.verdict, gives(summary.reasons, "ttl_s")) == ("unknown", True)


def test_tokens_are_claimed_only_where_there_are_some(tmp_path):
    """A lock without fencing tokens is valid, and its result does not speak of them."""
    (tmp_path / "other").mkdir()
    assert gives(" ".join(summary_of(tmp_path / "other", "lock", 1).proved), "fencing tokens")
    without = summary_of(tmp_path, "lock", 1, f"{__name__}:Brief")
    assert (without.verdict, "token" in " ".join(without.proved)) == ("valid", False)


@pytest.mark.parametrize(("time_limit_s", "was_seen"), [(0.9, False), (40, True)])
def test_expiry_is_claimed_only_where_one_was_seen(time_limit_s, was_seen, tmp_path):
    """A run that is shorter than the time to live says so."""
    summary = summary_of(tmp_path, "lock", 3, time_limit_s=time_limit_s)
    assert ("no lock outlived" in " ".join(summary.proved)) == was_seen
    assert any("no expiries" in check.why for check in summary.checks) != was_seen
