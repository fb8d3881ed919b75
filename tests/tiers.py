"""Which tests belong to which command. CONTRIBUTING.md describes the tiers.

A test's tier follows from its cost in costs.json. `--tier=cheap` is `make test`, and `--tier=rest` is what
`make test-all` adds. `--tier=chosen` is the part of that rest which `.ci/run` has time for.
The files of the gate that start real nodes have the mark `real`, so that only three of their tests run at a time.
"""

from __future__ import annotations

import functools
import re
import zlib
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

from tests import changes, costs
from tests.seeds import GATE_SEEDS
from tests.series import EVERY_NTH

SHARES = 8
"""The dear tests are divided into this many shares, of which each commit runs one."""
CHANGED_S = 500.0
"""What the dear tests of the changes may cost, among the local tests and again among those on real nodes."""

_PYTESTMARK = re.compile(r"^pytestmark = (\[\n.*?^\]|[^\n]*)", re.MULTILINE | re.DOTALL)
_CASES_SEEN = pytest.StashKey[Counter[str]]()
_LEFT_OUT = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that the Makefile uses."""
    parser.addoption("--soak", action="store_true", help="run the tests that the gate leaves out, and print rates")
    parser.addoption("--tier", choices=["cheap", "rest", "chosen"], help="run only this part of the gate")


@functools.cache
def marks_of(path: Path) -> frozenset[str]:
    """Return the marks that a file gives all of its tests, without importing it."""
    statement = _PYTESTMARK.search(path.read_text(encoding="utf-8"))
    return frozenset(re.findall(r"pytest\.mark\.(\w+)", statement[1]) if statement else ())


def needs_nodes(item: pytest.Item) -> bool:
    """Return whether a test needs Docker or network namespaces."""
    return any(item.get_closest_marker(mark) for mark in ("real", "docker", "netns"))


def needs_server(item: pytest.Item) -> bool:
    """Return whether a test's file starts a server on this host. `make test` fetches only etcd, for its one run."""
    return hasattr(getattr(item, "module", None), "LocalNode")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each part of the gate the import of the files whose tests it would all deselect."""
    if config.getoption("soak") or not collection_path.match("test_*.py"):
        return None
    marks = marks_of(collection_path)
    expression = config.getoption("markexpr")

    if "soak" in marks:
        return True
    if "real" not in marks:
        return expression == "real" or None
    if config.getoption("tier") == "cheap":
        return "mark.smoke" not in collection_path.read_text(encoding="utf-8") or None
    return expression == "not real" or None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Leave a test's further seeds and most cases of a long series to the soak.

    Raises:
        pytest.UsageError: only the test has the mark `real`. One part would skip its file, and the other the test.
    """
    if item.get_closest_marker("real") and "real" not in marks_of(item.path):
        raise pytest.UsageError(f"{item.nodeid}: the mark `real` must be in the line `pytestmark = …` of its file")

    for values in ([*each.args[1]] for each in item.iter_markers("parametrize") if each.args[0] == "seed"):
        if item.callspec.params["seed"] in values[min(GATE_SEEDS, (len(values) + 1) // 2) :]:
            item.add_marker("soak")

    series = _series_of(item)
    if series in EVERY_NTH and not item.get_closest_marker("soak"):
        seen = item.config.stash.setdefault(_CASES_SEEN, Counter())
        has_its_turn = (seen[series] - changes.commit_number(item.config.rootpath)) % EVERY_NTH[series] == 0
        is_named = any(argument.endswith(f"::{item.name}") for argument in item.config.args)
        if item.config.getoption("soak") or not (has_its_turn or is_named):
            item.add_marker("soak")
        seen[series] += 1


@pytest.hookimpl(trylast=True)  # after -m and -k
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the tests of the other tiers. Those of Hypothesis belong to the soak too, with more examples."""
    if config.getoption("soak"):
        wanted = [item for item in items if item.get_closest_marker("soak") or _draws(item)]
    else:
        wanted = _of_tier(config, [item for item in items if not item.get_closest_marker("soak")])
    config.hook.pytest_deselected(items=[*set(items) - set(wanted)])
    items[:] = wanted


def _series_of(item: pytest.Item) -> str:
    return f"{item.path.name}::{getattr(item, 'originalname', '')}"


def _draws(item: pytest.Item) -> bool:
    return is_hypothesis_test(getattr(item, "obj", None)) or hasattr(getattr(item, "module", None), "seed_count")


def _costs_of(items: Sequence[pytest.Item], root: Path) -> dict[pytest.Item, float]:
    """Return what each test costs. A case of a series that has no entry costs as much as the others on average."""
    recorded = costs.recorded(root)
    by_function: dict[str, list[float]] = {}
    for test, cost_s in recorded.items():
        by_function.setdefault(test.partition("[")[0], []).append(cost_s)

    found = {}
    for item in items:
        other_cases = by_function.get(item.nodeid.partition("[")[0]) if _series_of(item) in EVERY_NTH else None
        found[item] = recorded.get(item.nodeid, sum(other_cases) / len(other_cases) if other_cases else 0.0)
    return found


def _of_tier(config: pytest.Config, items: list[pytest.Item]) -> list[pytest.Item]:
    tier = config.getoption("tier")
    if tier is None:
        return items
    cost_s = _costs_of(items, config.rootpath)

    def is_cheap(item: pytest.Item) -> bool:
        if item.get_closest_marker("smoke"):
            return True
        return cost_s[item] < costs.CHEAP_S and not (needs_nodes(item) or needs_server(item))

    if tier == "cheap":
        return [item for item in items if is_cheap(item)]
    rest = [item for item in items if not is_cheap(item)]
    if tier == "rest":
        return rest

    dear = {item: cost_s[item] for item in rest if cost_s[item] >= costs.DEAR_S}
    left_out = _left_out(dear, config)
    return [item for item in rest if item not in left_out]


def _left_out(dear: Mapping[pytest.Item, float], config: pytest.Config) -> set[pytest.Item]:
    """Return the dear tests that this commit does not run, and keep the lines that say so."""
    share = changes.commit_number(config.rootpath) % SHARES
    left_out = {item for item in dear if zlib.crc32(item.nodeid.encode()) % SHARES != share}

    of_changes: set[pytest.Item] = set()
    budget_s = CHANGED_S
    for place in changes.changed_tests(config.rootpath):
        tests = [item for item in left_out if item.path.is_relative_to(place)]
        of_changes.update(tests)
        for item in sorted(tests, key=lambda item: (len(item.path.parts), dear[item], item.nodeid)):
            if dear[item] <= budget_s:
                budget_s -= dear[item]
                left_out.remove(item)

    counts = Counter(str(item.path.relative_to(config.rootpath)) for item in left_out)
    config.stash[_LEFT_OUT] = [
        f"{len(left_out)} of {len(dear)} dear tests were left out, which cost {sum(map(dear.get, left_out)):.0f} s."
        f" Share {share + 1} of {SHARES} ran. `make test-all` runs them all.",
        f"{len(left_out & of_changes)} of them test changed folders; the tests of the newest changes came first.",
        *(f"{count:5}  {file}" for file, count in sorted(counts.items())),
    ]
    if hasattr(config, "workeroutput"):
        config.workeroutput["left out"] = config.stash[_LEFT_OUT]
    return left_out


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node) -> None:
    """Under xdist, only the workers collect."""
    if lines := getattr(node, "workeroutput", {}).get("left out"):
        node.config.stash[_LEFT_OUT] = lines


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Say which tests were left out for their cost."""
    if lines := config.stash.get(_LEFT_OUT, None):
        terminalreporter.section("left out")
        for line in lines:
            terminalreporter.line(line)
