"""Any file gets a verdict or a clear refusal, and any history keeps its verdict through an export."""

import json

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from benchmarks.searches.fuzz_readers import FORMATS, SEEDS, hold
from kingslayer.addons.histories.check import check, export
from kingslayer.addons.histories.detect import load
from kingslayer.addons.histories.names import NO_RENAMES
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.history.op import OF_CLIENTS
from tests.seeds import examples

PIECES = [*'[]{}",;:#\\\n\t ', "nil", "null", "-1", "1e999", "9" * 20, "0.5", ":value", '"f"', "type", "\u00e9", "\0"]
TRICKS = ["start partition", "x} {:process 7, :type :invoke, :f :read} ;", "", "1", "a/b", ":a", '"', "#1N", "'a", "\n"]
TEXTS = st.sampled_from(TRICKS) | st.text(st.characters(codec="utf-8"), max_size=3)
ACTIONS = TEXTS.filter(lambda f: NO_RENAMES.operation(f) not in OF_CLIENTS)
"""What a nemesis does. With the name of a client's operation it would be a client, whose events must pair."""
VALUES = st.recursive(
    st.sampled_from([None, True, 1, 1.5, 2**70]) | TEXTS,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(TEXTS, inner, max_size=2),
    max_leaves=3,
)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("histories")


@pytest.mark.parametrize("reader", FORMATS)
@given(data=st.data())
def test_a_changed_file_gets_a_verdict_or_a_refusal(folder, reader, data):
    """Whatever is put into a file, no reader and no checker crashes."""
    text = data.draw(st.sampled_from(SEEDS[reader]))
    changes = st.tuples(st.integers(0, len(text)), st.integers(0, 4), st.sampled_from(PIECES))
    for at, removed, piece in data.draw(st.lists(changes, max_size=2)):
        text = text[:at] + piece.encode() + text[at + removed :]
    hold(text, FORMATS[reader], folder)
    (folder / "file").write_bytes(text)
    warnings = []
    try:
        said = check(folder / "file", "cas-register", None, warnings.append)[0].verdict
    except (HistoryError, UsageError) as error:
        said = "refused" if str(folder / "file") in error.message and error.hint else error
    assert said in ("valid", "invalid", "unknown", "refused")
    assert not any("crashed" in warning for warning in warnings)


@settings(max_examples=examples(40), phases=[Phase.explicit, Phase.generate])
@given(ACTIONS, VALUES, VALUES, VALUES, st.booleans())
@example(TRICKS[1], None, 1, 2, False)
@example(":a", ":a", '":a"', ":a", True)
def test_an_export_keeps_the_verdict_whatever_the_texts_are(folder, action, key, first, second, reads_first):
    """No name, key or value adds an event to the export, or becomes equal to another one."""
    done = [("write", first), ("write", second), ("read", first if reads_first else second)]
    maps = [{"process": "nemesis", "type": "info", "f": action, "value": first}]
    for f, value in done:
        maps += [{"process": 0, "type": "invoke", "f": f, "key": key, "value": None if f == "read" else value}]
        maps += [{"process": 0, "type": "ok", "f": f, "key": key, "value": value}]
    path = folder / "history.jsonl"
    path.write_text("".join(f"{json.dumps(each | {'index': at, 'time': at})}\n" for at, each in enumerate(maps)))
    exported = export(path, "jepsen-edn", None, "auto", pytest.fail)
    (before, own), (after, again) = (check(each, "register", None, pytest.fail) for each in (path, exported))
    assert after.verdict == before.verdict
    assert [(op.f, op.key, op.value) for op in again.events] == [(op.f, op.key, op.value) for op in own.events]


def test_transactions_of_jepsen_keep_their_keywords(folder):
    """The export of an EDN file has its keywords again, so that Elle and kingslayer both read it."""
    done = ["[[:append :x 1]]", "[[:r :x [1 1]]]"]
    lines = (f"{{:process 0 :type :{kind} :f :txn :value {each}}}" for each in done for kind in ("invoke", "ok"))
    (folder / "elle.txt").write_text("\n".join(lines))
    exported = export(folder / "elle.txt", "jepsen-edn", None, "auto", pytest.fail)
    assert done[1] in exported.read_text()
    assert check(exported, "list-append", None, pytest.fail)[0].verdict == "invalid"


@pytest.mark.parametrize("before", ["; a comment\n", "#jepsen.history.Op", "; a comment\n[\n"])
def test_names_of_columns_in_a_value_do_not_make_edn_a_table(folder, before):
    """Whatever may stand before the first map."""
    event = '{:process 0, :type :invoke, :f :write, :value ",process,type,f,"}'
    (folder / "names.edn").write_text(before + event + "]" * before.count("["))
    assert [event.value for event in load(folder / "names.edn").history.events] == [",process,type,f,"]


@pytest.mark.parametrize("numbers", [f'"index":{2**63},"time":1', f'"index":0,"time":{2**63}'])
def test_an_index_or_a_time_beyond_64_bits_is_refused(folder, numbers):
    """Our own format refuses it too, because an export could not be read back."""
    (folder / "large.jsonl").write_text(f'{{{numbers},"process":0,"type":"invoke","f":"write","value":1}}\n')
    with pytest.raises(HistoryError, match=r"large\.jsonl"):
        load(folder / "large.jsonl")


def test_a_line_with_a_form_feed_is_no_crash(folder):
    """Python takes it for a blank, and JSON does not."""
    event = '{"index":0,"time":1,"process":0,"type":"invoke","f":"write","value":1}\n'
    (folder / "paged.jsonl").write_text(f"{event}\f\n")
    assert len(load(folder / "paged.jsonl").history.events) == 1


@pytest.mark.parametrize("digit", ["8", "\N{FULLWIDTH DIGIT ONE}"])
def test_a_digit_that_is_not_octal_is_no_escape(folder, digit, wording):
    """The refusal names it."""
    (folder / "escape.edn").write_text(f'{{:process 0, :type :invoke, :f :write, :value "\\{digit}"}}')
    with wording.raises(HistoryError, "escape.edn:1:48", "escape"):
        load(folder / "escape.edn")


@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), (2, "invalid")])
def test_times_order_the_events_if_every_index_is_minus_one(folder, seen, verdict):
    """Two clients' logs were joined. In the order of the lines, the read would come before its write."""
    events = [(3, 0, "invoke", "read", None), (4, 0, "ok", "read", seen)]
    events += [(1, 1, "invoke", "write", 1), (2, 1, "ok", "write", 1)]
    maps = ({"index": -1, **dict(zip(("time", "process", "type", "f", "value"), each, strict=True))} for each in events)
    (folder / "joined.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in maps))
    assert check(folder / "joined.jsonl", "register", None, lambda _: None)[0].verdict == verdict
