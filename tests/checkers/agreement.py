"""What every near-linear checker must pass: the verdict of the oracle, and minimal witnesses."""

from __future__ import annotations

import random
from collections.abc import Sequence

import msgspec

from kingslayer.api.protocols import Checker
from kingslayer.checkers import Linearizable, Model
from kingslayer.checkers.words import NOT_SMALLEST
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from tests.checkers.object_histories import is_explained, small_history, tries, weaken
from tests.checkers.object_specs import Spec


def verdict_of(checker: Checker, spec: Spec, history: History) -> Verdict:
    """Return a checker's verdict. Check that the oracle confirms it and each witness."""
    items = tries(history)
    expected = "valid" if is_explained(spec, items) else "invalid"
    verdict = checker.check(history)
    text = "\n".join(msgspec.json.encode(op).decode() for op in history.events)
    assert verdict.status == expected, f"{expected} expected, but {verdict}\n{text}"
    for anomaly in verdict.anomalies:
        kept = {item.complete for item in items} & set(anomaly.witness)
        assert {item.invoke for item in items if item.complete in kept} <= set(anomaly.witness), f"{anomaly}\n{text}"
        assert not is_explained(spec, weaken(spec, items, kept)), f"no proof: {anomaly}\n{text}"
        parts = [item.complete for item in items]
        is_drained = any(parts.count(each) > 1 for each in kept)  # a part of a drain may be a proof by itself
        for completion in () if is_drained or NOT_SMALLEST in anomaly.summary else kept:
            assert is_explained(spec, weaken(spec, items, kept - {completion})), f"not minimal: {anomaly}\n{text}"
    return verdict


def agree(checker: Checker, spec: Spec, seed: int, count: int, most: int = 10) -> Sequence[Verdict]:
    """Check `count` random histories. Both verdicts must be frequent."""
    rng = random.Random(seed)
    verdicts = [
        verdict_of(checker, spec, small_history(spec, lambda below: int(rng.random() * below), most))
        for _ in range(count)
    ]
    statuses = [verdict.status for verdict in verdicts]
    assert min(statuses.count("valid"), statuses.count("invalid")) > count / 20, "both verdicts are well tried"
    return verdicts


def agree_with_search(checker: Checker, model: Model, spec: Spec, count: int) -> None:
    """Check longer random histories. The general search must decide nearly all of them, with the same verdict."""
    rng = random.Random(count)
    decided = 0
    for _ in range(count):
        history = small_history(spec, lambda below: int(rng.random() * below), most=24)
        expected = Linearizable(model, max_configurations=3_000).check(history).status
        status = checker.check(history).status
        assert status != "unknown"
        if expected != "unknown":
            decided += 1
            assert status == expected, "\n".join(msgspec.json.encode(op).decode() for op in history.events)
    assert decided > count * 0.8
