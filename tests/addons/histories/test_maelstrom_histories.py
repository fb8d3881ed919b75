"""`check` judges the histories of Maelstrom by the names of its workloads."""

import pytest

from kingslayer.addons.histories.export import write_edn
from kingslayer.addons.maelstrom.workloads import WORKLOADS
from kingslayer.api.errors import HistoryError
from kingslayer.checkers import MODEL_NAMES
from tests.addons.histories.saved_records import as_lines, checked, in_turn

FINAL = ", :final? true"


def edn(*steps):
    """Return one process's operations. A step is f, what was asked, the answer, and perhaps further members."""
    return "".join(
        f"{{:process 0, :type :{kind}, :f :{f}, :value {value}{''.join(more)}}}\n"
        for f, asked, answer, *more in steps
        for kind, value in (("invoke", asked), ("ok", answer))
    )


def test_each_workload_is_a_model():
    assert {*WORKLOADS} <= {*MODEL_NAMES}


@pytest.mark.parametrize(
    ("model", "before", "last", "right", "wrong"),
    [
        ("echo", [], ("echo", '"a"'), '{:type "echo_ok", :echo "a"}', '{:type "echo_ok", :echo "b"}'),
        ("g-counter", [("add", 3, 3), ("read", "nil", 0)], ("read", "nil", FINAL), 3, 0),
        ("pn-counter", [("add", -3, -3), ("read", "nil", 0)], ("read", "nil", FINAL), -3, 0),
        ("broadcast", [("broadcast", 1, 1), ("read", "nil", [])], ("read", "nil", FINAL), [1], "nil"),
        ("g-set", [("add", 1, 1), ("read", "nil", [])], ("read", "nil"), [1], []),
        ("lin-kv", [("write", [0, 1], [0, 1]), ("write", [0, 2], [0, 2])], ("read", "[0 nil]"), [0, 2], [0, 1]),
        ("txn-list-append", [("txn", *["[[:append 1 1]]"] * 2)], ("txn", "[[:r 1]]"), "[[:r 1 [1]]]", "[[:r 1 nil]]"),
        ("txn-rw-register", [("txn", *["[[:w 1 1]]"] * 2)], ("txn", "[[:r 1]]"), "[[:r 1 1]]", "[[:r 1 nil]]"),
    ],
)
def test_the_last_answer_decides(tmp_path, model, before, last, right, wrong):
    """Where the system only converges, an old read before it is allowed."""
    for answer, verdict in ((right, "valid"), (wrong, "invalid")):
        assert checked(tmp_path, edn(*before, (*last[:2], answer, *last[2:])), model)[0].verdict == verdict


@pytest.mark.parametrize("steps", [[("read", "nil", 0)], [("read", "nil", 3, FINAL), ("add", 1, 1)]])
def test_a_counter_needs_a_final_read_after_its_additions(tmp_path, steps):
    """An earlier read proves nothing."""
    assert checked(tmp_path, edn(("add", 3, 3), *steps), "g-counter")[0].verdict == "unknown"


@pytest.mark.parametrize(("offset", "verdict"), [(0, "valid"), (1, "invalid")])
def test_the_export_of_a_run_of_kafka_keeps_its_verdict(tmp_path, offset, verdict):
    """Its sends have keys, and its polls have none."""
    polled = {"from": {"k": 0}, "msgs": {"k": [[offset, 7]]}}
    records = in_turn(("send", 7, {"key": "k", "output": {"offset": 0}}), ("poll", None, {"output": polled}))
    summary, history = checked(tmp_path, as_lines(records), "kafka")
    write_edn(history, tmp_path / "export")
    assert summary.verdict == checked(tmp_path, (tmp_path / "export").read_text(), "kafka")[0].verdict == verdict


def test_a_set_is_no_counter(tmp_path):
    """The error names the value."""
    with pytest.raises(HistoryError, match=r"\[3\]"):
        checked(tmp_path, edn(("add", 3, 3), ("read", "nil", [3], FINAL)), "g-counter")


@pytest.mark.parametrize(("mark", "verdict"), [("", "invalid"), (", :seek-to-beginning? true", "valid")])
def test_a_consumer_goes_back_only_if_it_seeks(tmp_path, mark, verdict):
    """Jepsen and Maelstrom do so for their final polls."""
    poll = ("poll", "[[:poll]]", "[[:poll {4 [[0 60]]}]]")
    text = edn(("send", "[[:send 4 60]]", "[[:send 4 [0 60]]]"), poll, ("assign", [4], [4], mark), poll)
    assert checked(tmp_path, text, "kafka")[0].verdict == verdict
