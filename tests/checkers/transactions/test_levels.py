"""Each level that `--consistency` accepts, against its definition. A level that was not proved is never valid."""

from random import Random

import pytest

from kingslayer.checkers.transactions.checker import RwRegister
from kingslayer.checkers.transactions.levels import DECIDED, LEVELS, stronger
from tests.checkers.transaction_histories import committed
from tests.checkers.transaction_oracle import CHECKERS, DEFINED, agree, allows, history_of, small_history
from tests.checkers.transactions.test_transactions import each

WITHOUT_ORACLE = {
    **dict.fromkeys(("monotonic-view", "monotonic-snapshot-read"), ("read-committed", "snapshot-isolation")),
    "forward-consistent-view": ("consistent-view", "snapshot-isolation"),
    "linearizable": ("read-uncommitted", "strict-serializable"),
    "sequential": ("read-uncommitted", "strong-session-serializable"),
    **dict.fromkeys(
        ("PRAM", "monotonic-reads", "monotonic-writes", "read-your-writes", "writes-follow-reads"),
        ("read-uncommitted", "causal"),
    ),
}
"""The other levels, each with a weaker and a stronger one that the oracle knows."""


def histories(level, count):
    random = Random(level)
    for number in range(count):
        write = ("w", "append")[number % 2]
        yield write, (committed if number % 3 else small_history)(random, write)


@pytest.mark.parametrize("level", [*DECIDED, *DEFINED])
def test_a_level_agrees_with_its_definition(level):
    """The checker never gives the opposite of the oracle's verdict."""
    count = 300 if level == "cursor-stability" else 40
    assert "valid" in {agree(write, level, tried) for write, tried in histories(level, count)}


@pytest.mark.parametrize("level", WITHOUT_ORACLE)
def test_a_level_without_an_oracle_stays_between_its_bounds(level):
    """A history is valid only if a stronger level holds, and invalid only if a weaker one is broken."""
    weak, strong = WITHOUT_ORACLE[level]
    for write, tried in histories(level, 20):
        status = CHECKERS[write](level).check(history_of(tried)).status
        assert (status == "valid") == allows(strong, write, tried)
        assert status != "invalid" or not allows(weak, write, tried)


def test_each_level_is_tested():
    """Every other name is a synonym."""
    tested = {(LEVELS[name], stronger(name)) for name in (*DECIDED, *DEFINED, *WITHOUT_ORACLE)}
    assert {(level, stronger(name)) for name, level in LEVELS.items()} == tested


@pytest.mark.parametrize("levels", ["prefix", "prefix,read-committed", "causal-cerone,prefix"])
def test_a_long_fork_does_not_pass_prefix(levels):
    """The levels beside it change nothing."""
    reads = ([["r", "x", one], ["r", "y", other]] for one, other in ((1, None), (None, 1)))
    verdict = RwRegister(levels).check(each([["w", "x", 1]], [["w", "y", 1]], *reads))
    assert (verdict.status, verdict.proved) == ("unknown", ())


def test_write_skew_does_not_pass_update_serializable():
    """Write skew keeps snapshot isolation, which is no evidence for this level."""
    skew = each([["r", "a", None], ["w", "b", 3]], [["r", "b", None], ["w", "a", 4]], [["r", "a", 4], ["r", "b", 3]])
    assert RwRegister("update-serializable").check(skew).status == "unknown"


LOST = {
    "a blind append": [[["r", "x", []], ["append", "x", 1]], [["append", "x", 2]], [["r", "x", [2, 1]]]],
    "an append that nobody saw": [[["r", "x", []], ["append", "x", 1]], [["append", "x", 2]], [["r", "x", [2]]]],
    "its own read shows it": [[["r", "x", []], ["append", "x", 1], ["r", "x", [2, 1]]], [["append", "x", 2]]],
    "a second read": [[["r", "x", None], ["r", "x", 2], ["w", "x", 1]], [["w", "x", 2]]],
    "another key shows the order": [[["r", "x", None], ["r", "y", 2], ["w", "x", 1]], [["w", "x", 2], ["w", "y", 2]]],
    "only a search shows the order": [
        [["w", "x", 1], ["w", "y", 1]],
        [["r", "y", 1], ["w", "x", 2], ["w", "z", 2]],
        [["r", "z", 2], ["r", "x", 1], ["w", "x", 3]],
    ],
}


@pytest.mark.parametrize("name", LOST)
def test_an_update_is_lost_over_a_blind_write(name):
    """Cursor stability forbids it, and read committed does not."""
    checker, history = CHECKERS["append" if "append" in str(LOST[name]) else "w"], each(*LOST[name])
    assert {anomaly.kind for anomaly in checker("cursor-stability").check(history).anomalies} == {"lost update"}
    assert checker("read-committed").check(history).status == "valid"
