"""The control of each situation: a server with the typical mistake, which must fail each run that counts the situation.

    python -m benchmarks.generated.controls SEEDS [WORD…]

plays each control with the seeds 1 to SEEDS, and exits with 1 if a run breaks that law. Words choose controls by a part
of their names, such as `simulated`, `large_restarts` or `task-claim`.

Each run is the one that the suite plans for the situation's scenario. No control knows the keys of a workload.
"""

import multiprocessing
import shutil
import sys
import tempfile
import time
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor
from enum import StrEnum
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.session.suite.catalog import HALVES, Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.plan import SuiteOptions, plan_suite
from kingslayer.promises import member_situations, restart_situations, situations, store_situations
from kingslayer.promises.restart_situations import KILL, POWER_CUT, STOP
from kingslayer.promises.situation import Situation
from tests.source import ROOT
from tests.support.generated import replicated
from tests.support.generated.replicated import FORWARDING, LEADER_ONLY, Lock, Register, Tasks

SIMULATED = "simulated"
REAL = "netns"
OVER_STORE = ROOT / "tests/support/generated/over_store"


class Control(NamedTuple):
    """A server with a mistake.

    Attributes:
        system: as a user types it.
        workload: chooses among the scenario's tests.
        kind: the anomaly that this situation must reveal, if the server has a mistake for each of several situations.
        half: the scenario that a single node plays for this situation, if that is a half of the situation's own.
    """

    situation: Situation
    system: str
    mistake: str
    workload: str
    backend: str
    nodes: int
    options: tuple[tuple[str, str], ...] = ()
    kind: str = ""
    half: str = ""

    @property
    def run(self):
        """What the controls that share a run have in common."""
        return "-".join(filter(None, (self.mistake, self.workload, self.backend, self.half)))

    def __str__(self):
        return f"{self.situation.name}-{self.run}"


def raft(situation, system, design, mistake, backend=SIMULATED):
    name = f"{replicated.__name__}:{system.__name__}"
    if backend == REAL:
        name = str(replicated.FOLDER / f"{system.__name__.lower()}.toml")
    return Control(situation, name, mistake, replicated.WORKLOADS[system], backend, 3, (("design", design),))


def over_store(situation, program, mistake, workload="leadership"):
    return Control(situation, str(OVER_STORE / f"{program}.toml"), mistake, workload, REAL, 2)


def restarts(first, second, mistake):
    after_kills, after_power_cuts = HALVES[restart_situations.SCENARIO]
    situation = restart_situations.BY_ENDINGS[first, second]
    half = after_power_cuts if second is POWER_CUT else after_kills
    if STOP in (first, second):  # the simulator lacks the family `process`
        return Control(situation, str(replicated.FOLDER / "single_lock.toml"), mistake, "lock", REAL, 1, half=half)
    return Control(situation, f"{replicated.__name__}:SingleLock", mistake, "lock", SIMULATED, 1, half=half)


TIMERS_AND_TOKENS = "timers-of-former-term+tokens-from-memory"
CONTROLS = (
    raft(situations.stale_leader_asked, Register, FORWARDING, "stale-leader-read"),
    raft(situations.stale_leader_asked, Tasks, LEADER_ONLY, "cut-off-leader-renews"),
    raft(situations.stale_leader_asked, Lock, LEADER_ONLY, "cut-off-leader-renews"),
    raft(situations.leads_again, Lock, LEADER_ONLY, TIMERS_AND_TOKENS)._replace(kind="double grant"),
    raft(situations.holders_at_successor, Lock, LEADER_ONLY, TIMERS_AND_TOKENS)._replace(kind="broken fencing"),
    raft(situations.skewed_failovers, Tasks, FORWARDING, "time-of-day"),
    raft(situations.skewed_failovers, Lock, FORWARDING, "time-of-day"),
    raft(situations.slow_successor_asked, Register, LEADER_ONLY, "reads-before-catching-up"),
    raft(situations.majorities_in_turn, Register, FORWARDING, "skips-missed-entries"),
    raft(situations.large_catch_ups, Register, LEADER_ONLY, "receives-one-chunk"),
    raft(situations.large_catch_ups, Lock, LEADER_ONLY, "receives-one-chunk"),
    raft(situations.large_restarts, Lock, LEADER_ONLY, "reads-one-buffer"),
    raft(situations.large_restarts, Register, FORWARDING, "reads-one-buffer"),
    restarts(STOP, KILL, "keeps-dump"),
    restarts(STOP, POWER_CUT, "keeps-dump"),
    restarts(KILL, KILL, "trusts-first-recovery"),
    restarts(POWER_CUT, POWER_CUT, "trusts-first-recovery"),
    restarts(KILL, STOP, "stops-with-recovered-state"),
    raft(situations.interrupted_changes, Register, FORWARDING, "skips-leaving-members", REAL),
    raft(situations.removed_nodes_running, Register, FORWARDING, "removed-node-reads", REAL),
    raft(member_situations.failovers_after_replacement, Register, FORWARDING, "skips-new-members", REAL),
    raft(member_situations.former_majorities_cut_off, Register, FORWARDING, "majority-of-first-start", REAL),
    raft(situations.recovered_disks, Register, FORWARDING, "ignores-write-errors", REAL),
    Control(
        situations.crashes_in_writes, str(replicated.FOLDER / "single.toml"), "rewrites-in-place", "register", REAL, 1
    ),
    Control(situations.returned_pods, str(replicated.FOLDER / "by_name.toml"), "resolves-once", "register", REAL, 3),
    over_store(store_situations.refused_renewals, "scheduler", "never-steps-down"),
    over_store(store_situations.hung_renewals, "scheduler", "never-steps-down"),
    over_store(store_situations.cut_off_leader_asked, "scheduler", "never-steps-down"),
    over_store(store_situations.late_queries_sent, "scheduler", "no-fencing"),
    over_store(store_situations.leaders_woken, "scheduler", "blind-renewal"),
    over_store(store_situations.standby_errors, "scheduler", "error-is-grant"),
    over_store(store_situations.second_terms, "cache", "cache-of-former-term", "register"),
    over_store(store_situations.takeovers_after_errors, "cache", "confirms-failed-writes", "register"),
    over_store(store_situations.takeovers_after_errors, "cache", "caches-before-write", "register"),
    over_store(store_situations.troubled_takeovers, "cache", "failed-load-is-empty", "register"),
    over_store(store_situations.cut_off_members, "proxy", "reads-at-any-member", "register"),
    over_store(store_situations.store_failovers, "lock_leader", "trusts"),
    over_store(store_situations.store_absences, "scheduler", "gives-up"),
    over_store(store_situations.stopped_leaders, "scheduler", "resigns-early"),
)
"""The first control of a situation is its cheapest. The gate plays that one, if it is simulated."""


