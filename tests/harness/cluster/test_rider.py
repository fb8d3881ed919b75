"""Several workloads on one simulated cluster. The service keeps its locks, elections and leases on one set of keys."""

import asyncio
from contextlib import closing
from functools import partial

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, Definite, UsageError
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.replay.repeating import case_of_run
from kingslayer.harness.bugs.shrink.changes import smaller
from kingslayer.harness.bugs.shrink.failure import read_failure, unshrunk
from kingslayer.harness.bugs.sightings import sightings_of
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.driving import need, pace
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.planning.beside import configs_beside, with_scenario_options
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.run.observer import Quiet
from kingslayer.history.causes import Cause
from kingslayer.history.op import NEMESIS
from kingslayer.nemesis.nemesis import Nemesis
from kingslayer.workloads.tasks.client import TaskClient

ALL = ("lock", "election", "lease", "task-claim")
SERVICE = "tests.support.generated.replicated:All"


def configs(workloads, nemesis="leader-under-fire", system=SERVICE, **options):
    common = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 30, "nemesis": nemesis}
    if nemesis == "leader-under-fire":
        options = {"conditions": "minority+long/killed", **options}
    return [configure(system, {**common, "workload": workload, "options": options}) for workload in workloads]


def together(store, runs):
    with closing(StandingCluster(testbeds.Testbed.open(runs[0], Quiet()), runs[0], store, Quiet(), None)) as cluster:
        return cluster.run_together(runs)


def verdicts(results):
    return [result.summary.verdict for result in results]


def faults_in(result):
    return [(op.f, op.type, op.key, op.value) for op in result.history.non_client_events if op.process == NEMESIS]


def intercept(monkeypatch, methods, handle):
    """Pass each call of these methods of a facet to `handle`, with its name, the real method and the arguments."""
    make = Cluster._checked_facet

    class Proxy:
        def __init__(self, client):
            self.client = client

        def __getattr__(self, name):
            method = getattr(self.client, name)
            return partial(handle, name, method) if name in methods else method

    monkeypatch.setattr(Cluster, "_checked_facet", lambda *arguments: Proxy(make(*arguments)))


@pytest.mark.parametrize("nemesis", ["leader-under-fire", "quorum-walk"])
def test_each_workload_has_its_own_history_with_all_faults(tmp_path, nemesis):
    host, *riders = results = together(tmp_path, configs(ALL, nemesis))
    assert verdicts(results) == ["valid"] * 4
    for rider in riders:
        assert faults_in(rider) == faults_in(host) != []
        assert rider.folder.record().schedule == host.folder.record().schedule
        assert rider.folder.logs().keys() == host.folder.logs().keys()
        assert "try_acquire" not in rider.history.columns.fs
        assert any("partition" in cells for cells in rider.summary.evidence.values())


def test_the_service_gets_separate_keys_although_the_histories_have_equal_ones(tmp_path, monkeypatch):
    sent = {"try_acquire": set(), "campaign": set()}

    def note_key(name, method, key, *arguments):
        sent[name].add(key)
        return method(key, *arguments)

    intercept(monkeypatch, sent, note_key)
    lock, election = together(tmp_path, configs(ALL[:2], conditions="killed"))
    assert all(any(op.key == "last" for op in result.history.events) for result in (lock, election))
    assert all(sent.values())
    assert sent["try_acquire"].isdisjoint(sent["campaign"])


def test_a_bug_fails_only_its_workload_which_replays_alone(tmp_path):
    _, rider = results = together(tmp_path, configs(ALL[:2], mistake="stale-leader-read"))
    assert verdicts(results) == ["valid", "invalid"]
    assert rider.record.shared_with == ("lock",)

    replay = replace(rider.folder.record().config, beside=(), schedule=str(rider.folder.path / "schedule.json"))
    assert testbeds.run(replay, tmp_path, has_report=False).summary.verdict == "invalid"


