"""A transaction's completion must have the reads and writes of its invocation."""

import json

import pytest

from kingslayer.addons.histories.check import check
from kingslayer.api.errors import HistoryError
from tests.wording import gives

MODELS = ["list-append", "rw-register", "multi-register"]


def checked(folder, model, asked, done):
    """Check a write, a read that sees it, and then one more transaction."""
    seen = [1] if model == "list-append" else 1
    values = [[["w", 1, 1]], [["w", 1, 1]], [["r", 1, None]], [["r", 1, seen]], asked, done]
    events = [
        {"process": 0, "type": kind, "f": "txn", "value": value}
        for kind, value in zip(["invoke", "ok"] * 3, values, strict=True)
    ]
    text = "\n".join(map(json.dumps, events))
    path = folder / "history.jsonl"
    path.write_text(text.replace('"w"', '"append"') if model == "list-append" else text)
    summary, _ = check(path, model=model)
    return summary


@pytest.mark.parametrize("model", [*MODELS, "long-fork"])
@pytest.mark.parametrize(
    ("asked", "done"),
    [
        pytest.param([["r", 1, None]], [["w", 1, 2]], id="a read became a write"),
        pytest.param([["w", 2, 2]], [["r", 2, None]], id="a write became a read"),
        pytest.param([["r", 1, None]], [["r", 2, None]], id="another key"),
        pytest.param([["w", 1, 2]], [["w", 1, 3]], id="another value"),
        pytest.param([["w", 1, 2], ["w", 2, 2]], [["w", 1, 2]], id="a write is missing"),
        pytest.param([["w", 1, 2]], [["w", 1, 2], ["w", 2, 2]], id="a part is added"),
    ],
)
def test_a_completion_that_contradicts_its_call_is_refused(model, asked, done, tmp_path):
    with pytest.raises(HistoryError) as raised:
        checked(tmp_path, model, asked, done)
    assert gives(raised.value.message, "invocation")


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("asked", [None, [], [["w", 1, None]], [["w", None, 2]], [["w", 1, 2]]])
def test_an_invocation_may_leave_things_open(model, asked, tmp_path):
    assert checked(tmp_path, model, asked, [["w", 1, 2]]).verdict == "valid"


def test_only_a_multi_register_may_leave_out_a_read(tmp_path):
    asked = [["r", 2, None], ["w", 1, 2]]
    assert checked(tmp_path, "multi-register", asked, asked[1:]).verdict == "valid"
    for model in ("list-append", "rw-register", "long-fork"):
        with pytest.raises(HistoryError):
            checked(tmp_path, model, asked[::-1], asked[1:])
