"""Each promise of a lock, an election, a lease or a task queue has a server that breaks it."""

import json

import pytest
from msgspec.structs import replace

from kingslayer import RunConfig
from kingslayer.harness.cluster import testbeds
from kingslayer.primitives import tasks
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.election import (
    ELECTION_EXCLUSION,
    ELECTION_EXPIRY,
    ELECTION_LASTS,
    ELECTION_OBSERVERS,
    ELECTION_RELEASE,
    ELECTION_STAYS_ENDED,
    ELECTION_TERMS,
    ELECTION_WAITER,
)
from kingslayer.primitives.leases import LEASE_FINAL_EXPIRY, LEASE_LASTS, LEASE_STAYS_ENDED
from kingslayer.primitives.lock import (
    LOCK_DISCONNECT,
    LOCK_EXCLUSION,
    LOCK_EXPIRY,
    LOCK_FINAL_EXPIRY,
    LOCK_LASTS,
    LOCK_RELEASE,
    LOCK_STAYS_ENDED,
    LOCK_TOKENS,
    LOCK_WAITER,
)
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import facets_with
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.harness.plain_services import FORMS
from tests.support.generated import racy
from tests.support.generated.cases import FULLEST, case, cases
from tests.support.generated.servers import WORKLOADS, run
from tests.workloads import test_life_cycles as written
from tests.workloads.test_plain_services import config as plain

WRONG = cases()[1]
USUAL = RunConfig(system="memory", backend="simulated", nodes=3, nemesis=(), seed=1, rate=100.0, time_limit_s=8.0)


def planted(bug):
    return replace(USUAL, options={"bug": bug, "cycles": "no"})


def generated(name):
    return replace(
        USUAL,
        system="tests.support.generated.servers:Generated",
        options={"case": json.dumps(WRONG[name]), "cycles": "all"},
    )


def never_waking(facet):
    server = case(facet, FULLEST[facet]) | {"poll_s": 3600}
    return replace(
        USUAL, system="tests.support.generated.servers:Generated", options={"case": json.dumps(server), "cycles": "all"}
    )


