"""`kingslayer check` on small files of each model, with the options of the models. The answers are model-labelled."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click
import pytest

from kingslayer.addons.histories.command import check
from kingslayer.api.errors import UsageError
from kingslayer.checkers import MODEL_NAMES, SYNONYMS
from tests.source import ROOT

FOLDER = ROOT / "tests" / "data" / "models"
EXPECTED = json.loads((FOLDER / "expected.json").read_text())


@pytest.fixture
def checked(capsys: pytest.CaptureFixture[str]) -> Any:
    """A function that returns what the command prints as JSON."""

    def run(path: Path, args: str) -> Any:
        check.main([str(path), *args.split(), "--json"], standalone_mode=False)
        return json.loads(capsys.readouterr().out)

    return run


def written(folder: Path, *operations: tuple[str, str, Any, Any]) -> Path:
    """Write operations one after the other: the outcome, the name, the argument and the answer of each."""
    lines = [
        json.dumps({"process": process, "type": kind, "f": f, "value": value})
        for process, (outcome, f, asked, answer) in enumerate(operations)
        for kind, value in (("invoke", asked), (outcome, answer if outcome == "ok" else asked))
    ]
    (folder / "history.jsonl").write_text("\n".join(lines) + "\n")
    return folder / "history.jsonl"


@pytest.mark.parametrize("name", sorted(path.name for path in FOLDER.iterdir() if path.stem != "expected"))
def test_each_file_gets_its_answer(name: str, checked: Any) -> None:
    """The verdict is right, and so is the name of the anomaly."""
    found = checked(FOLDER / name, EXPECTED[name]["args"])
    assert found["verdict"] == EXPECTED[name]["expected"]
    assert EXPECTED[name].get("anomaly") in ([anomaly["kind"] for anomaly in found["anomalies"]] or [None])


@pytest.mark.parametrize(
    ("name", "args", "verdict"),
    [
        ("txn-lost-update-from-0.edn", "-m rw-register -c read-committed --initial 0", "valid"),
        ("txn-lost-update-from-0.edn", "-m rw-register -c read-committed", "invalid"),
        ("txn-lost-update-from-0.edn", "-m rw-register -c read-committed -a G1a,lost-update --initial 0", "invalid"),
        ("txn-half-of-each-write.edn", "-m rw-register --consistency-models read-committed,PL-CS", "valid"),
        ("txn-half-of-each-write.edn", "-m rw-register --consistency-models read-committed,read-atomic", "invalid"),
        ("txn-half-of-each-write.edn", "-m rw-register -c read-committed -c :causal", "invalid"),
        ("txn-half-of-each-write.edn", "-m rw-register -a G0 -s 1000 -p svg -t 5000 -b 65536 -v -d out", "invalid"),
        ("txn-reads-disagree-after-two-writes.edn", "-m rw-register -c serializable", "valid"),
        ("bank-negative-balance.edn", "-m bank --allow-negative-balances --max-transfer 5", "valid"),
        ("bank-wrong-from-the-first-read.edn", "-m bank -o 94.0", "valid"),
        ("set-full-element-nobody-added.edn", "-m set-full --initial [808]", "valid"),
        ("set-full-element-nobody-added.edn", "-m set-final", "invalid"),
    ],
)
def test_options_change_what_is_demanded(name: str, args: str, verdict: str, checked: Any) -> None:
    """Those of elle-cli are taken as they are typed."""
    assert checked(FOLDER / name, args)["verdict"] == verdict


def test_the_brief_result_is_that_of_elle_cli(capsys: pytest.CaptureFixture[str]) -> None:
    """Its test script reads the second word of a line, and the exit code."""
    path = FOLDER / "txn-reads-disagree-after-two-writes.edn"
    for level, word, code in (("serializable", "true", 0), ("strict-serializable", "false", 1)):
        assert check.main([str(path), "-m", "rw-register", "-c", level, "--brief"], standalone_mode=False) == code
        assert capsys.readouterr().out == f"{path}\t{word}\n"


@pytest.mark.parametrize(
    ("args", "facts"),
    [
        ("-m bank -o lots", ["lots"]),
        ("-m bank -c serializable", ["bank"]),
        ("-m set -o 0", ["--total-amount"]),
        ("-m list-append -a G9", ["G9"]),
        ("-m list-append -c serializable,good", ["good"]),
        ("-m list-append --initial 0", ["--initial 0", "list-append"]),
    ],
)
def test_options_that_do_not_fit_are_refused(args: str, facts, checked: Any, wording) -> None:
    """The message names what is wrong."""
    with wording.raises((UsageError, click.UsageError), *facts):
        checked(FOLDER / "bank-negative-balance.edn", args)


def test_a_value_that_nobody_wrote_may_be_the_initial_one(checked: Any, tmp_path: Path) -> None:
    """The result names the option. With it, each list must begin with these elements."""
    append, read = [["append", "x", 1]], [["r", "x", None]]
    path = written(tmp_path, ("ok", "txn", append, append), ("ok", "txn", read, [["r", "x", [0, 1]]]))
    assert "--initial" in checked(path, "-m list-append")["reasons"][0]
    assert checked(path, "-m list-append --initial [0]")["verdict"] == "valid"
    assert checked(path, "-m list-append --initial [9,0]")["anomalies"][0]["kind"] == "inconsistent order"


def test_a_set_may_hold_pairs(checked: Any, tmp_path: Path) -> None:
    """They look like keys and values. The answers of the reads show which they are."""
    adds = [("ok", "add", [0, element], [0, element]) for element in range(3)]
    for answer in ([0, [0, 1, 2]], [[0, 0], [0, 1], [0, 2]]):
        assert checked(written(tmp_path, *adds, ("ok", "read", [0, None], answer)), "-m set-full")["verdict"] == "valid"


def _txn(write: str, empty: Any, full: Any) -> tuple[Any, ...]:
    return "txn", [[write, "x", 1]], "txn", [["r", "x", None]], [["r", "x", empty]], [["r", "x", full]]


_RANGE = ["range", "a", "z"]
EVIDENCE: dict[str, tuple[Any, ...]] = {
    **dict.fromkeys(("register", "cas-register"), ("write", 1, "read", None, None, 1)),
    "multi-register": ("write", {"x": 1}, "read", None, {"x": None}, {"x": 1}),
    "kv": ("put", "a", "get", None, "", "a"),
    **dict.fromkeys(("set", "set-full", "set-final", "g-set"), ("add", 1, "read", None, [], [1])),
    "broadcast": ("broadcast", 1, "read", None, [], [1]),
    **dict.fromkeys(("g-counter", "pn-counter"), ("add", 1, "final-read", None, 0, 1)),
    "append": ("append", 1, "read", None, [], [1]),
    **dict.fromkeys(("counter", "counter-bounds"), ("add", 1, "read", None, 0, 1)),
    **{name: ("enqueue", 1, "dequeue", None, None, 1) for name in MODEL_NAMES if name.endswith("-queue")},
    "stack": ("push", 1, "pop", None, None, 1),
    "task": ("submit", None, "status", None, None, "submitted"),
    "list-append": _txn("append", [], [1]),
    **dict.fromkeys(("rw-register", "long-fork"), _txn("w", None, 1)),
    "bank": ("transfer", {"from": 0, "to": 1, "amount": 1}, "read", None, [1, 0], [0, 1]),
    "keyspace": (
        *("txn", [["put", "x", 1]], "txn", [_RANGE]),
        *({"revision": 1, "parts": [[*_RANGE, []]]}, {"revision": 2, "parts": [[*_RANGE, [["x", 1, 2]]]]}),
    ),
    "kafka": ("send", [["send", "x", 1]], "poll", [["poll"]], [["poll", {}]], [["poll", {"x": [[0, 1]]}]]),
}
"""By model: the name and the argument of a write, those of a read, and its answers before and after the write."""
ANSWERS = {"keyspace": {"revision": 2, "parts": [["put", "x", 1]]}, "kafka": [["send", "x", [0, 1]]]}
"""Where the answer to the write is not its argument."""


@pytest.mark.parametrize("model", [name for name in MODEL_NAMES if name not in (*SYNONYMS, "echo")])
def test_no_model_passes_without_evidence(model: str, checked: Any, tmp_path: Path) -> None:
    """A write needs a successful read after it. Of claims and ids, each success is evidence."""
    args = f"-m {model.replace(':N', ':1')} --nil-is-a-value --no-keyed"
    args += " --total-amount 1" if model == "bank" else ""
    if model in EVIDENCE:
        write, value, read, asked, before, after = EVIDENCE[model]
        first, answer = [("ok", write, value, ANSWERS.get(model, value))], after
        assert checked(written(tmp_path, *first), args)["verdict"] == "unknown"
        assert checked(written(tmp_path, ("ok", read, asked, before), *first), args)["verdict"] == "unknown"
    else:
        first, read, asked, answer = (
            [("fail", "acquire", None, None)] * (model in ("lock", "election")),  # one client alone cannot conflict
            "generate" if "ids" in model else "claim" if "claim" in model else "acquire",
            None,
            1,
        )
    for outcome, verdict in (("fail", "unknown"), ("info", "unknown"), ("ok", "valid")):
        assert checked(written(tmp_path, *first, (outcome, read, asked, answer)), args)["verdict"] == verdict
