"""How the records of a file are ordered, paired and keyed, and what is refused."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kingslayer.addons.histories import edn_events, jepsen_maps
from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.detect import NO_CHOICES, FormatChoices
from kingslayer.addons.histories.text import Text
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.formats.edn_writer import write
from kingslayer.history.verdict import Summary
from tests import kernel_forms


def checked(folder: Path, text: str, model: str = "cas-register", choices: FormatChoices = NO_CHOICES) -> Summary:
    """Check a text as a file."""
    path = folder / "history"
    path.write_text(text)
    return check(path, model, 10.0, lambda warning: None, choices=choices)[0]


def event(process: int, kind: str, f: str, value: Any = "nil", **more: int) -> str:
    """Write one event in EDN."""
    others = "".join(f" :{name} {number}" for name, number in more.items())
    return f"{{:process {process} :type :{kind} :f :{f} :value {value}{others}}}\n"


WRITE = event(0, "invoke", "write", 5, time=1) + event(0, "ok", "write", 5, time=4)
READ = event(1, "invoke", "read", time=2) + event(1, "ok", "read", 5, time=3)


def test_lines_written_at_the_end_of_operations_are_sorted_by_time(tmp_path: Path, wording) -> None:
    """A tool that writes both events of an operation when it ends accuses nobody, and hides nothing."""
    summary = checked(tmp_path, READ + WRITE)
    assert summary.verdict == "valid"
    wording(summary.reasons[0], "time")
    late = (
        READ.replace(":time 2", ":time 5")
        .replace(":time 3", ":time 6")
        .replace(":ok :f :read :value 5", ":ok :f :read :value 4")
    )
    assert checked(tmp_path, late + WRITE).verdict == "invalid"


def test_events_of_one_time_are_in_no_order(tmp_path: Path) -> None:
    """With a clock of milliseconds, an operation that begins when another one ends overlaps it."""
    write = event(0, "invoke", "write", 5, time=1) + event(0, "ok", "write", 5, time=2)
    stale = event(1, "invoke", "read", time=2) + event(1, "ok", "read", 7, time=3)
    before = event(2, "invoke", "write", 7, time=0) + event(2, "ok", "write", 7, time=0)
    assert checked(tmp_path, before + write + stale).verdict == "valid"
    assert checked(tmp_path, before + write + stale.replace(":time 2", ":time 3")).verdict == "invalid"


def test_index_and_time_that_contradict_each_other_are_refused(tmp_path: Path, wording) -> None:
    """Two operations cannot be in one order by index and in the other by time."""
    first = event(0, "invoke", "write", 5, index=0, time=50) + event(0, "ok", "write", 5, index=1, time=60)
    second = event(1, "invoke", "read", index=2, time=10) + event(1, "ok", "read", 5, index=3, time=20)
    with wording.raises(HistoryError, ":3:", "line 1"):
        checked(tmp_path, first + second)


def test_several_logs_joined_without_times_are_refused(tmp_path: Path, wording) -> None:
    """An index that comes twice orders nothing."""
    log = event(0, "invoke", "write", 5, index=0) + event(0, "ok", "write", 5, index=1)
    with wording.raises(HistoryError, ":3:", "line 1", 0):
        checked(tmp_path, log + log.replace(":process 0", ":process 1"))


KEYED = event(0, "invoke", "write", "[1 5]") + event(0, "ok", "write", "[1 5]")
ASKED = event(0, "invoke", "read", "[1 nil]") + event(0, "ok", "read", "[1 5]")


def test_keys_are_said_or_seen(tmp_path: Path, wording) -> None:
    """[key value] is recognised by a read of [key nil]; what the file leaves open can be said."""
    assert "[key value]" in " ".join(checked(tmp_path, KEYED + ASKED).reasons)
    assert "[key value]" not in " ".join(checked(tmp_path, KEYED).reasons)
    whole = event(1, "invoke", "read") + event(1, "ok", "read", "[1 5]")
    assert checked(tmp_path, KEYED + whole).verdict == "valid"
    with wording.raises(HistoryError, ":5:", "[key value]", "line 3"):
        checked(tmp_path, KEYED + ASKED + whole)
    assert checked(tmp_path, KEYED + ASKED + whole, choices=FormatChoices(keyed=False)).verdict == "valid"


def test_a_cas_of_three_is_a_key_with_a_pair(tmp_path: Path) -> None:
    """[key old new] is read as [key [old new]]."""
    cas = event(0, "invoke", "cas", "[1 5 6]") + event(0, "ok", "cas", "[1 5 6]")
    read = event(0, "invoke", "read", "[1 nil]") + event(0, "ok", "read", "[1 %d]")
    assert [checked(tmp_path, KEYED + cas + read % seen).verdict for seen in (6, 5)] == ["valid", "invalid"]


@pytest.mark.parametrize(
    ("model", "initial", "good", "bad"),
    [
        ("cas-register", 0, event(0, "invoke", "cas", "[0 1]") + event(0, "ok", "cas", "[0 1]"), None),
        ("set", [1], event(0, "invoke", "add", 2) + event(0, "ok", "add", 2), ("read", "[1 2]", "[2]")),
        ("counter", 3, event(0, "invoke", "add", 2) + event(0, "ok", "add", 2), ("read", "5", "2")),
        ("kv", "a", event(0, "invoke", "append", '"b"') + event(0, "ok", "append", '"b"'), ("get", '"ab"', '"b"')),
        ("fifo-queue", [7], event(0, "invoke", "enqueue", 8) + event(0, "ok", "enqueue", 8), ("dequeue", "7", "8")),
    ],
)
def test_objects_may_begin_with_something(
    tmp_path: Path, model: str, initial: Any, good: str, bad: tuple[str, str, str] | None
) -> None:
    """`initial` is what every key held before the first operation, of each kind of object."""
    f, right, wrong = bad or ("read", "1", "0")
    text = good + event(1, "invoke", f) + event(1, "ok", f, "%s")
    choices = FormatChoices(initial=initial)
    assert [checked(tmp_path, text % seen, model, choices).verdict for seen in (right, wrong)] == ["valid", "invalid"]


def test_an_initial_value_that_does_not_fit_is_refused(tmp_path: Path, wording) -> None:
    """A set cannot begin with a number, and a run's folder says by itself how it began."""
    text = event(0, "invoke", "add", 2) + event(0, "ok", "add", 2) + event(0, "invoke", "read")
    with wording.raises(UsageError, "--initial", "x", "set"):
        checked(tmp_path, text, "set", FormatChoices(initial="x"))


