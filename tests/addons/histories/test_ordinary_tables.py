"""Tables as test scripts write them: further columns, results that are false, and words for a missing key."""

import pytest

from kingslayer.api.errors import HistoryError, UsageError
from tests.addons.histories.saved_records import FORMS, as_events, as_lines, as_table, checked, in_turn


def twins(**more):
    """Return a valid history and one with a stale read."""
    return [in_turn(("write", 1), ("write", 2), ("read", read), **more) for read in (2, 1)]


def verdicts(folder, form, histories, model="register", rename=""):
    return [checked(folder, form(each), model, rename)[0].verdict for each in histories]


COLUMNS = {
    "latency_ms": [11, 11, 17], "rtt": [1, 1, 2], "comment": ["first", None, "ok"], "host": ["a", "a", "b"],
    "id": [7, 8, 9], "": [0, 1, 2], "Unnamed: 0": [0, 1, 2], "row": [1, 2, 3], "cached": [True, False, False],
}  # fmt: skip


@pytest.mark.parametrize("name", COLUMNS)
def test_a_further_column_changes_nothing(tmp_path, name):
    for more in ({}, {"key": "k"}):
        tables = [[{name: cell} | row for row, cell in zip(each, COLUMNS[name], strict=True)] for each in twins(**more)]
        assert verdicts(tmp_path, as_table, tables) == ["valid", "invalid"]


@pytest.mark.parametrize("cell", [{"status": 500}, {"timed_out": True}, {"state": "TIMEOUT"}, {"err_msg": "boom"}])
def test_a_column_that_may_hold_outcomes_is_refused(tmp_path, cell):
    """Without it, the second write would count as done, and a correct system would be accused."""
    with pytest.raises(HistoryError, match=f"--rename {next(iter(cell))}=type"):
        checked(tmp_path, as_table(in_turn(("write", 1), ("write", 2, cell), ("read", 1))))


@pytest.mark.parametrize(("old", "new"), [("end", "finish"), ("output", "answer")])
def test_a_missing_column_of_ends_or_outputs_is_refused(tmp_path, old, new):
    """The hint names the column that may be it."""
    text = "process,f,input,output,start,end\n0,write,1,,1,2\n0,read,,1,3,4\n".replace(old, new)
    with pytest.raises(HistoryError, match=f"--rename {new}={old}"):
        checked(tmp_path, text)


def test_an_error_that_go_prints_as_nil_is_none(tmp_path):
    """The operations succeeded."""
    assert verdicts(tmp_path, as_table, twins(error="<nil>")) == ["valid", "invalid"]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(("model", "f", "g"), [("register", "write", "read"), ("set", "add", "read"), ("echo",) * 3])
def test_a_history_without_values_neither_passes_nor_accuses(tmp_path, form, model, f, g):
    """It does not matter whether the field is empty or missing."""
    empty = in_turn((f, None), (g, None))
    missing = [{name: value for name, value in each.items() if name != "value"} for each in empty]
    assert verdicts(tmp_path, form, [empty, missing, as_events(missing)], model) == ["unknown"] * 3


@pytest.mark.parametrize("values", [("2.1", "2.10"), ("1000", "1e3"), ("0.123456789012345678", "0.123456789012345679")])
def test_two_spellings_of_one_number_are_refused(tmp_path, values, wording):
    """As strings they differ, so nobody knows whether the read is stale."""
    with wording.raises(HistoryError, *values):
        checked(tmp_path, as_table(in_turn(*(("write", each) for each in values), ("read", values[0]))))


def test_pandas_may_write_an_integer_as_a_float(tmp_path):
    """pandas writes integers as floats in a column with a missing value."""
    assert checked(tmp_path, as_table(in_turn(("write", 3), ("read", 3.0))))[0].verdict == "valid"


def calls(*steps):
    records = in_turn(*((f, None, {"input": given, "output": told}) for f, given, told in steps))
    return [{name: value for name, value in each.items() if name != "value"} for each in records]


def numbered(records):
    return [each | {"index": at} for at, each in enumerate(as_events(records))]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("shape", [list, as_events, numbered])
def test_an_attempt_that_returned_false_had_no_effect(tmp_path, form, shape):
    """A cas that expected false may have returned its old value, so both outcomes are allowed."""
    cas = [shape(calls(("write", 3, None), ("cas", [8, 9], False), ("read", None, read))) for read in (3, 9)]
    assert verdicts(tmp_path, form, cas, "cas-register") == ["valid", "invalid"]
    locks = [shape(calls(("acquire", None, True), ("acquire", None, got))) for got in (False, True)]
    assert verdicts(tmp_path, form, locks, "mutex") == ["valid", "invalid"]
    flag = calls(("write", False, None), ("cas", [False, True], False), ("read", None, True))
    flag[0]["output"] = "OK"
    assert verdicts(tmp_path, form, [shape(flag)], "cas-register") == ["valid"]


