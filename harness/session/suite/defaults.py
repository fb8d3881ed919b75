"""The options from which each run of a session starts, in the suite and in a user's own test."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from kingslayer.harness.cluster.configure import in_turn_s, resized
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.config import OPTIONS, RunConfig


class RunDefaults(NamedTuple):
    """A session's configuration, and the value of `--cluster-interval` if it was given."""

    config: RunConfig
    interval_s: float | None = None

    def seed_of(self, test_id: str, call: int) -> int:
        """Return a seed that differs for each test and each of its calls, whichever other tests run.

        It has at most six digits, so that it is easy to type.
        """
        source = f"{self.config.seed} {test_id} {call}"
        return int.from_bytes(hashlib.sha256(source.encode()).digest()[:4]) % 10**6

    def overridden(self, values: Mapping[str, Any]) -> RunConfig:
        """Return the configuration of a call of `run_workload` with these arguments."""
        defaults = self.config
        # A call adds to the session's tables, such as `options`, and replaces all other values.
        merged_tables = {
            key: getattr(defaults, option.field) | values.get(key, {})
            for key, option in OPTIONS.items()
            if option.kind is dict
        }
        changes = {**values, **merged_tables}
        config = replace(defaults, **{OPTIONS[key].field: value for key, value in changes.items()})
        if "nodes" not in values and (scenario := scenario_in(config.nemesis)):
            config = resized(config, scenario)

        # `in_turn_s` is short enough to give each kind of fault a turn within this run's time limit.
        default_interval_s = self.interval_s or in_turn_s(config)
        # A run fits the options in `adapts` to the cluster's speed. It must not change those that this call sets.
        adapts = tuple(key for key in defaults.adapts if key not in values)
        return replace(config, interval_s=values.get("interval", default_interval_s), adapts=adapts)