class Score(StrEnum):
    """What one run says about a situation."""

    FOUND = "counted and red"
    FALSE_PASS = "COUNTED AND NOT RED"
    RED_ANYWAY = "red without the count"
    MISSED = "neither counted nor red"


def planned(control, seed):
    """Return the configuration of the short suite's run for a control."""
    options = {"mistake": control.mistake, **dict(control.options)}
    config = configure(
        control.system, {"backend": control.backend, "nodes": control.nodes, "seed": seed, "options": options}
    )
    testbed = testbeds.Testbed.find(config)
    config = testbed.fill(config)
    suite = SuiteOptions(RunDefaults(config), has_own_state=not testbed.topology.is_stateless)
    plan = plan_suite(Catalog(testbed, config), suite)
    scenario = control.half or control.situation.scenario
    (test,) = (test for test in plan.tests if (test.scenario, test.workload) == (scenario, control.workload))
    return plan.run_of(test).config


def _summary(control, seed, store):
    return testbeds.run(planned(control, seed), store, has_report=False).summary


def play(control, seed, store):
    """Return the summary of a control's run. One on real nodes gets a process, whose namespaces it changes."""
    if control.backend == SIMULATED:
        return _summary(control, seed, store)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        # A situation cannot be pickled, because it has taken the name of its detector.
        portable = control._replace(situation=SimpleNamespace(scenario=control.situation.scenario))
        return pool.submit(_summary, portable, seed, store).result()


def score_of(control, summary):
    is_counted = any(check.name == "scenario" and control.situation.name in check.counts for check in summary.checks)
    has_kind = not control.kind or any(anomaly.kind == control.kind for anomaly in summary.anomalies)
    if summary.verdict == "invalid" and has_kind:
        return Score.FOUND if is_counted else Score.RED_ANYWAY
    return Score.FALSE_PASS if is_counted else Score.MISSED


def by_run(controls):
    """Return the controls of each run."""
    runs = defaultdict(list)
    for control in controls:
        runs[control.run].append(control)
    return runs


def main(seeds="10", *words):
    """Print each run and the totals, and keep the folders of the runs that have not found their mistakes."""
    store = Path(tempfile.mkdtemp(prefix="controls-"))
    chosen = [control for control in CONTROLS if not words or any(word in str(control) for word in words)]
    scores = {control: Counter() for control in chosen}
    for seed in range(1, int(seeds) + 1):
        for controls in by_run(chosen).values():
            begun_s = time.monotonic()
            summary = play(controls[0], seed, store)
            took_s = time.monotonic() - begun_s

            kinds = sorted({anomaly.kind for anomaly in summary.anomalies}) or summary.verdict
            for control in controls:
                score = score_of(control, summary)
                scores[control][score.value] += 1
                print(f"{control}, seed {seed}: {score}, {kinds}, {took_s:.0f} s", flush=True)
            if all(score_of(control, summary) is Score.FOUND for control in controls):
                shutil.rmtree(summary.store)
            else:
                print(f"  {summary.store}", flush=True)

    for control, counts in scores.items():
        print(f"{control}: {dict(counts)}")
    return any(Score.FALSE_PASS in counts for counts in scores.values())


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
