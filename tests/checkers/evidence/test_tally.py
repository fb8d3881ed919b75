"""In which cells a piece of evidence counts."""

import pytest

from kingslayer.checkers.evidence.pieces import Agrees, in_columns
from kingslayer.checkers.evidence.tally import tally
from kingslayer.contract.freedoms import under_contract
from kingslayer.history.evidence import ALL, NO_FAULT
from kingslayer.primitives.tasks import DELIVERY, EXCLUSION, STATUS
from kingslayer.promises.cluster import CRASH
from tests.checkers.histories import history
from tests.contract.behaviours import contract_of, early_ends, struck, take

KILL = struck("kill", 5)


def cells(promise, spans_s, *faults, without=()):
    """Tally one piece for each pair of times: when its state was made, and when it was read back."""
    done = [take("tasks", None, at_s) for span_s in spans_s for at_s in span_s]
    events = under_contract(history([*done, *faults]), contract_of("tasks", without))
    operations = [*events.operations()]
    found = []
    for state, answer in zip(operations[::2], operations[1::2], strict=True):
        piece = Agrees(state, answer, is_read_back=True, is_of_sentence=not promise.fault)
        found += in_columns(events, promise, [piece])
    return {column: count for (row, column), count in tally(events, found).items() if row == promise}


@pytest.mark.parametrize(
    ("span_s", "columns"),
    [((1, 4), {ALL, NO_FAULT}), ((1, 9), {ALL, "kill"}), ((5.2, 5.5), {ALL, "kill"}), ((7, 9), {ALL})],
)
def test_a_piece_counts_only_under_the_fault_that_it_has_met(span_s, columns):
    assert cells(EXCLUSION, [span_s], struck("idle", 2), KILL).keys() == columns


@pytest.mark.parametrize("kind", ["disk", "partition"])
@pytest.mark.parametrize("is_unfelt", [False, True])
def test_a_fault_that_no_server_has_felt_has_no_cell(kind, is_unfelt):
    fault = struck(kind, 5, evidence={"is_unfelt": is_unfelt})
    assert cells(EXCLUSION, [(1, 9)], fault).keys() == ({ALL} if is_unfelt else {ALL, kind})


def test_a_cell_adds_up_its_pieces_and_their_faults():
    count = cells(EXCLUSION, [(1, 9), (11, 19)], KILL, struck("kill", 15), struck("kill", 25))["kill"]
    assert (count.times, count.faults) == (2, {5, 15})


@pytest.mark.parametrize(("span_s", "counts"), [((1, 4), True), ((1, 9), False), ((9, 10), True)])
def test_a_piece_that_spans_an_allowed_loss_counts_nowhere(span_s, counts):
    assert bool(cells(EXCLUSION, [span_s], KILL, without=["durability.crash"])) == counts


@pytest.mark.parametrize(("promise", "counts"), [(STATUS, False), (DELIVERY, True), (CRASH, True)])
def test_an_early_end_voids_only_the_evidence_that_it_contradicts(promise, counts):
    assert bool(cells(promise, [(1, 9)], KILL, without=early_ends("tasks", "kill"))) == counts
