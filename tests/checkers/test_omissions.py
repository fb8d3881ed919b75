"""The reasons that a report gives for the checks of optional parts."""

from kingslayer.api.features import Features
from kingslayer.checkers.omissions import Omissions
from kingslayer.history.history import History


def test_each_missing_part_of_a_lock_has_a_reason(wording):
    """A lock with only the core operations gets a reason for each check that does not apply."""
    checks = Omissions("lock", Features(has=[])).check(History([])).checks
    assert [check.name for check in checks] == ["extend", "is_held", "tokens"]
    for check in checks:
        wording(check.why)
