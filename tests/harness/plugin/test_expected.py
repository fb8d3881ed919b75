"""The mark that a failure prints covers its own crash, and no other."""

from types import SimpleNamespace

import pytest

from kingslayer.checkers.every_run.crashes import Crash
from kingslayer.harness.bugs.bug import AnomalyTraits
from kingslayer.harness.plugin.expected import advice_for, is_expected

IN_APPEND = AnomalyTraits("cluster.no_crash", "panic", crash=Crash("KeyError: #"), place="log.py:append")


def item_with(decorator):
    """Return a test item that has this line as its decorator."""
    mark = eval(decorator.strip().removeprefix("@"), {"pytest": pytest}).mark
    return SimpleNamespace(nodeid="test_db.py::test_db", iter_markers=lambda name: [mark])


def test_the_printed_mark_does_not_cover_the_same_message_from_another_function():
    item = item_with(advice_for([IN_APPEND])[-1])
    assert is_expected(item, IN_APPEND)
    assert not is_expected(item, IN_APPEND._replace(place="log.py:compact"))


def test_a_mark_needs_a_place_only_if_its_crash_has_one():
    item = item_with('@pytest.mark.expect_anomaly("panic", cause="KeyError: #")')
    assert not is_expected(item, IN_APPEND)
    assert is_expected(item, IN_APPEND._replace(place=""))
