"""Whole runs that once passed although something bad had happened. tests/harness/run/test_matrix.py has others."""

import asyncio
from functools import partial

import pytest

from kingslayer import Definite, Indefinite, NotLeader
from kingslayer.clusters.systems.shared.members import MemberSystem
from kingslayer.history.causes import Cause, gravest
from kingslayer.history.takeovers import reigns_in
from tests import virtual_time
from tests.checkers.histories import SECOND_NS, history, status
from tests.harness.cluster.driving import test_progress
from tests.harness.cluster.driving.test_progress import fault, kinds
from tests.harness.evidence_systems import HangsInChange, Intercepted, Memory, now_s

run = partial(test_progress.run, module="run.test_wrong_verdicts", nodes=3)


class RefusesActions(Memory):
    async def snapshot(self, node):
        raise Definite("status 404")

    actions = {"snapshot": snapshot}  # noqa: RUF012


class FailsInChange(HangsInChange):
    """After the removal of a member was asked for, every request ends with an error of unknown outcome."""

    async def call(self, name, method, *args):
        if self.restarted_s is not None:
            await asyncio.sleep(0.05)
            raise Indefinite("status 500")
        return await method(*args)


class FollowerHangs(Intercepted):
    """Only the leader is ready. A follower that was restarted never answers again."""

    def _facet(self, name, node, options):
        facet = super()._facet(name, node, options)
        if node.name == "n1":
            return facet

        async def refuse(*_):
            await asyncio.sleep(0.05)
            raise OSError("refused") if node.starts > 1 else NotLeader(leader="n1")

        facet.read = facet.write = facet.cas = refuse
        return facet

    async def ready(self, node):
        return node.name == "n1"


class WedgesAfterPause(Intercepted):
    """Nobody else is ever elected, and after the first episode has begun no write succeeds."""

    async def status(self, node):
        return type(await super().status(node))("leader" if node.name == "n1" else "follower")

    async def call(self, name, method, *args):
        self.first_s = getattr(self, "first_s", now_s())
        if name != "read" and now_s() > self.first_s + 3:
            raise Definite("leadership transfer in progress")
        return await method(*args)


class WatchesNeverFinish(Intercepted):
    """After a restart, it refuses every watch."""

    async def call(self, name, method, *args):
        return await method(*args)

    def _facet(self, *args):
        facet = super()._facet(*args)
        usual = facet.watch

        def watch(*args, **options):
            if self.restarted_s is not None:
                raise Definite("no watcher is free")
            return usual(*args, **options)

        facet.watch = watch
        return facet


def test_an_admin_action_that_was_always_refused_is_no_verified_fault(tmp_path):
    """As the run's only fault, it leaves the run without a verdict."""
    params = 'target = "one", nodes = ["n1"], actions = ["snapshot"], shares = ["links"]'
    summary = run(tmp_path, "RefusesActions", fault("admin", params=params)).summary
    assert (summary.verdict, summary.cause, [each.verified for each in summary.faults]) == (
        "error",
        Cause.FAULT_MISSED,
        [False],
    )
    assert "404" in str(summary.reasons)


def test_a_cluster_that_fails_in_a_change_of_members_is_stuck(tmp_path):
    """The cluster is stuck although the fault is not verified, and followers never say that they are followers."""
    assert kinds(run(tmp_path, "FailsInChange", fault("membership", params='target = "one", nodes = ["n3"]'))) == {
        "stuck"
    }


def test_a_follower_that_hangs_is_found_where_only_the_leader_is_ready(tmp_path):
    """A follower that hangs is found because it answered "not the leader" before its restart."""
    assert kinds(run(tmp_path, "FollowerHangs", fault(params='target = "one", nodes = ["n3"]'))) == {"never recovered"}


def test_a_scenario_that_wedges_the_cluster_is_not_merely_missed(tmp_path):
    """The suite skips a test only for the cause fault-missed, which any other missing check outranks."""
    assert "stuck" in kinds(run(tmp_path, "WedgesAfterPause", nemesis=("leader-wakes-alone",)))
    assert {gravest([Cause.FAULT_MISSED, other]) for other in Cause} == {*Cause}


def test_a_final_watch_that_never_finishes_is_stuck(tmp_path):
    """The final change succeeds, but no watch delivers it."""
    assert "stuck" in kinds(
        run(tmp_path, "WatchesNeverFinish", fault(params='target = "one", nodes = ["n3"]'), workload="watch")
    )


@pytest.mark.parametrize(
    ("told", "at"),
    [
        ("n1 leader 1; n1 follower 2; n1 leader 3", []),
        ("n1 leader 1; n2 leader 2; n1 leader 1; n2 leader 2", [1]),
        ("n1 leader 1; n2 follower 1; n2 leader 2; n1 follower 2; n1 leader 3", [2, 4]),
    ],
)
def test_only_another_node_counts_as_a_new_leader(told, at):
    """A leader that is elected again does not, and neither does a deposed one that has not heard of it."""
    parts = (each.split() for each in told.split("; "))
    events = history(
        status(node, second - 0.5, second, role, int(term)) for second, (node, role, term) in enumerate(parts)
    )
    assert [reign.since_ns for reign in reigns_in(events)[1:]] == [second * SECOND_NS for second in at]


def test_the_leader_is_asked_first_to_remove_a_member():
    """If it is cut off, it would have stepped down before its turn came."""

    class Members:
        async def status(self, node):
            if node == "n1":
                raise OSError("refused")
            return type("Status", (), {"role": "leader" if node == "n3" else "follower"})

    assert virtual_time.run(MemberSystem._leader_first(Members(), ["n1", "n2", "n3"])) == ["n3", "n1", "n2"]


class PanicsAfterRestart(Memory):
    async def start(self, node):
        await super().start(node)
        if node.starts > 1:
            node.log("panic: boom\n\ngoroutine 1 [running]:")


def test_a_line_knows_when_its_server_was_started(tmp_path):
    """A fault that only an earlier server has met does not excuse it."""
    events = run(tmp_path, "PanicsAfterRestart", fault(params='target = "one", nodes = ["n3"]')).history
    ((kill,), (line,)) = events.faults, [op.value for op in events.non_client_events if op.f == "log"]
    assert kill.heal_ns - 1000 <= line["born_ns"] <= kill.end_ns + 1000
