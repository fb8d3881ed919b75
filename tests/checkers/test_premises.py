"""How far back the premise of a proof reaches, and so which faults can excuse it."""

import pytest
from msgspec import UNSET

from kingslayer import Anomaly
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.premises import forbidden, witness_premise
from kingslayer.units import SECOND_NS
from tests.checkers.histories import NEVER, history
from tests.contract.behaviours import broken, end, struck, take

RELEASE = end("lock", 1, 11)


@pytest.mark.parametrize(
    ("release", "is_wrong"),
    [
        (RELEASE._replace(kind="info"), False),
        (RELEASE._replace(end=NEVER), False),
        (RELEASE._replace(kind="fail", answer=UNSET), True),
        (end("lock", 1, 11, ok=False), True),
    ],
)
def test_a_former_holder_explains_nothing_by_a_release_that_failed(release, is_wrong):
    done = [take("lock", 1, 1), struck("kill", 2), take("lock", 2, 10), release, take("lock", 3, 12)]
    assert bool(broken("lock", done, ["durability.crash"])) == is_wrong


def test_a_proof_without_a_stated_premise_spans_its_events():
    events = history([take("lock", 1, 1), take("lock", 2, 5), take("lock", 3, 9)])
    (finding,) = forbidden(events, [Finding("odd", "", events.events[:3], wrong=events.events[2])])
    assert (finding.premise.made_ns, finding.premise.seen_ns) == (SECOND_NS, 5 * SECOND_NS)

    anomaly = Anomaly(checker="checker", kind="odd", summary="", witness=(0, 2))
    assert witness_premise(anomaly, events) == finding.premise


@pytest.mark.parametrize(
    ("kind", "logged", "is_moment"), [("server crashed", "", True), ("odd", "panic", True), ("odd", "", False)]
)
def test_a_crash_is_under_only_the_faults_of_its_moment(kind, logged, is_moment):
    anomaly = Anomaly(checker="checker", kind=kind, summary="", witness=(0, 3), logged=logged)
    premise = witness_premise(anomaly, history([take("lock", 1, 1), take("lock", 2, 5)]))
    assert (premise.made_ns == premise.seen_ns) == is_moment
