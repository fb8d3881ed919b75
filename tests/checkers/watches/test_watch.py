"""The checker of watches: each anomaly beside the most similar valid history, all compared with an oracle."""

from __future__ import annotations

import random
from typing import Any

import numpy as np
import pytest
from msgspec import UNSET

from kingslayer.api.errors import HistoryError
from kingslayer.api.facets import FROM_NOW
from kingslayer.checkers.watches import deliveries
from kingslayer.checkers.watches.checker import WatchChecker
from kingslayer.history.history import History
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict
from tests import kernel_forms
from tests.checkers.growth import assert_linear
from tests.checkers.histories import NEVER, Did, fault
from tests.checkers.watch_oracle import history, is_explained, scaled, small, untold
from tests.wording import gives


def put(revision: int | None, key: str, value: int, begin: int, end: float) -> Did:
    kind = "info" if revision is None else "ok"
    return Did("put", key, value, kind, {"value": value, "revision": revision}, begin, end)


def delete(revision: int | None, key: str, begin: int, end: float) -> Did:
    return Did("delete", key, None, "ok", {"revision": revision}, begin, end)


def watch(
    start: int | None, *changes: list[Any], prefix: str = "a/", begin: int = 10, end: int = 20, **more: Any
) -> Did:
    return Did("watch", prefix, {"start": start}, "ok", {"changes": list(changes), **more}, begin, end)


def refused(start: int | None, end: int) -> Did:
    return Did("watch", "a/", {"start": start}, "fail", 9, end - 1, end)


def look(revision: int, begin: int, end: int) -> Did:
    return Did("revision", None, None, "ok", revision, begin, end)


def compact(revision: int, begin: int, kind: str = "ok") -> Did:
    return Did("compact", None, revision, kind, revision, begin, begin + 1)


ONE, TWO, THREE = put(1, "a/1", 11, 0, 1), put(2, "a/2", 12, 2, 3), put(3, "a/1", 13, 4, 5)
C1, C2, C3 = [1, "a/1", 11], [2, "a/2", 12], [3, "a/1", 13]

