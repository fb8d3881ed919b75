"""Which tests belong to which command. CONTRIBUTING.md describes the tiers.

`make test` runs the tests without a mark, `make test-all` also those with `slow`, and `make soak` those with `soak`.
"""

from __future__ import annotations

import functools
import os
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

from tests.seeds import GATE_SEEDS
from tests.series import EVERY_NTH

SLOW_FILES = {
    "": "benchmarks layers own_setup platform_names tidy wheel",
    "contract/": "*",
    "generated/": "*",
    "pages/": "*",
    "platforms/": "without_linux",
    "real/": "*",
    "released/": "old_names plans surface",
    "simulated/": """
        a_few_seeds broken_promises failover load matrix messages own_primitives scenarios schedules search
        services unknown_leaders walks
    """,
    "unit/checkers/": """
        claims_oracle counter elections_oracle forward_against_oracle function_checkers kinds levels limits
        model_files models_witness mutex public_histories queue shared_locks stacks_and_queues unique_register views
        weaker_forms write_order
    """,
    "unit/clusters/": "described_members fetch simulated simulated_runs simulated_transports sources",
    "unit/coordinator/": "coordinator_start coordinator_versions",
    "unit/generator/": "generator",
    "unit/harness/": """
        broken_replicas campaign ci_recipes every_subject exact handovers hosts hunt interrupt job_queue_runs
        leader_only maelstrom_parts mangled_histories manners mute_nodes night plugin_sessions pool progress
        replica_watch runner served_runs session_page session_promises shared_locks_and_periods short_suite
        shrink_runs silent_nodes suite_by_shape worker_programs workers_evidence workers_of_functions workers_runs
        wrong_systems wrong_verdicts
    """,
    "unit/nemesis/": "scenario_plans",
    "unit/workloads/": """
        election_runs life_cycles list_runs lock_workload membership_runs plain_services task_runs times_to_live
        transaction_runs watch_and_lease_runs
    """,
}
"""The files test_NAME.py whose tests are all slow, below each folder. `pytest --costs 20` shows their costs."""
QUICK_ON_REAL_NODES = "real/test_etcd_under_faults.py"
_CASES_SEEN = pytest.StashKey[Counter[str]]()


@functools.cache
def mark_of(path: Path) -> str | None:
    """Return the mark that all tests of a file have."""
    name = Path(os.path.relpath(path, Path(__file__).parent)).as_posix()
    if name.startswith("soak/"):
        return "soak"
    slow = (f"{folder}*test_{each}.py" for folder, names in SLOW_FILES.items() for each in names.split())
    return "slow" if name != QUICK_ON_REAL_NODES and any(fnmatch(name, each) for each in slow) else None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare the quick tests the import of the other files."""
    is_quick = config.getoption("markexpr") == "not slow" and not config.getoption("soak")
    return True if is_quick and mark_of(collection_path) else None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Give a test the mark of its file, and leave its further seeds and most cases of a long series to the soak."""
    if mark := mark_of(item.path):
        item.add_marker(mark)
    for values in ([*each.args[1]] for each in item.iter_markers("parametrize") if each.args[0] == "seed"):
        if item.callspec.params["seed"] in values[min(GATE_SEEDS, (len(values) + 1) // 2) :]:
            item.add_marker("soak")

    # Only collected cases are counted, so a case that the command line names by its id runs.
    series = f"{item.path.name}::{getattr(item, 'originalname', '')}"
    if series in EVERY_NTH and not item.get_closest_marker("soak"):
        seen = item.config.stash.setdefault(_CASES_SEEN, Counter())
        if seen[series] % EVERY_NTH[series] or item.config.getoption("soak"):
            item.add_marker("soak")
        seen[series] += 1


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the tests of the other tier. Those of Hypothesis belong to both, with more examples in the soak."""
    chosen, others = [], []
    for item in items:
        soaks = item.get_closest_marker("soak") is not None
        draws = is_hypothesis_test(getattr(item, "obj", None)) or hasattr(getattr(item, "module", None), "seed_count")
        wanted = soaks or draws if config.getoption("soak") else not soaks
        (chosen if wanted else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = chosen
