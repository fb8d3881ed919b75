"""Which freedoms a contract grants at a fault."""

import pytest

from kingslayer.history.kinds import Freedom
from kingslayer.history.timeline import Timeline
from tests.checkers.histories import history
from tests.contract.behaviours import contract_of, struck


@pytest.mark.parametrize(
    ("name", "promises", "freedoms"),
    [
        ("clock", ["exclusion", "lasts", "expiry"], {Freedom.ENDS_EARLY, Freedom.ENDS_LATE, Freedom.MOVES_DEADLINES}),
        ("kill", ["exclusion", "lasts", "expiry"], {Freedom.ENDS_EARLY, Freedom.ENDS_LATE}),
        ("clock", ["exclusion", "lasts"], {Freedom.ENDS_EARLY}),
        ("clock", ["exclusion"], set()),
    ],
)
def test_a_freedom_needs_its_fault_and_the_withdrawal_of_all_that_it_breaks(name, promises, freedoms):
    contract = contract_of("lock", [f"lock.{promise} under {name}" for promise in promises])
    (fault,) = Timeline(history([struck(name, 1)])).faults
    assert {freedom for freedom in Freedom if contract.granting(freedom, fault)} == freedoms


@pytest.mark.parametrize(("facet", "checks_owners"), [("tasks", False), ("lock", True)])
def test_an_entry_removes_a_feature_only_from_its_own_primitive(facet, checks_owners):
    assert contract_of(facet, ["tasks.owner_check"]).checks_owners == checks_owners
