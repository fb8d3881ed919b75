"""Services with a small core: a correct one is valid under faults, and each optional part finds its mistakes."""

from functools import partial

import pytest
from msgspec.structs import replace

from kingslayer import Features, Indefinite, RunConfig
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.judging.criteria import criteria
from kingslayer.harness.cluster.trial.run import try_system
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.run.worker import BACK_OFF_MAX_S
from kingslayer.primitives.lock import LOCK_RELEASE
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.harness.evidence_systems import now_s
from tests.harness.plain_services import FORMS, Plain

WORKLOADS = {"tasks": "task-claim", "leases": "lease"}
SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 11))]


def config(form, mistake="", nemesis=("kill", "pause", "partition"), seed=1):
    """Return a simulated run of one form."""
    return RunConfig(
        system="tests.harness.plain_services:Plain", options={"form": form, "mistake": mistake},
        workload=WORKLOADS.get(FORMS[form][0], FORMS[form][0]), nemesis=nemesis, seed=seed, backend="simulated",
        nodes=3, rate=80.0, concurrency=9, time_limit_s=15.0, interval_s=3.0,
    )  # fmt: skip


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("form", FORMS)
def test_a_correct_service_is_valid(tmp_path, form, seed):
    """The stored run is enough to judge it again."""
    summary = testbeds.run(config(form, seed=seed), tmp_path, has_report=False).summary
    assert summary.verdict == "valid", (summary.anomalies[:1], summary.reasons, summary.error)
    stored = RunFolder(tmp_path / "latest")
    assert judge(stored.history(), criteria(stored.record()).checkers()).checks == summary.checks


@pytest.mark.parametrize(
    ("form", "mistake", "kind"),
    [
        ("bare tasks", "grants twice", "double claim"),
        ("bare tasks", "forgets", "lost task"),
        ("visibility timeout", "forgets", "lost task"),
        ("visibility timeout", "reopens", "claimed after its completion"),
        ("visibility timeout", "no renewal", "double claim"),
        ("visibility timeout", "never expires", "lost task"),
        ("tokens", "stale complete", "completed twice"),
        ("tokens", "stale heartbeat", "stale claim accepted"),
        ("tokens", "reopens", "stale claim accepted"),
        ("tokens", "drops", "lost task"),
        ("tokens", "buries", "lost task"),
        ("epochs", "no priorities", "priority inversion"),
        ("at most once", "redelivers", "job ran twice"),
        ("at most once", "forgets", "lost task"),
        ("claims for ever", "grants twice", "double claim"),
        ("claims by connection", "grants twice", "double claim"),
        ("claims by connection", "leaks", "lost task"),
        ("bare lock", "stale release", "double grant"),
        ("bare lock", "forgets", "lost state"),
        ("fixed lock", "no renewal", "double grant"),
        ("long lock", "forgets", "lost state"),
        ("lock for ever", "forgets", "lost state"),
        ("lock for ever", "grants twice", "double grant"),
        ("lock by connection", "grants twice", "double grant"),
        ("lock by connection", "leaks", "stuck"),
        ("bare election", "grants twice", "two leaders at once"),
        ("bare election", "forgets", "lost state"),
        ("election without terms", "stale release", "lost early"),
        ("bare leases", "no renewal", "lost early"),
        ("bare leases", "forgets", "lost state"),
        ("bare queue", "redelivers", "dequeued twice"),
        ("bare queue", "forgets", "lost element"),
    ],
)
def test_a_mistake_is_found(tmp_path, form, mistake, kind):
    """The report draws its proof."""
    summary = testbeds.run(config(form, mistake, ("kill",) * (mistake == "forgets")), tmp_path).summary
    assert kind in {anomaly.kind for anomaly in summary.anomalies}, summary.reasons


def test_the_verdict_says_what_did_not_apply(tmp_path):
    """The verdict names the parts that the service lacks, and no other."""
    summary = testbeds.run(config("visibility timeout", nemesis=()), tmp_path, has_report=False).summary
    names = {check.name for check in summary.checks if check.result == "not applicable"}
    assert names >= {"status", "epochs", "owner_check", "steal"}
    assert names.isdisjoint({"fail", "heartbeat", "timeouts"})


@pytest.mark.parametrize(
    "form",
    ["bare tasks", "tokens", "bare lock", "bare election", "election without terms", "bare leases", "bare queue"],
)
def test_try_calls_only_what_the_service_has(form):
    """`try` finds no mistake, and misses no method."""
    calls, _ = try_system(config(form), Quiet())
    assert not any(calls.mistakes.values())
    assert not any("not called" in line for line in calls.skipped)


class Failing(Plain):
    def __init__(self, version, options):
        super().__init__(version, options)
        self.first_s = None
        for name in ("submit", "claim", "complete", "fail", "heartbeat", "status"):
            setattr(self.service, name, partial(self.answer, getattr(self.service, name)))

    def answer(self, method, *args):
        self.first_s = self.first_s or now_s()
        if now_s() > self.first_s + 2:
            raise Indefinite("500")
        return method(*args)


@pytest.fixture(scope="module")
def broken(tmp_path_factory):
    """Return a run of a service that answers each request with an error from its third second on."""
    given = replace(config("tokens", nemesis=()), system=f"{__name__}:Failing", time_limit_s=4.0)
    return testbeds.run(given, tmp_path_factory.mktemp("broken"), has_report=False)


def test_clients_pause_between_errors_in_the_last_phase(broken):
    """No rate limits them there."""
    submits = [each.begin_ns for each in broken.history.operations(["submit"]) if each.begin_ns > 5e9]
    assert broken.summary.verdict == "invalid"
    assert len(submits) <= (max(submits) - min(submits)) / 1e9 / BACK_OFF_MAX_S + 1


def test_a_call_that_a_client_no_longer_sends_does_not_prolong_the_last_phase(broken):
    """A client asks for a status once, and then only claims."""
    claims = [each.begin_ns for each in broken.history.operations(["claim"]) if each.begin_ns > 5e9]
    assert max(claims) - min(claims) < 60e9


@pytest.mark.parametrize(("mistake", "has_held"), [("", True), ("frees nothing", False)])
def test_a_lock_delay_does_not_turn_expiries_into_releases(tmp_path, monkeypatch, mistake, has_held):
    """The delay may hide the release of a correct server, too, so a session does not fail for lack of evidence."""
    monkeypatch.setitem(FORMS, "fixed lock", ("lock", Features(has=["try_acquire", "extend"], lock_delay_s=3)))
    summary = testbeds.run(config("fixed lock", mistake, nemesis=()), tmp_path, has_report=False).summary
    (release,) = (found for found in standings([PromiseRun("lock", summary)], {}) if found.promise is LOCK_RELEASE)
    assert summary.verdict in ("valid", "invalid")
    assert (release.state is PromiseState.HELD, "lock_delay_s" in release.obstacle) == (has_held, True)
