"""Makes the request of a test of the suite: its arguments, with the suite's defaults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.harness.cluster.configure import FAULT_S_MIN, suited, with_options, with_small
from kingslayer.harness.request import Request
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.conditions import CONDITIONS, FEW, OF_SCENARIO
from kingslayer.workloads.scripts.options import CYCLES, SCRIPT_LENGTH, Mode

SCRIPTS: Final = {Function.LIFE_CYCLES: Mode.ALL.value, Function.RACES: Mode.RACES.value}
"""The option `cycles` of the tests without faults."""
DENSE: Final = {"hot_keys": "6"}
"""Workload options that concentrate the load on a few keys. They apply to each workload that accepts them."""
RATE: Final = 100.0
"""The suite's default rate, in operations per second. Tripling it finds hardly any more of the planted test bugs."""
MIX_S_MIN: Final = 8.0
"""The minimum length of a run with mixed faults: enough for three faults, with recovery between them."""


def plan_call(test: SuiteTest, defaults: RunDefaults, values: Mapping[str, Any], script_length: int) -> Request:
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
    drawn = {"options": further_options} if further_options else {}
    return Request(suited(config), test.id, drawn=drawn, may_miss=may_miss)
