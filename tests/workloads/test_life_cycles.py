"""Life cycles find the mistakes of small services, and a slow service only makes them longer."""

import asyncio

import pytest
from msgspec.structs import replace

from benchmarks.yardstick import locks, tasks
from benchmarks.yardstick.run import Served, everything, half, outcome
from kingslayer import Definite, Features, RunConfig, workloads
from kingslayer.checkers.life_cycles import State
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.trial.run import try_system
from kingslayer.harness.run.observer import Quiet
from kingslayer.workloads.holds.key import HoldKey
from kingslayer.workloads.workload import FEATURES
from tests.harness.evidence_systems import now_s
from tests.harness.plain_services import FORMS
from tests.workloads.test_plain_services import config as of_form


class OldTimerFrees(locks.Service):
    """The timer of the lock delay frees whoever has the lock by then."""

    def expire(self, key, row):
        if row.until_s <= self.now_s and not row.is_delayed:
            row.is_delayed = True
            self.rows[f"timer of {key}"] = locks.Row()
            self.timers.append((self.now_s + locks.DELAY_S, lambda *_: self.free(key, row), f"timer of {key}", 0))


class SecondReleaseFrees(locks.Service):
    def release(self, grant):
        self.released = getattr(self, "released", set())
        if grant.id in self.released:
            self.free(grant.key, self.rows[grant.key])
        self.released.add(grant.id)
        return super().release(grant)


class LongLockDelay(locks.Service):
    def expire(self, key, row):
        if row.until_s <= self.now_s and not row.is_delayed:
            row.is_delayed = True
            self.timers.append((self.now_s + 55, self.free, key, row.owner))


class TimeoutsDoNotCount(tasks.Service):
    def tick(self):
        for row in self.rows.values():
            if row.state == "claimed" and row.until_s < self.now_s:
                row.state = "submitted"


class NeverDies(tasks.Service):
    def retry(self, row):
        if row.attempts <= row.task.retries_max:
            super().retry(row)


class ReapsOnce(tasks.Service):
    def tick(self):
        for row in self.rows.values():
            if row.state == "claimed" and row.until_s < self.now_s and row.epoch == 1:
                self.retry(row)


class SameClaimAgain(tasks.Service):
    """A worker whose claim of a task of the life cycles has not been reaped gets it again."""

    def claim(self, worker, capabilities, task):
        self.last = getattr(self, "last", {})
        row = self.rows.get(self.last[worker].task) if worker in self.last else None
        is_late = row and row.state == "claimed" and row.until_s < self.now_s + 0.3
        if not (is_late and row.epoch == self.last[worker].epoch and worker.startswith("cycle")):
            self.last[worker] = super().claim(worker, capabilities, task)
        self.rows[self.last[worker].task].until_s = self.now_s + 1
        return self.last[worker]


class FailedTasksNeverReturn(tasks.Service):
    def fail(self, claim, error):
        super().fail(claim, error)
        self.rows[claim.task].due_s = float("inf")


class LateHeartbeatIsIgnored(tasks.Service):
    def heartbeat(self, claim):
        until_s = self.rows[claim.task].until_s
        super().heartbeat(claim)
        if until_s < self.now_s:
            self.rows[claim.task].until_s = until_s


class SlowReaper(tasks.Service):
    """It runs every 55 s."""

    def tick(self):
        if self.now_s // 55 > getattr(self, "round", 0):
            self.round = self.now_s // 55
            super().tick()


class FailChecksNothing(SlowReaper):
    def fail(self, claim, error):
        self.retry(self.rows[claim.task])


class ChecksOnlyTheWorker(tasks.Service):
    def claim(self, worker, capabilities, task):
        claim = super().claim(worker, capabilities, task)
        self.rows[claim.task].worker = worker
        return claim

    def heartbeat(self, claim):
        if self.rows[claim.task].state != "claimed" or self.rows[claim.task].worker != claim.worker:
            raise Definite("not your claim", None)
        self.rows[claim.task].until_s = self.now_s + 1


class ClaimedForEver(tasks.Service):
    """Some claims fail before they store their expiry, and many more fail harmlessly."""

    calls = 0

    def claim(self, worker, capabilities, task):
        self.calls += 1
        assert not 100 < self.calls < 140
        claim = super().claim(worker, capabilities, task)
        if claim.task.endswith("20"):
            self.rows[claim.task].until_s = float("inf")
            raise RuntimeError
        return claim


class SecondSubmitResets(tasks.Service):
    def submit(self, task):
        self.rows[task.id] = tasks.Row(task)


class SecondSubmitRequeues(tasks.Service):
    def submit(self, task):
        super().submit(task)
        self.rows[task.id].state = "submitted"


class InventsTasks(tasks.Service):
    def submit(self, task):
        super().submit(task)
        super().submit(replace(task, id="invented"))


class RetriesForEver(tasks.Service):
    def retry(self, row):
        row.state = "submitted"