@pytest.mark.parametrize("workloads", [("lock", "task-claim"), ("task-claim", "lock")])
def test_a_run_that_another_has_cut_short_is_not_valid(tmp_path, monkeypatch, workloads):
    """The queue answers nothing from the first restart to the last phase, so the last episode never comes."""
    restart = Cluster.restart
    invoke = TaskClient.invoke
    begin_last_phase = pace.Pace.begin_last_phase

    async def refuse(*_):
        await asyncio.sleep(0.5)
        raise ConnectionResetError

    async def restart_without_queue(cluster, name):
        monkeypatch.setattr(TaskClient, "invoke", refuse)
        await restart(cluster, name)

    def answer_again(self, drive):
        monkeypatch.setattr(TaskClient, "invoke", invoke)
        return begin_last_phase(self, drive)

    monkeypatch.setattr(Cluster, "restart", restart_without_queue)
    monkeypatch.setattr(pace.Pace, "begin_last_phase", answer_again)
    lock = together(tmp_path, configs(workloads, conditions="killed/paused"))[workloads.index("lock")]
    assert [fault.kind for fault in lock.summary.faults] == ["kill"]
    assert lock.summary.verdict == "unknown"


def test_a_known_bug_of_the_nodes_is_known_in_each_run_that_shared_them(tmp_path, monkeypatch):
    digest = Cluster.digest

    async def differing(cluster, name, at=None):
        return replace(await digest(cluster, name, at), digest=name)

    monkeypatch.setattr(Cluster, "digest", differing)
    runs = configs(("lock", "register"), "none", system="coordinator")
    _, rider = together(tmp_path, [replace(run, time_limit_s=3) for run in runs])
    kind = rider.summary.anomalies[0].kind
    for workload, is_known in (("lock", True), ("election", False)):
        known = [Known(system="coordinator", version="*", kind=kind, workloads=(workload,))]
        assert {bool(seen.known) for seen in sightings_of(runs[1], rider.summary, known)} == {is_known}


def test_a_failure_of_the_nodes_replays_with_the_workload_that_caused_it(tmp_path, monkeypatch):
    """The replicas diverge once a task is completed, and the register's run reports that, too."""
    completed = []
    digest = Cluster.digest

    def complete(_, method, *arguments):
        completed.append(arguments)
        return method(*arguments)

    async def differing(cluster, name, at=None):
        true = await digest(cluster, name, at)
        return replace(true, digest=name) if completed else true

    def verdict(config):
        completed.clear()
        return testbeds.run(config, tmp_path / "again", has_report=False).summary.verdict

    intercept(monkeypatch, ["complete"], complete)
    monkeypatch.setattr(Cluster, "digest", differing)
    runs = configs(("register", "task-claim"), "none", system="coordinator")
    folder = together(tmp_path, [replace(run, time_limit_s=2) for run in runs])[0].folder
    assert "--beside task-claim" in folder.record().config.command()
    assert verdict(case_of_run(folder.path, "", tmp_path, print).config) == "invalid"
    assert [path.name for path in (tmp_path / "again").glob("coordinator-*")] == [folder.path.parent.name]

    first, second, *_ = (change.case.config for change in smaller(read_failure(folder.path, "", print).case))
    assert {config.workload: verdict(config) for config in (first, second)} == {
        "register": "valid",
        "task-claim": "invalid",
    }

    folder.write_json("run.json", replace(folder.record(), config=replace(folder.record().config, beside=())))
    assert unshrunk(folder.path).config.beside == ("task-claim",), "release 0.8.0 stored no `beside`"


def test_the_workloads_beside_a_run_keep_their_scripts_without_the_scenario(tmp_path):
    (config,) = configs(["register"], system="coordinator", conditions="paused")
    result = testbeds.run(replace(config, beside=("lock",)), tmp_path, has_report=False)
    schedule = str(result.folder.path / "schedule.json")
    spelled_out = replace(with_scenario_options(result.record.config), nemesis=(), schedule=schedule)
    assert [other.options["cycles"] for other in configs_beside(spelled_out)] == ["faults"]
    assert verdicts([result, testbeds.run(spelled_out, tmp_path, has_report=False)]) == ["valid", "valid"]


