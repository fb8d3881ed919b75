"""What the run of a program is judged by."""

from __future__ import annotations

import math

from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.workloads import checkers_for
from kingslayer.checkers.every_run.stats import OK_MIN, Stats
from kingslayer.harness.run.judge import Criteria
from kingslayer.options.config import RunRecord


def criteria(record: RunRecord) -> Criteria:
    """Return the checkers of a run's workload.

    As in Maelstrom, each kind of operation must succeed once, and few requests suffice: its tutorial has runs with ten.
    """
    min_ok = min(OK_MIN, math.ceil(record.config.rate * record.config.time_limit_s / 3))
    return Criteria(lambda: checkers_for(Options.parse({"bin": ""} | record.settings)), Stats(min_ok=min_ok, often=1))