ANOMALIES = [
    (
        "missed change",
        [ONE, TWO, THREE, watch(1, C1, C3)],
        [ONE, TWO, THREE, watch(1, C1), watch(3, C3), watch(None, C2, C3), watch(4)],
        ["a/", "revision 1", "process 3", "1.00", "2.00", "revision 3", "a/2", "revision 2", 12, "process 1", "0.30"],
        4,
    ),
    (
        "missed change",
        [ONE, put(None, "a/2", 12, 2, NEVER), THREE, watch(None, C1, C3), watch(2, C2)],
        [ONE, put(None, "a/2", 12, 2, NEVER), THREE, watch(None, C1, C3), watch(2, C3)],
        ["a/", "process 3", "1.00", "2.00", "revision 3", "a/2", "revision 2", "process 4"],
        4,
    ),
    (
        "missed change",
        [ONE, delete(2, "a/1", 2, 3), THREE, watch(1, C1, C3)],
        [ONE, delete(None, "a/1", 2, 3), THREE, watch(1, C1, C3)],
        ["a/", "revision 1", "process 3", "1.00", "2.00", "revision 3", "a/1", "revision 2", "process 1", "0.30"],
        4,
    ),
    (
        "out of order",
        [ONE, TWO, THREE, watch(None, C2, C1)],
        [ONE, TWO, THREE, watch(None, C1, C2)],
        ["a/", "process 3", "1.00", "2.00", "a/1", "revision 1", "revision 2"],
        2,
    ),
    (
        "delivered twice",
        [ONE, watch(1, C1, C1)],
        [ONE, watch(1, C1), watch(1, C1)],
        ["a/", "revision 1", "process 1", "1.00", "2.00", "a/1"],
        2,
    ),
    (
        "before its start",
        [ONE, TWO, watch(2, C1, C2)],
        [ONE, TWO, watch(2, C2)],
        ["a/", "revision 2", "process 2", "1.00", "2.00", "a/1", "revision 1"],
        2,
    ),
    (
        "of another prefix",
        [ONE, watch(1, C1, prefix="b/")],
        [ONE, watch(1, C1, prefix="")],
        ["b/", "revision 1", "process 1", "1.00", "2.00", "a/1"],
        2,
    ),
    (
        "after its cancel",
        [ONE, TWO, watch(1, C1, late=[C2])],
        [ONE, TWO, watch(1, C1, late=[])],
        ["a/", "revision 1", "process 2", "1.00", "2.00", "a/2", "revision 2"],
        2,
    ),
    (
        "wrong value",
        [ONE, watch(1, [1, "a/1", 7])],
        [ONE, watch(1, [1, "a/1", 11])],
        ["a/", "revision 1", "process 1", "1.00", "2.00", 7, "a/1", 11, "process 0"],
        4,
    ),
    (
        "watches disagree",
        [
            put(None, "a/1", 1, 0, NEVER),
            put(None, "a/1", 2, 0, NEVER),
            watch(1, [1, "a/1", 1]),
            watch(1, [1, "a/1", 2]),
        ],
        [
            put(None, "a/1", 1, 0, NEVER),
            put(None, "a/1", 2, 0, NEVER),
            watch(1, [1, "a/1", 2]),
            watch(1, [1, "a/1", 2]),
        ],
        ["a/", "revision 1", "process 2", "1.00", "2.00", 1, "a/1", "process 3", 2],
        4,
    ),
    (
        "change never made",
        [ONE, watch(2, C2)],
        [ONE, put(None, "a/2", 12, 2, NEVER), watch(2, C2)],
        ["a/", "revision 2", "process 1", "1.00", "2.00", 12, "a/2"],
        2,
    ),
    (
        "change never made",
        [ONE, watch(None, [5, "a/1", 11])],
        [ONE, watch(None, [1, "a/1", 11])],
        ["a/", "process 1", "1.00", "2.00", 11, "a/1", "revision 5", "process 0", "revision 1"],
        2,
    ),
    (
        "change never made",
        [put(None, "a/1", 1, 0, NEVER), watch(1, [1, "a/1", 1], end=15), watch(1, [4, "a/1", 1])],
        [put(None, "a/1", 1, 0, NEVER), watch(1, [1, "a/1", 1], end=15), watch(1, [1, "a/1", 1])],
        ["a/", "revision 1", "process 2", "1.00", "2.00", 1, "a/1", "revision 4"],
        2,
    ),
    (
        "change never made",
        [watch(1, [1, "a/1", 1], end=15), put(None, "a/1", 1, 16, NEVER)],
        [watch(1, [1, "a/1", 1], end=15), put(None, "a/1", 1, 14, NEVER)],
        ["a/", "revision 1", "process 0", "1.00", "1.50", 1, "a/1"],
        2,
    ),
    (
        "refused without compaction",
        [compact(5, 0), refused(5, 8)],
        [compact(5, 0), refused(4, 8), compact(9, 7, "info"), refused(8, 9), refused(None, 9)],
        ["a/", "revision 5", "process 1", "0.70", "0.80"],
        2,
    ),
    (
        "revision went back",
        [put(7, "a/1", 1, 0, 1), put(7, "b/1", 2, 2, 3)],
        [put(7, "a/1", 1, 0, 2), put(6, "b/1", 2, 1, 3)],
        ["process 1", "b/1", "0.20", "revision 7", "process 0", "0.10"],
        4,
    ),
    (
        "revision went back",
        [put(7, "a/1", 1, 0, 1), look(6, 2, 3)],
        [put(7, "a/1", 1, 0, 1), look(7, 2, 3)],
        ["process 1", "0.20", "revision 6", "process 0", "revision 7", "0.10"],
        4,
    ),
    (
        "revision went back",
        [look(7, 0, 1), put(None, "a/1", 1, 2, NEVER), watch(1, [7, "a/1", 1])],
        [look(7, 0, 1), put(None, "a/1", 1, 2, NEVER), watch(1, [8, "a/1", 1])],
        ["process 1", "a/1", "0.20", "revision 7", "process 0", "0.10"],
        5,
    ),
    (
        "revision given twice",
        [put(7, "a/1", 1, 0, 5), put(7, "a/1", 2, 0, 5)],
        [put(7, "a/1", 1, 0, 5), put(7, "a/2", 2, 0, 5)],
        [1, "a/1", "process 0", 2, "process 1", "revision 7"],
        4,
    ),
]


def verdict_of(items: list[Did]) -> Verdict:
    """Return the checker's verdict, after comparing it with the oracle's."""
    verdict = WatchChecker().check(history(items))
    late = any(item.answer.get("late") for item in items if item.f == "watch" and item.kind == "ok")
    expected = "valid" if is_explained(items) and not late else "invalid"
    text = "\n".join(map(str, items))
    assert verdict.status == expected, f"{expected} expected, but {verdict}\n{text}"
    return verdict


