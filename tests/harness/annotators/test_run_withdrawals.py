"""Which entries of `without` are accepted, and what a summary lists as withdrawn."""

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.contract.freedoms import Freedoms
from kingslayer.harness.annotators.withdrawals import check_entries, with_contract
from kingslayer.history.timeline import Timeline
from kingslayer.history.verdict import Circumstances
from tests.checkers.histories import history
from tests.contract.behaviours import contract_of, early_ends, judged, played
from tests.contract.test_freedoms import stuck_after


@pytest.mark.parametrize(
    ("entry", "typo"),
    [("lock.lasts", "lock.last"), ("other.odd", "others.odd"), ("lock.lasts under kill", "lock.lasts under kil")],
)
def test_an_entry_with_an_unknown_name_is_refused(entry, typo):
    check_entries([entry], ["lock.lasts"], "kingslayer.toml")
    with pytest.raises(UsageError, match="is not"):
        check_entries([typo], ["lock.lasts"], "kingslayer.toml")


@pytest.mark.parametrize(("occasion", "families"), [("", ()), (" under pause", ("pause",))])
def test_a_promise_is_listed_as_withdrawn_only_under_its_occasions(occasion, families):
    summary = judged("lock", played("lock", ["kill"], ()), [f"lock.lasts{occasion}"])
    assert summary.withdrawn == {"lock.lasts": families}


@pytest.mark.parametrize(("fault", "families"), [("stop", {"kill", "process"}), ("burst", {"kill"})])
def test_restart_stands_for_the_families_that_restart_a_server(fault, families):
    withdrawn = judged("lock", played("lock", [fault], ()), ["lock.lasts under restart"]).withdrawn["lock.lasts"]
    assert {"kill", "process", "partition", "service-kill"}.intersection(withdrawn) == families


@pytest.mark.parametrize(
    ("done", "durability"),
    [
        (played("lock", ["kill"], {"kill"}), {"durability.crash"}),
        (played("lock", ["kill"], ()), set()),
        (stuck_after("kill"), set()),
    ],
)
def test_durability_is_withdrawn_only_where_a_possible_loss_was_allowed(done, durability):
    summary = judged("lock", done, [*early_ends("lock", "restart"), "lock.expiry under restart"])
    assert {name for name in summary.withdrawn if name.startswith("durability")} == durability


@pytest.mark.parametrize("frees_at", [{"kill"}, set()])
def test_only_a_run_with_an_anomaly_gets_advice(frees_at):
    summary = judged("lock", played("lock", ["kill"], frees_at))
    assert any("declare it" in reason for reason in summary.reasons) == bool(frees_at)


@pytest.mark.parametrize(("changes", "blamed"), [({}, (2,)), ({"ttl_limit_s": 2}, ()), ({"premise": None}, ())])
def test_a_fault_is_blamed_only_for_an_anomaly_that_it_can_explain(changes, blamed):
    done = played("lock", ["kill"], {"kill"})
    summary = judged("lock", done)
    anomaly = replace(summary.anomalies[0], circumstances=Circumstances(faults=("kill",)), **changes)
    freedoms = Freedoms(contract_of("lock"), Timeline(history(done)))
    assert with_contract(replace(summary, anomalies=(anomaly,)), freedoms).anomalies[0].circumstances.blamed == blamed