def test_any_other_result_of_false_needs_a_rename(tmp_path):
    """A write may return whether the key existed."""
    text = as_lines(calls(("write", 1, True), ("write", 2, False), ("read", None, 1)))
    with pytest.raises(HistoryError, match="--rename false=fail"):
        checked(tmp_path, text)
    assert [checked(tmp_path, text, rename=f"false={to}")[0].verdict for to in ("fail", "ok")] == ["valid", "invalid"]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("word", ["ABSENT", "<nil>", -1])
def test_a_word_can_stand_for_a_missing_key(tmp_path, form, word):
    """This holds in a read, a cas and a transaction. A key of that name stays a key."""
    rename = f"{word}=null"
    registers = [in_turn(("read", word), ("cas", [word, 1]), ("read", read), key=word) for read in (1, word)]
    assert verdicts(tmp_path, form, registers, "cas-register", rename) == ["valid", "invalid"]
    reads = (("txn", [["r", word, read]]) for read in (1, word))
    transactions = [in_turn(("txn", [["r", word, word], ["w", word, 1]]), read) for read in reads]
    assert verdicts(tmp_path, form, transactions, "rw-register", rename) == ["valid", "invalid"]


@pytest.mark.parametrize("word", ["(nil)", "None", "[]"])
def test_a_cell_is_renamed_as_it_is_written(tmp_path, word):
    """redis-cli prints (nil), which is also a list in EDN."""
    table = f"process,f,value,start,end\n0,read,{word},1,2\n0,write,1,3,4\n0,read,%s,5,6\n"
    assert verdicts(tmp_path, str, [table % 1, table % word], rename=f"{word}=null") == ["valid", "invalid"]


@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("tie", ["0,read,2,5,5\n0,write,2,5,5\n", "0,write,2,5,5\n0,read,2,5,5\n"])
def test_lines_that_are_newest_first_do_not_order_equal_times(tmp_path, tie, first):
    """Some tools keep the order of equal times when they sort, and some reverse it. A later stale read is found."""
    tables = [f"process,f,value,start,end\n2,read,{read},7,8\n{tie}{first},write,1,1,2\n" for read in (2, 1)]
    assert verdicts(tmp_path, str, tables) == ["valid", "invalid"]


def test_lines_that_are_oldest_first_order_equal_times(tmp_path):
    """One process did one thing after the other."""
    table = "process,f,value,start,end\n0,write,1,1,2\n0,write,2,5,5\n0,read,%s,5,5\n"
    assert verdicts(tmp_path, str, [table % 2, table % 1]) == ["valid", "invalid"]


@pytest.mark.parametrize("form", FORMS)
def test_a_missing_key_of_kv_is_the_empty_string(tmp_path, form):
    """A table cannot tell the two apart, so no format does."""
    histories = [in_turn(("get", None), ("put", "a"), ("get", read)) for read in ("a", None)]
    assert verdicts(tmp_path, form, histories, "kv") == ["valid", "invalid"]


@pytest.mark.parametrize("pair", ["data=value", "a.b=key", "trace=", "success=ok", "get=read", "absent=null", "1=2"])
def test_a_rename_that_matches_nothing_is_an_error(tmp_path, pair, wording):
    with wording.raises(UsageError, pair):
        checked(tmp_path, as_lines(twins()[0]), rename=pair)


@pytest.mark.parametrize(
    ("model", "steps", "facts"),
    [
        ("register", [("write", 58), ("read", "58")], ["number 58", 'string "58"']),
        ("register", [("write", "true"), ("read", True)], ['string "true"', "boolean true"]),
        ("set", [("add", 58), ("read", ["58"])], ["number 58", 'string "58"']),
        ("fifo-queue", [("enqueue", "2.5"), ("dequeue", 2.5)], ['string "2.5"', "number 2.5"]),
        ("list-append", [("txn", [["append", 1, 1]]), ("txn", [["r", 1, ["1"]]])], ["number 1", 'string "1"']),
        ("register", [("write", 1, {"key": 5}), ("read", 1, {"key": "5"})], ["number 5", 'string "5"']),
    ],
)
def test_a_value_that_differs_only_in_its_type_gets_a_hint(tmp_path, model, steps, facts, wording):
    """The verdict stays invalid."""
    summary, _ = checked(tmp_path, as_lines(in_turn(*steps)), model)
    assert summary.verdict == "invalid"
    wording(summary.reasons[0], *facts)


@pytest.mark.parametrize("answers", [(0, 0), (1, 0), (0, -1)])
def test_return_codes_of_a_cas_are_successes_only_if_that_accuses_nobody(tmp_path, answers):
    """Release 0.3.0 read them as successes. A note says so, and an anomaly makes it a question for the user."""

    def events(old):
        calls = (("write", 3, 3), ("cas", [3, 4], answers[0]), ("cas", [old, 9], answers[1]), ("read", None, 9))
        ends = ((f, end) for f, asked, told in calls for end in (("invoke", asked), ("ok", told)))
        return as_lines([{"process": 0, "type": kind, "f": f, "value": value} for f, (kind, value) in ends])

    summary = checked(tmp_path, events(4), "cas-register")[0]
    assert summary.verdict == "valid"
    assert any("--rename 0=fail" in reason for reason in summary.reasons)
    with pytest.raises(HistoryError, match="--rename 0=fail"):
        checked(tmp_path, events(8), "cas-register")