@pytest.mark.parametrize(("kind", "bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(
    kind: str, bad: list[Did], good: list[Did], facts, events: int, wording
) -> None:
    """The anomaly has this kind, sentence and witness, and the most similar valid history has none."""
    anomaly = verdict_of(bad).anomalies[0]
    assert (anomaly.kind, len(anomaly.witness)) == (kind, events)
    wording(anomaly.summary, *facts)
    assert verdict_of(good).status == "valid"


@pytest.mark.parametrize(
    ("kind", "bad", "good", "facts"),
    [
        (
            "out of order",
            watch(1, C1, C2, progress=[[1, 2]]),
            watch(1, C1, C2, progress=[[0, 0], [1, 1], [2, 2], [2, 1]]),
            ["a/2", "revision 2"],
        ),
        (
            "missed change",
            watch(None, C1, progress=[[1, 2]]),
            watch(None, C1, progress=[[1, 1]]),
            ["revision 2", "a/2"],
        ),
        ("missed change", watch(3, progress=[[0, 3]]), watch(None, progress=[[0, 3]]), ["a/1", "revision 3"]),
        ("missed change", watch(3, progress=[[0, 9]]), watch(4, progress=[[0, 9]]), ["a/1", "revision 3"]),
        ("missed change", watch(1, progress=[[0, 3]]), watch(1, prefix="b/", progress=[[0, 3]]), ["a/1", "revision 1"]),
    ],
)
def test_a_false_progress_notification_and_its_valid_twin(kind: str, bad: Did, good: Did, facts, wording) -> None:
    """A notification promises the changes of the watch's prefix, from its start up to its revision, and no others."""
    (anomaly,) = verdict_of([ONE, TWO, THREE, bad]).anomalies
    assert anomaly.kind == kind
    wording(anomaly.summary, *facts)
    assert verdict_of([ONE, TWO, THREE, good]).status == "valid"


def test_random_progress_notifications_get_the_oracles_verdict() -> None:
    """Checker and oracle agree on small histories in which watches tell of any progress."""
    rng, changed = random.Random(1), 0
    for _ in range(500):
        items = small(rng)
        before = verdict_of(items).status
        for answer in (item.answer for item in items if (item.f, item.kind) == ("watch", "ok")):
            answer["progress"] = [[rng.randint(0, len(answer["changes"])), rng.randrange(4)]]
        changed += verdict_of(items).status != before
    assert changed > 20


@pytest.mark.parametrize("progress", [3, [3], [[2, 1]], [[-1, 1]], [[0, "1"]]])
def test_a_malformed_progress_notification_is_refused(progress: Any) -> None:
    """A progress notification must have a place among the changes, and a revision."""
    with pytest.raises(HistoryError):
        WatchChecker().check(history([ONE, watch(1, C1, progress=progress)]))


def test_a_change_that_nobody_made_is_no_gap() -> None:
    """A watch need not deliver a change that nobody made. The watch that does deliver it is the anomaly."""
    items = [ONE, THREE, watch(1, C1, [2, "a/2", 12], C3), watch(1, C1, C3)]
    assert [anomaly.kind for anomaly in verdict_of(items).anomalies] == ["change never made"]


@pytest.mark.parametrize("table", [0, 4], ids=["sorted", "by table"])
@pytest.mark.parametrize("seed", range(2))
def test_random_histories_get_the_oracles_verdict(seed: int, table: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Checker and oracle agree on small histories, with both ways to group deliveries."""
    monkeypatch.setattr(deliveries, "_TABLE", table)
    rng = random.Random(10 * seed + table)
    statuses = [verdict_of(small(rng)).status for _ in range(800)]
    assert min(statuses.count("valid"), statuses.count("invalid")) > 200


@pytest.mark.parametrize("seed", range(2))
def test_watches_without_values_get_the_oracles_verdict(seed: int) -> None:
    """Where watches deliver no values, everything else is checked as before, and a reason says so."""
    rng = random.Random(seed)
    statuses = []
    for _ in range(400):
        items = untold(small(rng))
        verdict = verdict_of(items)
        statuses.append(verdict.status)
        answers = [item.answer["changes"] for item in items if item.f == "watch" and item.kind == "ok"]
        assert any(gives(reason, "compared") for reason in verdict.reasons) == any(
            len(change) == 2 for changes in answers for change in changes
        )
    assert min(statuses.count("valid"), statuses.count("invalid")) > 100


@pytest.mark.parametrize("by", [1 << 33, 1 << 58])
def test_revisions_may_be_far_apart(by: int) -> None:
    """Only the order of revisions counts. Those of ZooKeeper jump with each epoch, and may be any number of 64 bits."""
    rng = random.Random(by)
    for _ in range(500):
        items = small(rng)
        near, far = (WatchChecker().check(history(each)) for each in (items, scaled(items, by)))
        assert [(each.kind, each.witness) for each in far.anomalies] == [
            (each.kind, each.witness) for each in near.anomalies
        ]


def test_watches_without_values_contradict_deletions(wording) -> None:
    """A watch that reports only that a key was set contradicts a deletion, but no put."""
    told, gone = watch(1, [1, "a/1"]), watch(1, [1, "a/1", None])
    assert verdict_of([ONE, told]).status == verdict_of([delete(1, "a/1", 0, 1), gone]).status == "valid"
    for items, facts in (
        ([ONE, told, gone], ["a value", "a/1", "revision 1", "watch"]),
        ([ONE, TWO, gone, watch(2, [2, "a/2"])], ["a deletion", "a/1", "revision 1"]),
        ([delete(1, "a/1", 0, 1), told], ["a value", "a/1", "revision 1"]),
        ([ONE, watch(1, [1, "a/1"], [2, "a/1"])], ["a/1", "revision 2"]),
    ):
        wording([anomaly.summary for anomaly in verdict_of(items).anomalies], *facts)


def test_a_service_without_past_changes(wording) -> None:
    """A service may refuse every watch of past changes, and the verdict says what was not checked."""
    items = [ONE, watch(None, C1), refused(1, 9)._replace(answer=FROM_NOW)]
    verdict = WatchChecker().check(history(items))
    assert verdict.status == "valid"
    wording(verdict.reasons)
    assert WatchChecker().check(history([ONE, watch(None, C1)])).reasons == ()


def test_a_service_that_drops_changes_by_itself(wording) -> None:
    """A service may refuse a watch although nobody has compacted, and the verdict says that this was not judged."""
    items = [ONE, watch(None, C1)]
    assert WatchChecker().check(history([*items, refused(1, 9)])).status == "invalid"
    verdict = WatchChecker().check(history([*items, refused(1, 9)._replace(answer={"from": 9})]))
    assert verdict.status == "valid"
    wording(verdict.reasons[0])


@pytest.mark.parametrize("form", kernel_forms.FORMS)
def test_both_forms_of_the_kernel_take_deliveries_apart(form: str) -> None:
    """Changes become columns in which equal keys and values have one number. Malformed changes are reported."""
    kernel = kernel_forms.load("deliveries", form)
    whole = [[[7, "a", True], [1 << 62, "b", None]], [[-9, "a"], [8, "c", 1], [9, "b", [1]], [9, "d", [1]]]]

    def flat(watches: list[Any]) -> tuple[int, list[list[int]]]:
        columns = [np.zeros(sum(map(len, watches)), np.int64) for _ in range(3)]
        code = kernel.flatten(watches, {"c": 0}, {None: 0, "untold": 1}, freeze, *columns)
        return code, [column.tolist() for column in columns]

    assert flat(whole) == (
        kernel.FITS, [[7, 1 << 62, -9, 8, 9, 9], [1, 2, 1, 0, 2, 3], [2, 0, kernel.UNTOLD, 3, 4, 4]]
    )  # fmt: skip
    for broken in ([True, "a", 1], [1, None, 1], [1], [1, "a", 1, 1], (1, "a", 1), 5, [1 << 63, "a", 1]):
        assert flat([*whole, [broken]])[0] == kernel.MALFORMED + 2


def test_values_that_are_objects_are_shown() -> None:
    """Two watches disagree on a value that is a JSON object."""
    disagreeing = [watch(1, [1, "a/1", {"a": 1}]), watch(1, [1, "a/1", {"a": [2]}])]
    found, _ = WatchChecker().check(history(disagreeing)).anomalies
    assert found.summary.endswith('delivered {"a": [2]}')


def test_a_watch_may_end_within_a_revision() -> None:
    """A watch may end between two changes of one revision."""
    both = [put(1, "a/1", 1, 0, 5), put(1, "a/2", 2, 0, 5)]
    assert verdict_of([*both, watch(1, [1, "a/2", 2])]).status == "valid"
    assert verdict_of([*both, put(2, "a/1", 3, 6, 7), watch(1, [1, "a/2", 2], [2, "a/1", 3])]).status == "invalid"


def test_a_watch_of_unknown_outcome() -> None:
    """A watch of unknown outcome proves nothing."""
    gone = watch(1)._replace(kind="info", answer=None)
    assert WatchChecker().check(history([ONE, TWO, gone])).status == "valid"
    assert WatchChecker().check(History([])).status == "valid"


@pytest.mark.parametrize(
    "broken",
    [
        watch(1)._replace(answer={"changes": [[1]]}),
        watch(1)._replace(answer={"changes": [[1, "a/1", 1, 1]]}),
        watch(1)._replace(answer={"changes": [[1 << 64, "a/1", 1]]}),
        watch(1)._replace(answer={"changes": [[True, "a/1", 1]]}),
        watch(1)._replace(answer={"changes": [7]}),
        watch(1)._replace(answer={"changes": [], "late": [[1]]}),
        watch(1)._replace(answer={"changes": [], "late": None}),
        watch(1)._replace(answer={"changes": [], "late": 0}),
        watch(1)._replace(answer={"changes": [], "late": {}}),
        watch(1)._replace(answer={"changes": [], "late": ["ab"]}),
        watch(1)._replace(answer={"changes": [], "late": [["1", "a/1", 1]]}),
        watch(1)._replace(answer={"changes": [], "late": [[1, 2, 3]]}),
        watch(1)._replace(answer={"changes": [], "late": [[1, "a/1", 1, 1]]}),
        watch(1)._replace(answer={"changes": [["1", "a/1", 1]]}),
        watch(1)._replace(answer=[]),
        watch(1)._replace(value={"start": "now"}),
        watch(1)._replace(value=None),
        watch(1 << 64, C1),
        put(1 << 64, "a/1", 11, 0, 1),
        look(1 << 64, 0, 1),
        compact(1 << 64, 0),
        ONE._replace(answer=7),
        ONE._replace(answer={"revision": True}),
        ONE._replace(key=3),
        ONE._replace(value=None),
        look(1, 0, 1)._replace(answer="1"),
        compact(1, 0)._replace(value=None),
    ],
)
def test_a_malformed_value_is_an_error(broken: Did) -> None:
    """The error names the event."""
    with pytest.raises(HistoryError, match="drawing: event"):
        WatchChecker().check(history([broken]))


def test_the_work_grows_with_the_history() -> None:
    """The checker's work is linear for watches that each see a few changes."""

    def history_of(size: int):
        items: list[Did] = []
        for number in range(1, size + 1):
            items.append(put(number, f"a/{number % 5}", number, 4 * number, 4 * number + 1))
            seen = [[each, f"a/{each % 5}", each] for each in range(max(1, number - 10), number + 1)]
            items.append(watch(seen[0][0], *seen, begin=4 * number + 2, end=4 * number + 3))
        return history(items)

    assert_linear(WatchChecker(), history_of)


def test_revisions_may_span_all_of_their_range() -> None:
    """Two keys with revisions that are too far apart for one number are ordered, too."""
    last = [(1 << 62) + 1, "a/2", 12]
    puts = [ONE, put(last[0], "a/2", 12, 2, 3)]
    assert WatchChecker().check(history([*puts, watch(1, C1, last)])).status == "valid"
    assert "out of order" in {
        each.kind for each in WatchChecker().check(history([*puts, watch(1, last, C1)])).anomalies
    }


@pytest.mark.parametrize(
    ("told", "status"),
    [
        ({"action": "compact", "evidence": {"compacted": 6}}, "valid"),
        ({"action": "compact", "evidence": {"compacted": 5}}, "invalid"),
        ({"action": "compact"}, "valid"),
        ({"action": "defragment"}, "invalid"),
    ],
    ids=["past the start", "up to the start", "not verified", "another action"],
)
def test_a_compaction_by_a_fault_may_explain_a_refusal(told: dict[str, Any], status: str) -> None:
    """A compaction explains a refusal if it reached past the watch's start, or if nobody knows how far it reached."""
    admin = [each._replace(value=each.value | told, answer=each.value | told) for each in fault("admin", 2, 3)]
    assert WatchChecker().check(history([ONE, watch(1, C1), *admin, refused(5, 8)])).status == status


def test_a_change_is_not_delivered_before_its_put() -> None:
    """A put that failed, or that began after the delivery, has not made it."""
    for made, kinds in (
        (put(1, "a/1", 11, 19, 22), []),
        (put(1, "a/1", 11, 21, 22), ["change never made", "revision went back"]),
        (ONE._replace(kind="fail", answer=UNSET), ["change never made"]),
    ):
        assert [each.kind for each in WatchChecker().check(history([made, watch(1, C1)])).anomalies] == kinds
