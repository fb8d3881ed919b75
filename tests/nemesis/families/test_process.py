"""Process faults: what is planned, and what is refused."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.nemesis import family
from kingslayer.nemesis.families.process import ACTIONS, CHOSEN_SIGNALS, ProcessParams

NODES = ["n1", "n2", "n3", "n4", "n5"]
ONE: dict[str, Any] = {"target": "one", "nodes": ["n1"]}


def test_plans_have_every_action_on_every_target() -> None:
    """Over many seeds, every action, target and signal is planned, and all plans are valid."""
    plans = [family("process").check(family("process").plan(Random(seed), NODES), NODES) for seed in range(300)]
    chosen = [plan for plan in plans if isinstance(plan, ProcessParams)]
    assert {plan.action for plan in chosen} == set(ACTIONS)
    assert {plan.target for plan in chosen} == {"one", "minority", "majority", "all", "leader", "all-but-leader"}
    assert {plan.signal for plan in chosen} == {"", *CHOSEN_SIGNALS}


@pytest.mark.parametrize(
    ("params", "facts"),
    [
        ({"action": "stop", "signal": "SIGTERM"}, ["stop"]),
        ({"action": "signal"}, ["signal"]),
        ({"action": "signal", "signal": "SIGKILL"}, []),
        ({"action": "signal", "signal": "SIGNAL"}, ["SIGNAL", "signal"]),
        ({"action": "burst", "share": 0.5}, ["period_s", "share"]),
        ({"action": "burst", "share": 1, "period_s": 1}, ["share", 0]),
        ({"action": "restarts", "period_s": 20}, ["period_s", "0.02", "1.5"]),
        ({"action": "fly"}, ["fly"]),
    ],
)
def test_what_makes_no_sense_is_refused(params: dict[str, Any], facts, wording) -> None:
    """Parameters of another action, missing ones, wrong signals and impossible values are usage errors."""
    with wording.raises(UsageError, *facts):
        family("process").check(ONE | params, NODES)
