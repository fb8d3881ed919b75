"""What `maelstrom test` says about a node's traceback, and about options past a limit."""

import sys

import pytest

from kingslayer.addons.maelstrom import processes
from kingslayer.addons.maelstrom.fixture import Maelstrom
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.tracebacks import first_traceback
from kingslayer.api.errors import AnomalyFound, ContractError, UsageError
from kingslayer.options.limits import CLIENTS_MAX, NODES_MAX, RUN_S_MAX
from tests.wording import gives

PYTHON = (
    'Traceback (most recent call last):\n  File "a.py", line 1\n    f()\n  File "b.py", line 9\n    g()\nKeyError: 7\n'
)
NODE = """
import json, sys, threading
threading.Thread(target={}.pop, args=["lost"]).start()
for line in sys.stdin:
    asked = json.loads(line)
    body = {"type": asked["body"]["type"] + "_ok", "in_reply_to": asked["body"]["msg_id"], "echo": %s}
    print(json.dumps({"src": asked["dest"], "dest": asked["src"], "body": body}), flush=True)
"""
"""An echo server, one of whose threads dies."""


@pytest.mark.parametrize(
    ("log", "facts"),
    [
        (PYTHON, ["KeyError: 7", "b.py"]),
        ("java.lang.IllegalStateException: boom\n\tat Node.run(Node.java:12)\n", ["boom", "Node.java:12"]),
        ("TypeError: x is undefined\n    at handle (/app/node.js:7:3)\n", ["TypeError", "node.js:7"]),
        ("node.rb:4:in `add': boom (RuntimeError)\n\tfrom node.rb:9:in `main'\n", ["RuntimeError", "node.rb:4"]),
        ("panic: index out of range\n\ngoroutine 7 [running]:\n", ["index out of range"]),
        ("recovered: nil map\ngoroutine 7 [running]:\n", ["nil map"]),
        ("thread 'gossip' panicked at src/main.rs:5:9:\nno such key\n", ["no such key", "main.rs:5"]),
    ],
)
def test_a_traceback_is_found_among_other_lines(log, facts):
    """The first traceback counts, because later ones often follow from it."""
    assert gives(first_traceback(f"started\n{log}received 5\n{PYTHON.replace('7', '8')}"), *facts)


def test_an_error_message_is_no_traceback():
    """Nodes log the errors that they send and receive."""
    assert first_traceback('sent {"type": "error", "text": "KeyError"}\nreceived\n  from n1 at 12:30:01\n') == ""


def test_only_a_run_that_is_not_valid_shows_the_traceback(tmp_path):
    """The process lives on in both runs."""
    maelstrom = Maelstrom(tmp_path, workload="echo", node_count=1, time_limit=0.3, rate=30, seed=1)
    with pytest.raises(AnomalyFound) as caught:
        maelstrom(sys.executable, "-Sc", NODE % 0)
    assert gives(" ".join(str(caught.value).split()), "n0", "KeyError: 'lost'")
    assert not gives(maelstrom(sys.executable, "-Sc", NODE % 'asked["body"].get("echo")').summary.reasons, "KeyError")


def test_a_node_that_fails_init_shows_its_traceback(tmp_path):
    """The node's traceback is the hint."""
    refusal = '{"src": "n0", "dest": "c0", "body": {"type": "error", "code": 13, "in_reply_to": 1}}'
    with pytest.raises(ContractError) as caught:
        Maelstrom(tmp_path)("sh", "-c", 'read init; echo "$0" >&2; echo "$1"; sleep 99', PYTHON, refusal, nodes=1)
    assert gives(caught.value.hint, "KeyError: 7", "n0/stderr.log")


def test_a_line_past_the_limit_is_called_so(tmp_path, monkeypatch):
    """The error blames the length of a line, which may be perfect JSON."""
    monkeypatch.setattr(processes, "LINE_BYTES_MAX", 1 << 10)
    with pytest.raises(ContractError, match="1 KiB"):
        Maelstrom(tmp_path)("sh", "-c", "printf %2000s x; sleep 99", nodes=1)


def names(count):
    return ",".join(f"n{number}" for number in range(count))


@pytest.mark.parametrize(
    ("name", "most", "spelled"),
    [
        ("node_count", NODES_MAX, str),
        ("nodes", NODES_MAX, names),
        ("concurrency", CLIENTS_MAX, str),
        ("concurrency", CLIENTS_MAX, lambda count: f"{-(-count // 5)}n"),
        ("time_limit", RUN_S_MAX, str),
        ("recovery_time", RUN_S_MAX, str),
    ],
)
def test_the_limits_are_those_of_all_runs(name, most, spelled, wording):
    """The limit itself is allowed, and the refusal states it."""
    assert Options.parse({"bin": "node", name: spelled(most)}).config()
    with wording.raises(UsageError, f"--{name.replace('_', '-')}", f"{most:,}"):
        Options.parse({"bin": "node", name: spelled(most + 1)}).config()
