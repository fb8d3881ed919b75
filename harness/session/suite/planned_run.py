"""The run of a test of the suite.

A scenario *misses* if its faults do not bring about the situation that it tests, such as a change of leader. That can
be bad luck, so the run gets a second attempt.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Self

import msgspec
from msgspec.structs import replace

from kingslayer.checkers.every_run.progress import GaveUp
from kingslayer.harness.cluster.configure import FAULT_S_MIN, suited, with_options, with_small
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.session.sources.least_evidence import FurtherRun
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import FINAL, RUN, WAIT
from kingslayer.history.stalls import stalls
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.conditions import CONDITIONS, FEW, OF_SCENARIO
from kingslayer.options.config import RunConfig
from kingslayer.workloads.scripts.options import CYCLES, SCRIPT_LENGTH, Mode

SCRIPTS: Final = {Function.LIFE_CYCLES: Mode.ALL.value, Function.RACES: Mode.RACES.value}
"""The option `cycles` of the tests without faults."""
DENSE: Final = {"hot_keys": "6"}
"""Workload options that concentrate the load on a few keys. They apply to each workload that accepts them."""
RATE: Final = 100.0
"""The suite's default rate, in operations per second. Tripling it finds hardly any more of the planted test bugs."""
MIX_S_MIN: Final = 8.0
"""The minimum length of a run with mixed faults: enough for three faults, with recovery between them."""
STRETCH: Final = 2
LONGER: Final = 3
"""A run is retried with this multiple of its time limit if its faults did not have their intended effect.

On real nodes, the retry also adds STRETCH to `RunConfig.stretch`, the factor on a scenario's times (0 means none).
"""


class PlannedRun(msgspec.Struct, frozen=True):
    """One attempt at a test.

    Attributes:
        seed_offset: the increase of the test's seed, for a further run.
        may_miss: whether the test is skipped, and does not fail, if its faults are unsupported or miss.
        further_options: the workload options that a further run adds, and that a command must name to repeat it.
        drawn: the same for the settings that a swarm run has drawn, by their keys.
        group: runs with the same group and seed can share a cluster; empty if this one cannot.
    """

    test: SuiteTest
    config: RunConfig
    seed_offset: int = 0
    may_miss: bool = False
    is_retry: bool = False
    further_options: dict[str, str] = {}
    group: str = ""
    drawn: dict[str, Any] = {}

    @property
    def id(self) -> FurtherRun:
        """Its test and its seed offset. A second attempt has those of the first."""
        return FurtherRun(self.test.id, self.seed_offset)

    def has_missed(self, cause: Cause | None, history: History | None = None) -> bool:
        """Return whether a run that could not be judged for this cause skips its test, instead of failing it.

        A drawn load under dense faults may leave a correct server no time for one kind of operation. That does not
        excuse a cluster that stays silent when the faults are healed.
        """
        has_hung = history is not None and _has_hung(history)
        is_starved = bool(self.drawn) and cause is Cause.TOO_FEW_OPERATIONS and not has_hung
        return self.may_miss and (cause is Cause.FAULT_MISSED or is_starved)

    def second_attempt(self) -> Self | None:
        """Return a longer run, for the case that this one misses; None if it gets none."""
        if self.is_retry or not self.may_miss:
            return None
        if self.drawn:  # the next swarm run tries anew. A slower copy of a long one could fill the rest of a night
            return None
        config = self.config
        longer = replace(
            config,
            seed=config.seed + 1,
            time_limit_s=LONGER * config.time_limit_s,
            # Virtual time needs no slowdown. There, the step from 0 to 1 changes no time.
            stretch=config.stretch + (1 if is_virtual(config) else STRETCH),
            adapts=tuple(key for key in config.adapts if key != "time_limit"),
        )
        return replace(self, config=longer, is_retry=True)


def _has_hung(history: History) -> bool:
    """Return whether a run has waited in vain for its healed cluster, without any sign of a busy machine."""
    events = [op for op in history.non_client_events if op.process == RUN]
    waits = [history.value(op, GaveUp) for op in events if op.f == WAIT]
    if stalls(history) or any(wait.machine for wait in waits):
        return False
    last_phases = (op.value for op in events if (op.f, op.type) == (FINAL, "ok"))
    is_cut_off = any(isinstance(value, dict) and value.get("cut_off") for value in last_phases)
    return bool(waits) or is_cut_off


def plan_call(test: SuiteTest, defaults: RunDefaults, values: Mapping[str, Any], script_length: int) -> PlannedRun:
    """Add the suite's defaults to a call of `run_workload`. `adapts` names the options that the user has left open."""
    config = defaults.overridden(values)
    scenario = scenario_in(config.nemesis)
    if "time_limit" in config.adapts:
        needed_s = scenario.facts.suite_s if scenario else max(MIX_S_MIN, len(config.nemesis) * FAULT_S_MIN)
        # Configure again, because the interval between faults follows from the time limit.
        timed = defaults.overridden({**values, "time_limit": needed_s or config.time_limit_s})
        config = replace(timed, adapts=config.adapts)
    if "rate" in config.adapts:
        scenario_rate = scenario.facts.suite_rate if scenario else 0
        config = replace(config, rate=min(config.rate, scenario_rate or RATE))

    has_opt_in_family = any(name in FAMILIES and FAMILIES[name].why_not_in_all for name in config.nemesis)
    tries_rare_faults = has_opt_in_family and not defaults.config.nemesis
    if tries_rare_faults:  # failpoints and lags need frequent snapshots
        # `small` has the system's settings that make such rare work frequent. The user's own settings win.
        config = with_small(config)

    further_options = {}
    if script_length > 1:
        wanted = {SCRIPT_LENGTH: str(script_length)}
        if scenario and scenario.facts.conditions:
            # These are the next pairs of conditions, because further runs have consecutive seeds.
            wanted[CONDITIONS] = f"{FEW}{defaults.config.seed}"
        further = with_options(config, wanted)
        further_options = {name: value for name, value in further.options.items() if name not in config.options}
        config = further

    cycles = SCRIPTS.get(test.function)
    if scenario or cycles:
        config = with_options(config, {CONDITIONS: OF_SCENARIO})
    config = with_options(config, DENSE | ({CYCLES: cycles} if cycles else {}))
    may_miss = bool(scenario) or tries_rare_faults
    return PlannedRun(test, suited(config), may_miss=may_miss, further_options=further_options)