SERVERS = {
    LOCK_WAITER: never_waking("lock"),
    ELECTION_WAITER: never_waking("election"),
    LOCK_EXCLUSION: planted("lock-double-grant"),
    LOCK_LASTS: generated("lock, smallest: renew VALID no NONE"),
    LOCK_RELEASE: generated("lock, smallest: release VALID yes NONE"),
    LOCK_EXPIRY: generated("lock, fullest: renew TAKEN no GRANT"),
    LOCK_DISCONNECT: plain("lock by connection", "leaks", ()),
    LOCK_STAYS_ENDED: generated("lock, fullest: check FREE yes NONE"),
    LOCK_FINAL_EXPIRY: generated("lock, smallest: renew EXPIRED yes GRANT"),
    LOCK_TOKENS: planted("lock-token-reused"),
    ELECTION_EXCLUSION: planted("two-leaders"),
    ELECTION_LASTS: generated("election, smallest: renew VALID no NONE"),
    ELECTION_RELEASE: planted("resign-ignored"),
    ELECTION_EXPIRY: planted("leader-never-ends"),
    ELECTION_STAYS_ENDED: generated("election, fullest: renew FREE yes NONE"),
    ELECTION_TERMS: planted("terms-restart"),
    ELECTION_OBSERVERS: planted("usurper"),
    LEASE_LASTS: planted("lease-ends-early"),
    LEASE_STAYS_ENDED: generated("leases, fullest: release VALID yes NONE"),
    LEASE_FINAL_EXPIRY: generated("leases, smallest: renew EXPIRED yes GRANT"),
    tasks.DELIVERY: plain("tokens", "drops", ()),
    tasks.REDELIVERY: plain("visibility timeout", "never expires", ()),
    tasks.DISCONNECT: plain("claims by connection", "leaks", ()),
    tasks.RETRY: generated("tasks, template: fail VALID yes NONE"),
    tasks.EXCLUSION: planted("double-claims"),
    tasks.LASTS: generated("tasks, template: heartbeat VALID no NONE"),
    tasks.FINAL_COMPLETION: generated("tasks, template: fail COMPLETED no GIVE_BACK"),
    tasks.NO_PHANTOMS: written.config(written.InventsTasks),
    tasks.SINGLE_DELIVERY: plain("at most once", "redelivers", ()),
    tasks.OWNER_CHECK: generated("tasks, template: heartbeat TAKEN yes NONE"),
    tasks.FENCED_REPORTS: generated("tasks, unrefusing: fail TAKEN yes GIVE_BACK"),
    tasks.NAMED_GRANTS: written.config(written.ChecksOnlyTheWorker),
    tasks.SINGLE_END: written.config(written.CompletesAfterFailure),
    tasks.UNIQUE_IDS: written.config(written.SecondSubmitRequeues),
    tasks.LASTING_IDS: racy.config(racy.ReusesIds, "lasting_ids"),
    tasks.REUSABLE_IDS: racy.config(racy.RestartsItsEpochs, "reusable_ids"),
    tasks.EPOCHS: planted("reused-epochs"),
    tasks.STATUS: generated("tasks, smallest: status TAKEN submitted NONE"),
    tasks.RESULTS: written.config(written.LastResultWins),
    tasks.LASTING_STATUS: written.config(written.ForgetsFinishedTasks),
    tasks.RETRY_LIMIT: written.config(written.RetriesForEver, plain="yes"),
    tasks.EXACT_RETRIES: written.config(written.TimeoutsDoNotCount),
    tasks.PRIORITIES: planted("first-come-first-served"),
    tasks.SUITABLE_WORKERS: planted("any-worker"),
    tasks.DEADLINES: planted("no-deadlines"),
    tasks.EXHAUSTIVE_CLAIMS: written.config(written.LosesRaces),
}


def states(workload, summary):
    return {standing.promise: standing.state for standing in standings([PromiseRun(workload, summary)], {})}


@pytest.mark.parametrize(
    "promise",
    [row for facet in sorted(facets_with(Trait.EXPIRING)) for row in BUILT_IN[facet].promises],
    ids=lambda row: row.name,
)
def test_a_broken_server_breaks_its_promise(promise, tmp_path):
    """The results name this very promise."""
    (workload,) = promise.workloads
    summary = testbeds.run(replace(SERVERS[promise], workload=workload), tmp_path, has_report=False).summary
    assert states(workload, summary).get(promise) is PromiseState.BROKEN, summary.anomalies[:2]


@pytest.mark.parametrize("facet", FULLEST)
def test_the_life_cycles_test_each_promise_of_a_correct_server(facet):
    """They need no fault."""
    found = states(WORKLOADS[facet], run(case(facet, FULLEST[facet])))
    assert {found[row] for row in BUILT_IN[facet].promises if row in found} == {PromiseState.HELD}


@pytest.mark.parametrize(
    "form", [name for name, (facet, _) in FORMS.items() if facet in facets_with(Trait.EXPIRING) and "long" not in name]
)
def test_the_life_cycles_test_what_a_small_description_allows(form, tmp_path):
    """Any other promise names the change that it needs. Only priorities need the backlog of another run."""
    usual = plain(form, nemesis=())
    config = replace(usual, options=usual.options | {"cycles": "all"}, time_limit_s=5.0, concurrency=20)
    summary = testbeds.run(config, tmp_path, has_report=False).summary
    rows = set(BUILT_IN[FORMS[form][0]].promises) - {tasks.PRIORITIES}
    found = [standing for standing in standings([PromiseRun(config.workload, summary)], {}) if standing.promise in rows]
    assert found
    assert [
        standing.promise.name for standing in found if standing.state is not PromiseState.HELD and not standing.obstacle
    ] == []