class CompletesAfterFailure(tasks.Service):
    def complete(self, claim, result):
        if self.rows[claim.task].state == "submitted":
            self.rows[claim.task].state = "claimed"
        super().complete(claim, result)


class LastResultWins(tasks.Service):
    def complete(self, claim, result):
        row = self.rows[claim.task]
        if (row.state, row.epoch) == ("completed", claim.epoch):
            row.state = "claimed"
        super().complete(claim, result)


class ForgetsFinishedTasks(tasks.Service):
    def status(self, task):
        status = super().status(task)
        return None if status and status.state == "completed" else status


class LosesRaces(tasks.Service):
    calls = 0

    def claim(self, worker, capabilities, task):
        self.calls += 1
        if self.calls % 10 == 0:
            raise Definite("no task", None)
        return super().claim(worker, capabilities, task)


class Dispatcher(tasks.Service):
    def submit(self, task):
        self.rows.setdefault(task.id, tasks.Row(task, due_s=self.now_s + 0.3))


class Written(Served):
    """Serves a class of this file. With the option `plain`, it declares no further promise and no delay."""

    def served(self, options):
        service = globals().get(options["service"], locks.Service)
        module = locks if issubclass(service, locks.Service) else tasks
        return module, {"has": module.FEATURES["has"]} if options.get("plain") else module.FEATURES, service()

    async def boot(self, nodes):
        self.node = nodes[0]
        self.booted_s = now_s()
        await super().boot(nodes)

    def serve(self, method, *args):
        if method == "release" and self.node.running:
            self.node.log(f"served release of {args[0].key}")
        return super().serve(method, *args)


class Stalls(Written):
    """Each release of a script's expired lock waits out the lock delay, until the first sweep is over."""

    stalls_until_s = 17.0

    def client(self, node, options):
        client = super().client(node, options)
        release = client.release

        async def slow(grant):
            is_expired = self.service.rows[grant.key].until_s <= self.service.now_s
            if is_expired and now_s() < self.booted_s + self.stalls_until_s:
                await asyncio.sleep(locks.DELAY_S + 0.2)
            return await release(grant)

        client.release = slow
        return client


def config(service, cycles="all", **options):
    return RunConfig(
        system=f"{__name__}:Written", options={"service": service.__name__, "cycles": cycles, **options}, nemesis=(),
        workload="lock" if issubclass(service, locks.Service) else "task-claim", seed=1, backend="simulated", nodes=3,
        rate=60.0, time_limit_s=5.0,
    )  # fmt: skip


@pytest.mark.parametrize(
    ("service", "plain", "kind"),
    [
        (OldTimerFrees, "yes", "double grant"),
        (SecondReleaseFrees, "", "double grant"),
        (TimeoutsDoNotCount, "", "too many retries"),
        (NeverDies, "", "lost task"),
        (ReapsOnce, "yes", "lost task"),
        (FailedTasksNeverReturn, "", "lost task"),
        (LateHeartbeatIsIgnored, "yes", "double claim"),
        (FailChecksNothing, "yes", "stale claim accepted"),
        (ChecksOnlyTheWorker, "", "stale claim accepted"),
        (ClaimedForEver, "yes", "lost task"),
        (SecondSubmitResets, "", "double claim"),
        (CompletesAfterFailure, "", "wrong result"),
        (LastResultWins, "", "wrong result"),
        (ForgetsFinishedTasks, "", "lost task"),
        (LosesRaces, "", "task withheld"),
    ],
)
def test_a_mistake_is_found_without_faults(tmp_path, service, plain, kind):
    """Those without `plain` need a key of the description."""
    summary = testbeds.run(config(service, plain=plain), tmp_path, has_report=False).summary
    assert kind in {anomaly.kind for anomaly in summary.anomalies}, summary.reasons


@pytest.mark.parametrize("cycles", ["all", "no"])
@pytest.mark.parametrize("service", [LongLockDelay, SlowReaper])
def test_a_slow_service_is_valid(tmp_path, service, cycles):
    """A slow service need not declare its pace."""
    summary = testbeds.run(config(service, cycles, plain="yes"), tmp_path, has_report=False).summary
    assert summary.verdict == "valid", (summary.anomalies[:1], summary.reasons)


@pytest.mark.parametrize("load", [{"rate": 8.0}, {"concurrency": 3}], ids=["rate", "clients"])
def test_a_small_load_plays_every_cycle(tmp_path, load):
    """Scripts wait for their turn before they begin, and not between their calls."""
    summary = testbeds.run(replace(config(locks.Service), **load), tmp_path, has_report=False).summary
    assert summary.verdict == "valid", summary.reasons


def test_a_claim_that_is_returned_again_is_no_former_claim(tmp_path):
    """Its reports are accepted."""
    summary = testbeds.run(config(SameClaimAgain), tmp_path, has_report=False).summary
    assert not [each for each in summary.anomalies if each.kind.startswith("stale")]


