"""The runs of the built-in suite. They inject faults often, and published findings are expected failures."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import ImpossibleFault, Inconclusive
from kingslayer.harness.batch.night.published import explanation
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.run.observer import Result
from kingslayer.harness.subjects.cluster.configure import FAULT_S_MIN
from kingslayer.harness.subjects.cluster.recovery import is_virtual
from kingslayer.history.causes import Cause
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.config import RunConfig
from kingslayer.workloads import suite

DENSE: Final = {"hot_keys": "6"}
"""Options for the workloads that have them."""
STRETCH: Final = 4
"""A scenario that missed its situation is played once more, this many times as slowly."""


def is_shipped(item: pytest.Item) -> bool:
    """Say whether a test is the shipped suite's, under whatever name pytest has imported it."""
    return item.path.resolve() == Path(suite.__file__).resolve()


class RunShipped(RunWorkload):
    """Runs the workloads of the shipped suite. A user's own test fails for every anomaly: it may be about that one."""

    def _configure(self, values: Mapping[str, Any]) -> RunConfig:
        config = super()._configure(values)
        if "time_limit" in config.adapts and (needed_s := len(config.nemesis) * FAULT_S_MIN) > config.time_limit_s:
            longer = super()._configure({**values, "time_limit": needed_s})  # few workloads share all the families
            config = replace(longer, adapts=config.adapts)
        offered = workloads.find(config.workload)({}).options
        return replace(config, options={name: DENSE[name] for name in DENSE if name in offered} | config.options)

    def _run(self, config: RunConfig, execute: Callable[[RunConfig], Result], replay: str) -> Result:
        __tracebackhide__ = True
        reported = len(self._item.user_properties)
        try:
            return super()._run(config, execute, replay)
        except ImpossibleFault as error:  # only the running server shows its language
            if scenario_in(config.nemesis) is None:
                raise
            del self._item.user_properties[reported:]
            pytest.skip(f"the scenario does not fit: {error.message}")
        except Inconclusive as error:
            if error.cause is Cause.BOOT_FAILED and config.nodes != self._config.nodes:
                pytest.skip(f"the scenario needs {config.nodes} nodes, and the system did not start on that many")
            scenario = scenario_in(config.nemesis)
            if scenario is None or error.cause is not Cause.FAULT_MISSED:
                raise
            if not (config.stretch or is_virtual(config)):  # perhaps the machine was too slow
                return self._run(replace(config, stretch=STRETCH), execute, replay)
            why = f"the situation that it needs did not occur: {scenario.facts.reaches}"
            pytest.skip(f"the scenario could not test for the bug that it targets: {why}")

    def _known(self, result: Result) -> str:
        summary = result.summary
        notes = [(each.kind, explanation(each, result.record.config, result.history)) for each in summary.anomalies]
        if summary.interrupted or summary.has_crashed or not notes or not all(note for _, note in notes):
            return ""
        return f"known, see `kingslayer docs findings`: {'; '.join(dict.fromkeys(map(': '.join, notes)))}"
