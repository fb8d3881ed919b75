"""A seed plans the faults that it planned in a release, for each kind of subject."""

import json
from pathlib import Path

import pytest

from tests.released.plans import SEEDS, plan_of
from tests.released.test_stored import holds

pytestmark = pytest.mark.slow

PLANS = json.loads((Path(__file__).parent / "3372335/plans.json").read_text())


def case_of(pinned):
    """Return a pinned plan as a parameter. Processes take a second to start, so CI tries one seed with them."""
    marks = [pytest.mark.soak] if "processes" in pinned["case"] and pinned["seed"] != SEEDS[0] else []
    return pytest.param(pinned, id=f"{pinned['case']}, seed {pinned['seed']}", marks=marks)


@pytest.mark.parametrize("pinned", [case_of(each) for each in PLANS])
def test_a_seed_plans_the_same_faults(pinned, tmp_path, monkeypatch):
    """The families, the interval, the time limit and each step are the same. A step may have more members."""
    monkeypatch.chdir(tmp_path)
    plan = plan_of(pinned["case"], pinned["seed"])
    assert holds(plan, pinned["plan"]) or plan == pinned["plan"]  # the comparison makes pytest show the difference
