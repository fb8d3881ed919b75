"""Histories as people have them get the verdict of the clean file, or a refusal that says how to get it."""

import gzip
import io
import json
import re
import shlex
from pathlib import Path

import pytest

from kingslayer.addons.histories import text
from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.detect import FormatChoices
from kingslayer.addons.histories.names import Renames
from kingslayer.api.errors import HistoryError, UsageError

FOLDER = Path(__file__).with_name("imports") / "files"
CASES = json.loads((FOLDER / "expected.json").read_text())
"""The right answers are model-labelled."""


def checked(path, model="register", rename="", consistency=""):
    choices = FormatChoices(renames=Renames.parse([rename] if rename else []))
    return check(path, model, 10.0, pytest.fail, choices=choices, consistency=consistency)[0]


def written(folder, content):
    path = folder / "history"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return path


def operations(read):
    """Two writes of the key a, one of b, and a read of a: 2 is right, and 1 is stale."""
    done = [(0, "write", "a", 1), (1, "write", "a", 2), (0, "write", "b", 3), (2, "read", "a", read)]
    return [
        {
            "process": process,
            "type": "ok",
            "f": f,
            "key": key,
            "value": value,
            "start": 20 * at + 10,
            "end": 20 * at + 20,
        }
        for at, (process, f, key, value) in enumerate(done)
    ]


def events(read):
    """The same as events, in the order of their processes, as if the logs of the clients were joined."""
    found = []
    for each in sorted(operations(read), key=lambda each: -each["process"]):
        start, end = each.pop("start"), each.pop("end")
        asked = None if each["f"] == "read" else each["value"]
        found += [each | {"type": "invoke", "value": asked, "time": start}, each | {"time": end}]
    return found


def lines(maps):
    return "".join(f"{json.dumps(each)}\n" for each in maps)


def edn(maps):
    def word(name, value):
        return f":{value}" if name in ("type", "f") else json.dumps(value).replace("null", "nil")

    return "".join(
        f"{{{', '.join(f':{name} {word(name, value)}' for name, value in each.items())}}}\n" for each in maps
    )


def table(maps, delimiter=",", null=""):
    rows = [maps[0], *([null if value is None else value for value in each.values()] for each in maps)]
    return "".join(delimiter.join(map(str, row)) + "\r\n" for row in rows)


def changed(maps, member, change):
    return [each | {member: change(each[member])} for each in maps]


def renamed(maps, **names):
    return [{names.get(name, name): value for name, value in each.items()} for each in maps]


def iso(time):
    """A date in one of two time zones, which differs from the others only beyond the microseconds."""
    return f"2025-03-01T12:00:00.{time:09}Z" if time % 40 else f"2025-03-01 13:00:00.{time:09}+01"