def test_the_option_is_named_where_it_is_missing(tmp_path: Path) -> None:
    """Where every value that nobody wrote is one, the result says how to say that it was there at first."""
    text = event(0, "invoke", "read") + event(0, "ok", "read", 0)
    assert "--initial 0" in checked(tmp_path, text).reasons[0]
    assert checked(tmp_path, text, choices=FormatChoices(initial=0)).verdict == "valid"


@pytest.mark.parametrize("whole", [True, False])
def test_a_client_called_nemesis_is_not_skipped(tmp_path: Path, whole: bool) -> None:
    """A nemesis neither reads nor writes. In kingslayer's own format and in others, such a process is a client."""
    text = '{"index": 0, "time": 1, "process": "nemesis", "type": "invoke", "f": "read"}'
    assert checked(tmp_path, text if whole else text.replace('"index": 0, ', "")).ops.invoke == 1


@pytest.mark.parametrize("f", ["read", "READ", ":read"])
@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), (2, "invalid")])
def test_a_client_called_nemesis_counts_in_any_spelling(tmp_path: Path, f, seen, verdict) -> None:
    """Its read decides the verdict, although the other events are just as kingslayer records them."""
    done = [(0, "write", 1, 1), (0, "read", None, 1), ("nemesis", f, None, seen)]
    events = [
        {"process": process, "type": kind, "f": name, "value": value}
        for process, name, given, answer in done
        for kind, value in (("invoke", given), ("ok", answer))
    ]
    text = "".join(f"{json.dumps({'index': at, 'time': at} | each)}\n" for at, each in enumerate(events))
    assert checked(tmp_path, text).verdict == verdict


def test_numbers_of_two_kinds_in_a_set(tmp_path: Path, wording) -> None:
    """In EDN 1, 1.0 and true are different, so a set may have them all, but none twice."""
    text = event(0, "invoke", "write", "#{1 1.0 true}") + event(0, "ok", "write", "#{true 1.0 1}")
    text += event(0, "invoke", "read") + event(0, "ok", "read", "#{1.0 1 true}")
    assert checked(tmp_path, text).verdict == "valid"
    with wording.raises(HistoryError):
        checked(tmp_path, text.replace("#{1 1.0 true}", "#{1 1.0 1}"))


def test_nothing_succeeded_is_no_pass(tmp_path: Path, wording) -> None:
    """Without one success nothing can be said; without one client there is no history."""
    failed = event(0, "invoke", "write", 1) + event(0, "fail", "write", 1)
    assert checked(tmp_path, failed).verdict == "unknown"
    with wording.raises(HistoryError):
        checked(tmp_path, "{:process :nemesis :type :info :f :kill}")


def test_a_token_in_a_map_is_the_token(tmp_path: Path) -> None:
    """A fenced lock may answer with a map that holds the fencing token."""
    text = event(0, "invoke", "acquire") + event(0, "ok", "acquire", "{:fence 2 :client 7}")
    text += event(0, "invoke", "release") + event(0, "ok", "release")
    again = event(1, "invoke", "acquire") + event(1, "ok", "acquire", "{:fence %d}")
    assert [checked(tmp_path, text + again % fence, "fenced-mutex").verdict for fence in (3, 1)] == ["valid", "invalid"]


_VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**70), 2**70)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(exclude_categories=["Cc", "Cs"], include_characters="\n\t"), max_size=4),
    lambda inner: st.lists(inner, max_size=3),
    max_leaves=6,
)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@pytest.mark.parametrize("form", kernel_forms.FORMS)
@given(st.lists(st.tuples(st.sampled_from(["read", "write"]), _VALUES, st.booleans()), min_size=1, max_size=8))
def test_the_scan_reads_what_the_general_way_reads(form: str, calls: list[tuple[str, Any, bool]]) -> None:
    """The scan reads such files, and the general reader reads the same."""
    lines = [
        f"{{:type {kind}, :f :{f}, :value {write(value)}, :process 3{', :time 5, :more {:a [1 #{2}]}' * more}}}"
        for f, value, more in calls
        for kind in (":invoke", ":ok")
    ]
    file = Text("drawn", "\n".join(lines).encode())
    found = edn_events.scanned(
        file.data, file.path, kernel_forms.load("edn_scan", form, "kingslayer.addons.histories._kernels")
    )
    general = jepsen_maps._collected(file)
    assert found is not None
    for name in ("process", "type", "number", "time"):
        assert getattr(found, name).tolist() == getattr(general, name).tolist()
    told = [[[records.values.items[at] for at in records.value] for records in (found, general)]]
    assert told[0][0] == told[0][1]
    assert [found.fs[at] for at in found.f] == [general.fs[at] for at in general.f]
    assert [found.line(row) for row in range(len(found))] == [general.line(row) for row in range(len(general))]
