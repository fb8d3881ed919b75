"""Scripts vary times to live, deadlines and ids, and play beside a healthy crowd. A declared limit accuses nobody."""

import json
import math

import pytest
from msgspec.structs import replace

from kingslayer import Definite, Indefinite, RunConfig
from kingslayer.harness.cluster import testbeds
from tests.support.generated.cases import case
from tests.support.generated.racy import BATCH, ReusesIds
from tests.support.generated.servers import WORKLOADS, Generated, Holds, Tasks
from tests.wording import gives

LIMIT_S = 4
LOCK = {"has": ["try_acquire", "extend", "owner_check"], "promises": ["named_grants"]}
QUEUE = {"has": ["timeouts", "owner_check", "retries", "deadlines"], "redelivery_s": 1}


class ShortensLocks(Holds):
    def try_acquire(self, key, ttl_s):
        return super().try_acquire(key, min(ttl_s, LIMIT_S))

    acquire = try_acquire


class ReportsItsLimit(ShortensLocks):
    def try_acquire(self, key, ttl_s):
        return replace(super().try_acquire(key, ttl_s), ttl_s=min(ttl_s, LIMIT_S))

    acquire = try_acquire


class RejectsOddTimes(Holds):
    def try_acquire(self, key, ttl_s):
        if not 1 <= ttl_s <= LIMIT_S:
            raise Indefinite("status 400")
        return super().try_acquire(key, ttl_s)

    acquire = try_acquire

    def extend(self, grant, ttl_s):
        return ttl_s == self.rows[grant.key].ttl_s and super().extend(grant, ttl_s)


class CountsWholeSeconds(Holds):
    """A time to live of 0 means for ever."""

    def try_acquire(self, key, ttl_s):
        return super().try_acquire(key, int(ttl_s) or math.inf)


class HasHiddenExpiry(Holds):
    def try_acquire(self, key, ttl_s):
        return super().try_acquire(key, 7)

    acquire = try_acquire


class ReapsOnlyItsFirstPage(Holds):
    def try_acquire(self, key, ttl_s):
        held = sum(row.until_s > self.now_s + LIMIT_S for row in self.rows.values())
        if held >= BATCH and self.rows[key].owner:
            raise Definite("held", None)
        return super().try_acquire(key, ttl_s)


class ShortensClaims(Tasks):
    def submit(self, task):
        super().submit(replace(task, timeout_s=min(task.timeout_s, LIMIT_S)))


class DropsTasksWithDeadlines(Tasks):
    def submit(self, task):
        if task.deadline_s is None:
            super().submit(task)


class KeepsDeadIds(ReusesIds):
    """Only the id of a completed task can be used again."""


class Varied(Generated):
    """Serves a class of this file."""

    def __init__(self, version, options):
        super().__init__(version, options)
        self.service = globals()[json.loads(options["case"])["service"]](self.service.table, self.service.features)


def summary_of(service, folder, cycles="all", **stated):
    facet, features = ("tasks", QUEUE) if issubclass(service, Tasks) else ("lock", LOCK)
    server = case(facet, features | stated) | {"service": service.__name__}
    config = RunConfig(
        system=f"{__name__}:Varied", workload=WORKLOADS[facet], options={"case": json.dumps(server), "cycles": cycles},
        nemesis=(), seed=1, backend="simulated", nodes=3, rate=50.0, time_limit_s=8.0,
    )  # fmt: skip
    return testbeds.run(config, folder, has_report=False).summary


def kinds(summary):
    return {anomaly.kind for anomaly in summary.anomalies}


@pytest.mark.parametrize(
    ("service", "parts", "kind"),
    [(ShortensLocks, LOCK["has"], "double grant"), (ShortensClaims, ["timeouts"], "double claim")],
)
def test_a_server_that_shortens_a_hold_must_declare_its_limit(service, parts, kind, tmp_path):
    summary = summary_of(service, tmp_path, has=parts)
    assert kind in kinds(summary)
    assert gives(summary.reasons, "ttl_max_s")
    assert summary_of(service, tmp_path, has=parts, ttl_max_s=LIMIT_S).verdict == "valid"


@pytest.mark.parametrize(("service", "promises"), [(ReportsItsLimit, []), (RejectsOddTimes, ["longer_renewals"])])
def test_a_time_that_the_server_refuses_or_corrects_accuses_nobody(service, promises, tmp_path):
    summary = summary_of(service, tmp_path, ttl_unit="ms", promises=promises)
    assert summary.verdict == "valid", (summary.anomalies[:1], summary.reasons)


@pytest.mark.parametrize(("unit", "verdict"), [("s", "valid"), ("ms", "invalid")])
def test_only_a_server_that_takes_milliseconds_is_asked_for_less_than_a_second(unit, verdict, tmp_path):
    assert summary_of(CountsWholeSeconds, tmp_path, ttl_unit=unit, lock_delay_s=1).verdict == verdict


def test_an_extension_must_last_as_long_as_it_asks_for_if_that_is_promised(tmp_path):
    """This server renews each lock for its first time to live."""
    assert "double grant" in kinds(summary_of(Holds, tmp_path, promises=["longer_renewals"]))


def test_a_lock_that_never_expires_is_held_for_the_whole_run(tmp_path):
    assert "double grant" in kinds(summary_of(HasHiddenExpiry, tmp_path, ends="never"))


def test_locks_must_expire_beside_a_healthy_crowd(tmp_path):
    """Without the crowd, this server makes no mistake."""
    assert "late expiry" in kinds(summary_of(ReapsOnlyItsFirstPage, tmp_path, "races", lock_delay_s=1))


def test_a_task_with_a_far_deadline_must_be_handed_out(tmp_path):
    assert kinds(summary_of(DropsTasksWithDeadlines, tmp_path)) == {"lost task"}


@pytest.mark.parametrize(("promises", "found"), [([], set()), (["reusable_dead_ids"], {"lost task"})])
def test_the_id_of_a_dead_task_is_used_again_only_if_that_is_promised(promises, found, tmp_path):
    stated = {"has": ["timeouts", "owner_check", "retries"], "promises": ["reusable_ids", *promises]}
    assert kinds(summary_of(KeepsDeadIds, tmp_path, "races", **stated)) == found