SAVED = {
    "gzip of UTF-16": lambda read: gzip.compress(edn(events(read)).encode("utf-16")),
    "quoted process": lambda read: edn(changed(events(read), "process", str)),
    "whole numbers with a point": lambda read: lines(changed(events(read), "process", float)),
    "capitals": lambda read: lines(renamed(changed(events(read), "f", str.upper), type="Type", value="Value")),
    "capitals in EDN": lambda read: edn(renamed(events(read), value="Value")),
    "ISO times": lambda read: lines(changed(events(read), "time", iso)),
    "#inst": lambda read: edn(changed(events(read), "time", iso)).replace(":time", ":time #inst"),
    "harmless members": lambda read: edn(each | {"host": each["process"] % 2, "ms": 3} for each in events(read)),
    "table": lambda read: table(events(read), null="NULL"),
    "table of tabs": lambda read: table(events(read), "\t", null="\\N") + "(8 rows)\n",
    "spreadsheet": lambda read: (
        "Pr\u00fcfung;;\n;;\n"
        + table(renamed(changed(events(read), "time", lambda time: f"0,{time:03}"), f="F", time=" Time"), ";")
        + ";;;;;\n"
    ).encode("cp1252"),
    "joined tables": lambda read: table(events(read)[:2]) + "\n" + table(events(read)[2:]),
    "operations": lambda read: lines(reversed(operations(read))),
    "operations in EDN": lambda read: edn(operations(read)),
    "operations in a table": lambda read: table(changed(changed(operations(read), "start", iso), "end", iso)),
    "Porcupine's operations": lambda read: json.dumps(
        [
            {
                "Process": each["process"],
                "F": each["f"],
                "Key": each["key"],
                "Call": each["start"],
                "Return": each["end"],
            }
            | {"Output" if each["f"] == "read" else "Input": each["value"]}
            for each in operations(read)
        ]
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_a_file_gets_its_right_answer(name):
    """Each file gets its verdict; one with other names is refused first, with the option that reads it."""
    case = CASES[name]
    if "rename" in case:
        with pytest.raises(HistoryError, match=rf"--rename {case['rename']}(?![\w=]| --rename)"):
            checked(FOLDER / name)
    summary = checked(FOLDER / name, case["model"], case.get("rename", ""), case.get("consistency", ""))
    assert summary.verdict == case["expected"]
    assert case.get("anomaly") in (None, *(anomaly.kind for anomaly in summary.anomalies))


@pytest.mark.parametrize("form", SAVED)
def test_each_form_keeps_both_verdicts(tmp_path, form):
    """However a history is saved, the correct one passes and its stale twin does not."""
    assert checked(written(tmp_path, SAVED[form](2))).verdict == "valid"
    assert [each.kind for each in checked(written(tmp_path, SAVED[form](1))).anomalies] == ["stale read"]


@pytest.mark.parametrize("write", [lines, edn, table])
@pytest.mark.parametrize("member", ["process", "type", "f", "key", "value", "time"])
def test_a_member_under_any_other_name_is_refused_until_it_is_renamed(tmp_path, write, member):
    """No name is known in advance, and the hint, as it is printed, leads to the right verdicts."""
    for read, verdict in ((2, "valid"), (1, "invalid")):
        path = written(tmp_path, write(renamed(events(read), **{member: "zork"})))
        with pytest.raises(HistoryError, match='"zork"') as refusal:
            checked(path)
        _, rename = shlex.split(re.search("add (--rename .*?);", refusal.value.hint)[1])
        assert checked(path, rename=rename).verdict == verdict


@pytest.mark.parametrize("write", [lines, edn])
def test_an_answer_beside_a_null_value_is_refused(tmp_path, write, wording):
    """A client that adds its answer to the invocation's map does not seem to have read null."""
    maps = events(2)
    maps[1] |= {"value": None, "got": 2}
    with wording.raises(HistoryError, "read", "got"):
        checked(written(tmp_path, write(maps)))
    assert checked(tmp_path / "history", rename="got=value").verdict == "valid"
    assert checked(tmp_path / "history", rename="got=").ops.invoke == 4


def test_a_true_null_is_not_refused(tmp_path, wording):
    """A read of null beside unknown members is a verdict, and the result names what it ignored."""
    maps = [each | {"latency_ms": 3} if each["type"] == "ok" else each for each in events(None)]
    summary = checked(written(tmp_path, lines(maps)))
    assert summary.verdict == "invalid"
    wording(summary.reasons, "latency_ms")


def test_types_operations_and_nested_members_are_renamed(tmp_path, wording):
    """One option maps another tool's whole vocabulary."""
    maps = [
        {"client": each["process"], "good": True, "t0": each["start"], "t1": each["end"]}
        | {"request": {"op": {"write": "set", "read": "fetch"}[each["f"]], "key": each["key"]}}
        | ({"reply": each["value"]} if each["f"] == "read" else {"reply": "OK", "value": each["value"]})
        for each in operations(1)
    ]
    rename = "client=process,good=type,true=ok,t0=start,t1=end,request.op=f,request.key=key,reply=value"
    summary = checked(written(tmp_path, lines(maps)), rename=f"{rename},set=write,fetch=read")
    assert [each.kind for each in summary.anomalies] == ["stale read"]
    with wording.raises(UsageError, "data", "OLD=NEW"):
        Renames.parse(["data"])


def test_an_operation_without_an_end_may_take_effect_later(tmp_path):
    """A record without an end has an unknown outcome, and equal times overlap."""
    write, *_, read = ({name: each[name] for name in each if name != "type"} for each in operations(None))
    later = read | {"value": 1, "start": 90, "end": 95}
    assert checked(written(tmp_path, lines([write | {"end": None}, read, later]))).verdict == "valid"
    assert checked(written(tmp_path, lines([write, read, later]))).verdict == "invalid"
    at_once = [each | {"start": 5, "end": 5} for each in (write, read)]
    assert checked(written(tmp_path, lines(at_once))).verdict == "valid"


@pytest.mark.parametrize(
    ("content", "facts"),
    [
        (table(events(2))[:-8], [":9:", 4]),
        (table(changed(events(2), "value", lambda value: [1, 2])), [":2:", 7]),
        (table(events("#REF!")), [":3:", "#REF!"]),
        (lines(each | {"output": False} for each in operations(2)), []),
        (table(changed(events(1), "time", lambda time: "1.7E+18")), ["time"]),
        (table(changed(events(2), "key", lambda key: "1,23457E+11"), ";"), ["key"]),
        (lines(each | {"end": 0} for each in operations(2)), []),
        (table(events(2)) + '3,"ok', [":10:", "CSV"]),
        (table(renamed(events(2), key="Value")), ["value"]),
        (table(changed(events(2), "time", lambda time: f"{time * 20:,}"), ";"), []),
        (table(changed(events(2), "time", lambda time: "01/02/2025 10:00")), ["--time-format"]),
        (lines(changed(events(2), "time", lambda time: iso(time).removesuffix("Z"))), ["time"]),
        (lines(changed(events(2), "time", lambda time: None if time == 30 else time)), ["time"]),
        (lines(renamed(operations(2), type="status")), ["--rename", "status=type"]),
        ("client,op,key,value,start,end\n0,write,x,1,1,2\n", ["--rename", "client=process,op=f"]),
        (lines(renamed(operations(2), end="duration")), ["end", "duration"]),
        (lines(renamed(operations(2), start="t0", end="t1")), ["t0", "t1"]),
    ],
    ids=lambda value: "" if "\n" in value else value,
)
def test_a_doubtful_file_is_refused(tmp_path, content, facts, wording):
    """Where a file can be read in two ways, it gets no verdict."""
    with wording.raises(HistoryError, *facts):
        checked(written(tmp_path, content))


@pytest.mark.parametrize(
    ("write", "fine"), [(lines, None), (edn, None), (table, ""), (table, "FALSE"), (table, "None")]
)
@pytest.mark.parametrize("member", ["error", "exception"])
def test_an_operation_that_raised_may_not_have_happened(tmp_path, write, fine, member):
    """Without types, a write with an error has an unknown outcome, and the same write without one is ok."""
    done = [{name: value for name, value in each.items() if name != "type"} | {member: fine} for each in operations(1)]
    assert checked(written(tmp_path, write(done))).verdict == "invalid"
    done[1][member] = "Timeout"
    assert checked(written(tmp_path, write(done))).verdict == "valid"


def test_initial_values_by_key_accuse_nobody(tmp_path, wording):
    """An object that names the keys of transactions is refused, unless it is the value that was read."""
    text = "{:process 0 :type :ok :value [[:r :x %s] [:w :x 1]]}\n{:process 0 :type :ok :value [[:r :x 1]]}\n"
    given = {"choices": FormatChoices(initial={"x": 5}), "consistency": "serializable"}
    with wording.raises(UsageError, "--initial"):
        check(written(tmp_path, text % 5), "rw-register", 10.0, pytest.fail, **given)
    assert check(written(tmp_path, text % '{"x" 5}'), "rw-register", 10.0, pytest.fail, **given)[0].verdict == "valid"


def test_one_read_of_a_bank_proves_no_total(tmp_path, wording):
    """Without a given total, it shows only that no balance is negative, and the result says so."""
    read = "{:process 0 :type :ok :f :read :value {0 4, 1 6}}\n"
    alone = checked(written(tmp_path, read), "bank")
    assert alone.verdict == "valid"
    wording(alone.proved)
    wording(alone.reasons, "total")
    assert checked(written(tmp_path, 2 * read), "bank").verdict == "valid"


def test_completions_alone_say_nothing_of_real_time(tmp_path, wording):
    """Without invocations, a level with real time is refused, and each process still keeps its order."""
    stale = "{:process 0 :type :ok :value [[:append 1 7]]}\n{:process %d :type :ok :value [[:r 1 nil]]}\n"
    stale += "{:process 2 :type :ok :value [[:r 1 [7]]]}"
    with wording.raises(HistoryError):
        checked(written(tmp_path, stale % 1), "list-append")
    for process, verdict in ((1, "valid"), (0, "invalid")):
        path = written(tmp_path, stale % process)
        assert checked(path, "list-append", consistency="strong-session-serializable").verdict == verdict


@pytest.mark.parametrize("write", [lines, edn, table])
@pytest.mark.parametrize("parts", [("1", "2"), (":a", "b")])
def test_the_values_of_kv_stay_text(tmp_path, write, parts):
    """Texts that look like numbers or keywords are joined as they are."""
    done = [("put", parts[0]), ("append", parts[1]), ("get", "".join(parts))]
    maps = [
        {"process": 0, "type": kind, "f": f, "key": "k", "value": value}
        for f, value in done
        for kind in ("invoke", "ok")
    ]
    assert checked(written(tmp_path, write(maps)), "kv").verdict == "valid"


def test_standard_input_is_a_history(monkeypatch):
    """The path - reads a pipe, compressed or not."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(gzip.compress(lines(events(1)).encode()))))
    assert checked(Path("-")).verdict == "invalid"


def test_a_folder_of_jepsens_store_is_its_history(tmp_path, wording):
    """The folder of a test is read, and so is the store above it, by its link to the latest test."""
    folder = tmp_path / "etcd" / "20250301T120000.000Z"
    folder.mkdir(parents=True)
    (tmp_path / "latest").symlink_to(folder)
    (folder / "test.jepsen").write_bytes(b"JEPSEN")
    with wording.raises(HistoryError):
        checked(folder)
    (folder / "jepsen.log").write_text("INFO jepsen.core - Running test\n")
    (folder / "history.edn").write_text(edn(events(1)))
    assert checked(folder).verdict == checked(tmp_path).verdict == "invalid"


@pytest.mark.parametrize("write", [lines, edn, table, json.dumps])
def test_an_event_past_the_limit_is_refused(tmp_path, monkeypatch, write, wording):
    """The limit is on one event, also where the whole file is one line."""
    monkeypatch.setattr(text, "EVENT_BYTES_MAX", 128)
    assert checked(written(tmp_path, write(events(2)))).verdict == "valid"
    with wording.raises(HistoryError, 128):
        checked(written(tmp_path, write(events("x" * 200))))


def test_the_hint_to_initial_can_be_pasted(tmp_path):
    """A shell reads the value in the hint as one word, whatever the history says."""
    value = "a'$(touch ran)'"
    summary = checked(written(tmp_path, lines(events(value)[:2])))
    assert shlex.split(summary.reasons[0].partition(" add ")[2]) == ["--initial", json.dumps(value)]