@pytest.mark.parametrize(
    "service",
    [
        TimeoutsDoNotCount,
        ChecksOnlyTheWorker,
        SecondSubmitResets,
        CompletesAfterFailure,
        LastResultWins,
        ForgetsFinishedTasks,
        LosesRaces,
    ],
)
def test_a_promise_without_its_key_accuses_nobody(tmp_path, service):
    """The same services are invalid with it."""
    assert testbeds.run(config(service, plain="yes"), tmp_path, has_report=False).summary.verdict == "valid"


@pytest.mark.parametrize("faults", [(), ("kill", "pause", "partition")])
@pytest.mark.parametrize("form", [name for name in FORMS if "queue" not in name])
def test_a_correct_form_plays_every_cycle(tmp_path, form, faults):
    """Without faults, a missing one would make the run unknown."""
    usual = of_form(form, nemesis=faults)
    options = {"options": usual.options | {"cycles": "all"}, "time_limit_s": 10.0 if faults else 3.0, "rate": 40.0}
    summary = testbeds.run(replace(usual, **options), tmp_path, has_report=False).summary
    assert summary.verdict == "valid", (summary.anomalies[:1], summary.reasons)
    assert any(check.name.startswith("life cycle: ") for check in summary.checks)


@pytest.mark.parametrize("promises", [[], ["named_grants"]])
@pytest.mark.parametrize(("name", "renewal"), [("lock", "extend"), ("task-claim", "heartbeat")])
def test_former_grants_are_used_only_with_the_promise(name, renewal, promises):
    """Without it, no life cycle sends a request about a hold that its client has ended or taken again."""
    features = Features(has=[renewal, "owner_check"], ttl_s=2, promises=promises)
    cycles = workloads.find(name)({FEATURES: features, "cycles": "all"}).scripts.cycles
    former = {State.FINISHED, State.RETAKEN}
    assert former & {cycle.state for cycle in cycles} == (former if promises else set())


@pytest.mark.parametrize("repeats", [True, False])
def test_a_sweep_that_a_stall_has_spoilt_is_repeated(tmp_path, monkeypatch, repeats):
    """The first releases of expired locks arrive only when the locks are back. Only later ones find the mistake."""
    if not repeats:
        monkeypatch.setattr(HoldKey, "_is_too_late", lambda *_: False)
    stalling = replace(config(OldTimerFrees, keys="2"), system=f"{__name__}:Stalls", op_timeout_s=5.0)
    summary = testbeds.run(stalling, tmp_path, has_report=False).summary
    assert any(each.key.startswith("cycle") for each in summary.anomalies) == repeats


def test_the_report_tells_the_story_of_the_key(tmp_path):
    """The former holder's late release is no part of the proof. Neither is the line in the log."""
    result = testbeds.run(config(OldTimerFrees), tmp_path)
    page = (tmp_path / "latest/report.html").read_text()
    anomaly = next(each for each in result.summary.anomalies if each.kind == "double grant")
    on_key = [each for each in result.history.operations(["release"]) if each.invocation.key == anomaly.key]
    story = page.partition('class="clues"')[2].partition("</div>")[0]
    assert on_key[0].invocation.index not in anomaly.witness
    assert story.count('class="item"') >= 3
    assert f"served release of {anomaly.key}" in page.partition('class="logged"')[2].partition("</div>")[0]


def test_try_waits_for_a_new_task():
    """A dispatcher is no mistake."""
    calls, _ = try_system(replace(config(Dispatcher), options={"service": "Dispatcher"}), Quiet())
    assert not any(calls.mistakes.values())


def test_the_yardstick_fails_a_mutant_and_passes_its_original():
    """Its halves have no mutant in common."""
    assert len({*half("tuning"), *half("held-out")}) == len(everything()) - 2 >= 150
    assert (outcome("lock: unchanged"), outcome("lock.try_acquire: row.token += 1 → pass")) == ("passed", "invalid")


@pytest.mark.parametrize("seed", range(1, 9))
@pytest.mark.parametrize("clients", [2, 3])
@pytest.mark.parametrize("workload", ["lock", "election", "task-claim"])
def test_a_few_clients_contend_in_a_short_run(tmp_path, workload, clients, seed):
    """Otherwise the run would be unknown."""
    short = RunConfig(
        system="coordinator",
        backend="simulated",
        nodes=3,
        workload=workload,
        nemesis=(),
        concurrency=clients,
        rate=50.0,
        time_limit_s=3.0,
        seed=seed,
    )
    summary = testbeds.run(short, tmp_path, has_report=False).summary
    assert summary.verdict == "valid", summary.reasons


def test_a_read_may_see_an_attach_of_the_same_instant(tmp_path):
    """The system `memory` answers in no time at all."""
    given = replace(config(locks.Service), system="memory", workload="lease", options={"cycles": "all"}, rate=100.0)
    assert testbeds.run(given, tmp_path, has_report=False).summary.verdict == "valid"
