"""Reads the assertions that servers with Antithesis' SDK write to the file in ANTITHESIS_SDK_LOCAL_OUTPUT.

An SDK writes the first success and the first failure of each assertion. Each start of a server has its own file,
because the SDK for Go empties it. The format is one JSON object on each line:
https://antithesis.com/docs/using_antithesis/sdk/fallback/
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.api.nodes import ASSERTIONS, Node, assertions_file, assertions_offset
from kingslayer.checkers.every_run.log_patterns import Searched
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.alarms import FAILED_ASSERTION, Alarms, shortage
from kingslayer.harness.cluster.judging.stacks import LINE_CHARS_MAX
from kingslayer.harness.run import store as files
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.op import LOG, SEARCHED


class _Location(msgspec.Struct):
    file: str = ""
    begin_line: int = 0


class Assertion(msgspec.Struct):
    """One assertion record from the SDK: an evaluation if `hit` is true, and otherwise a declaration at start-up."""

    assert_type: str
    message: str
    hit: bool
    must_hit: bool
    condition: bool
    details: Any = None
    location: _Location | None = None

    @property
    def has_failed(self) -> bool:
        """Whether an "always" was false, or an "unreachable" was reached."""
        is_unreachable = self.assert_type == "reachability" and not self.must_hit
        is_false_always = self.assert_type == "always" and not self.condition
        return self.hit and (is_unreachable or is_false_always)

    @property
    def is_met(self) -> bool:
        """Whether the assertion was covered: a "sometimes" was true, or any other type was reached."""
        return self.hit and (self.condition or self.assert_type != "sometimes")

    def describe(self) -> str:
        """Return a failure message with the assertion's source location and details."""
        location = (
            f" at {self.location.file}:{self.location.begin_line}" if self.location and self.location.file else ""
        )
        details = f": {msgspec.json.encode(self.details).decode()}" if self.details else ""
        return f'"{self.message}" failed{location}{details}'[:LINE_CHARS_MAX]


class _Line(msgspec.Struct):
    antithesis_assert: Assertion | None = None


def _assertions(outputs: Mapping[int, bytes], searched: Searched) -> Iterator[tuple[int, Assertion]]:
    """Yield (offset, assertion) from the SDK output of each server start, and count malformed lines in `searched`."""
    for start, output in outputs.items():
        # The offset also encodes the number of the start, so that all files count as one log.
        offset = assertions_offset(start, 0)
        for line in output.splitlines(keepends=True):
            try:
                if assertion := _decode(line):
                    yield offset, assertion
            except (ValueError, RecursionError):
                if line.endswith(b"\n"):
                    searched.unreadable += 1
                else:
                    searched.cut_off += 1  # a kill came while it was written
            offset += len(line)


def _decode(line: bytes) -> Assertion | None:
    """Parse a line of SDK output into an assertion, or None. Tolerates the C++ SDK's raw bytes, `nan` and `inf`."""
    text = re.sub(r"([:,\[]\s*)-?(?:nan|inf)(?=\s*[,}\]])", r"\1null", line.decode(errors="replace")).strip("\0 \r\n")
    return msgspec.convert(json.loads(text or "{}", strict=False), _Line).antithesis_assert


async def _record_node(
    node: Node, earlier_starts: int, alarms: Alarms, folder: RunFolder, recorder: Recorder
) -> list[Assertion]:
    """Save one node's SDK output, record its failed assertions, and return all of its assertions."""
    name = node.name
    outputs = {}
    read_error = ""
    try:
        for start in range(earlier_starts + 1, node.starts + 1):
            outputs[start] = await node.read(assertions_file(start))
    except HarnessError as error:  # what was read until then still counts
        read_error = error.message

    joined = b"".join(output.rstrip() + b"\n" for output in outputs.values() if output)
    if joined:
        folder.write(f"{files.NODES}/{name}/{ASSERTIONS}", joined[-files.LOG_BYTES :])

    searched = Searched(len(joined))
    assertions = []
    for offset, assertion in _assertions(outputs, searched):
        if assertion.has_failed:
            alarm = _as_alarm(assertion, offset, alarms)
            recorder.record(f"{LOG}:{name}", "ok", LOG, name, assertion.message, alarm.value(ASSERTIONS))
        assertions.append(assertion)

    # The checker must be able to tell "nothing failed" from "nothing was read".
    if read_error:
        recorder.record(f"{SEARCHED}:{name}", "info", SEARCHED, name, ASSERTIONS, None, error=read_error)
    elif joined:
        recorder.record(f"{SEARCHED}:{name}", "ok", SEARCHED, name, ASSERTIONS, msgspec.to_builtins(searched))
    return assertions


def _as_alarm(assertion: Assertion, offset: int, alarms: Alarms) -> Alarm:
    """Return a failed assertion in the form of a panic in a log, so that the same checker and excuses apply."""
    text = assertion.describe()
    is_excused = alarms.excuses(f"{assertion.message}\n{text}")
    # `is_own` is for a system's own log patterns. A shortage is an error of the machine, such as a full disk.
    return Alarm(FAILED_ASSERTION, text, offset, is_own=False, shortage=shortage(text), is_excused=is_excused)


async def record(cluster: Cluster, earlier: Mapping[str, int], folder: RunFolder, recorder: Recorder) -> None:
    """Save each node's SDK output, and record in the history which assertions failed or were never covered.

    Args:
        earlier: how often each node's server was started before this run.
    """
    alarms = Alarms(cluster.system)
    seen: list[Assertion] = []
    for name, node in cluster.nodes.items():
        seen += await _record_node(node, earlier[name], alarms, folder, recorder)

    # An assertion is covered if any node has met it.
    required = {assertion.message for assertion in seen if assertion.must_hit}
    met = {assertion.message for assertion in seen if assertion.is_met}
    if unmet := required - met:
        recorder.record(LOG, "info", LOG, None, None, sorted(unmet))
