"""A fault is tied to the rare log line that preceded it."""

import re

import pytest

from kingslayer.harness.bugs.shrink.anchors import Anchor, anchor_before
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.guesses import guesses
from kingslayer.history.dated_log import DatedLog
from kingslayer.history.onset import Onset
from kingslayer.options.config import RunConfig, Step
from tests.checkers.histories import Did, fault, history

SECOND = 10**9
CHATTER = [(tenth / 10, f"12:00:{tenth} appended entry {tenth}") for tenth in range(200)]
SNAPSHOTS = [(at_s, f"12:00:{at_s} [snap] writing snapshot (index={at_s}) to 10.0.0.1") for at_s in (2.02, 9.82, 17.02)]


def logs_of(lines):
    data = b""
    arrivals = []
    for time_s, text in sorted(lines):
        arrivals.append((len(data), round(time_s * SECOND)))
        data += f"{text}\n".encode()
    return {"server.log": DatedLog.of(data, 0, arrivals)}


def test_the_anchor_is_the_last_rare_line_without_its_numbers():
    anchor = anchor_before(logs_of(CHATTER + SNAPSHOTS), 10 * SECOND, 20 * SECOND)
    assert anchor == Anchor(r"\[snap\] writing snapshot", 180, 6.7)
    assert all(re.search(anchor.pattern, text) for _, text in SNAPSHOTS)


@pytest.mark.parametrize(
    "logs",
    [logs_of(CHATTER), logs_of(SNAPSHOTS[:1]), logs_of([(9.9, "17 -- 42")]), {"server.log": SNAPSHOTS[1][1]}],
    ids=["usual load", "long ago", "no word", "no times"],
)
def test_some_logs_have_no_anchor(logs):
    assert anchor_before(logs, 10 * SECOND, 20 * SECOND) is None


def test_an_early_guess_waits_for_the_line_and_hits_the_node_that_logs_it():
    config = RunConfig(system="memory", nodes=3, time_limit_s=20)
    kill = Step(fault=0, kind="kill", start_s=10, stop_s=11, params={"target": "one", "nodes": ["n2"]})
    events = history([fault("kill", 10, 11, ["n2"]), Did("end", end=20, process="run")])
    began = Onset(None, 12 * SECOND, "n2", events.faults)

    case = guesses(Case(config, (kill,)), events, began, {"n2": logs_of(CHATTER + SNAPSHOTS)})[1]
    (step,) = case.steps
    assert (step.when.moment, step.when.delay_ms, step.params["nodes"]) == ("log line", 180, ["moment"])
    assert step.stop_s - step.start_s > 6.7
    assert "writing snapshot" in case.schedule()