@pytest.mark.parametrize("beside", [("register",), ("watch",), ("lock", "lock"), ("nonsense",)])
def test_only_other_workloads_with_keys_of_their_own_run_beside(beside):
    with pytest.raises(UsageError, match=beside[0]):
        testbeds.check_run(replace(configs(["register"], "none", system="coordinator")[0], beside=beside))


def test_a_known_bug_of_locks_excuses_no_lost_value_beside_them(tmp_path, monkeypatch):
    async def read(_, method, key):
        value = await method(key)
        return None if key.startswith("canary") else value

    intercept(monkeypatch, ["read"], read)
    runs = configs(("register", "lock"), system="coordinator", conditions="killed")
    register, _ = results = together(tmp_path, runs)
    assert verdicts(results) == ["invalid", "valid"]
    for workload, is_known in (("register", True), ("lock", False)):
        known = [Known(system="coordinator", version="*", kind="lost state", workloads=(workload,))]
        assert {bool(seen.known) for seen in sightings_of(runs[0], register.summary, known)} == {is_known}


@pytest.mark.parametrize("workloads", [("register", "lock"), ("lock", "register")])
def test_the_write_of_another_workload_is_no_evidence(tmp_path, monkeypatch, workloads):
    """Each bare majority stores values, but none grants a lock."""
    nemeses = []
    init = Nemesis.__init__

    def note_nemesis(nemesis, *arguments, **options):
        init(nemesis, *arguments, **options)
        nemeses.append(nemesis)

    async def acquire(_, method, *arguments):
        if any(nemesis.active() for nemesis in nemeses):
            await asyncio.sleep(0.01)
            raise Definite("unavailable")
        return await method(*arguments)

    monkeypatch.setattr(Nemesis, "__init__", note_nemesis)
    intercept(monkeypatch, ["acquire", "try_acquire"], acquire)
    results = together(tmp_path, configs(workloads, "quorum-walk", system="coordinator", conditions="walk"))
    assert dict(zip(workloads, verdicts(results), strict=True)) == {"register": "valid", "lock": "unknown"}
    assert results[workloads.index("lock")].summary.cause is Cause.FAULT_MISSED


def test_a_failed_boot_ends_all_runs(tmp_path, monkeypatch):
    async def fail(*_, **__):
        raise ClusterError("no server starts")

    monkeypatch.setattr(Cluster, "boot", fail)
    with pytest.raises(ClusterError, match="no server starts"):
        together(tmp_path, configs(ALL))


def test_runs_with_different_faults_are_refused(tmp_path):
    with pytest.raises(UsageError, match="different faults"):
        together(tmp_path, [*configs(["lock"]), *configs(["election"], "quorum-walk")])


def test_the_usual_load_rests_between_the_faults(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery, "is_virtual", lambda _: False)  # the load adapts only in real time
    monkeypatch.setattr(recovery, "slowdown", lambda: 1.0)
    runs = configs(("register", "lock"), system="coordinator", conditions="paused/killed")
    history = together(tmp_path, [replace(run, adapts=(*run.adapts, "rate")) for run in runs])[0].history
    pause, kill = history.faults
    calls_s = [op.time / 1e9 for op in history.events if op.type == "invoke" and type(op.process) is int]

    def calls_in_a_second(begin_s):
        return sum(begin_s <= time_s < begin_s + 1 for time_s in calls_s)

    rest_s = pause.end_ns / 1e9 + max(pace.REST_AFTER_S, need.AFTER_EDGE_S)
    assert calls_in_a_second(rest_s + 0.5) <= 2 * need.PROBE_RATE_MIN
    assert calls_in_a_second(kill.inject_ns / 1e9 - 0.2) > 2 * need.PROBE_RATE_MIN
