"""Reads Jepsen's text logs: jepsen.log, history.txt, and Porcupine's etcd_*.log.

jepsen.util logs one line for each event: process, type, f, value, and possibly an error. All other lines are skipped.
Porcupine interprets the same text differently from Jepsen: for Porcupine, a read of nil saw that nothing had been
written, and a failed cas with its own value saw another value than `old`.
"""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec import UNSET

from kingslayer.addons.histories.jepsen_maps import JEPSEN
from kingslayer.addons.histories.names import NO_RENAMES, Renames
from kingslayer.addons.histories.reading import Interpretation
from kingslayer.addons.histories.records import Collector, FileLine, Records
from kingslayer.addons.histories.text import Text
from kingslayer.formats.edn import read_first
from kingslayer.formats.edn_atoms import EdnError
from kingslayer.formats.values import to_json
from kingslayer.options.limits import cut

LOG: Final = "jepsen-log"
PORCUPINE: Final = Interpretation(failed_cas_compares=True)

_TYPES: Final = ":(?:invoke|ok|fail|info)"
OPERATION: Final = re.compile(
    r"^(?:.*\bjepsen\.util(?:\s+-|:)?\s+"  # the prefix of Jepsen's own logger
    rf"|(?:.*?[ \t\]:-])??(?=(?:[0-9]+|:nemesis)\s+{_TYPES}\s+:\S+\s+\S)"  # any other logger
    r"|)(?P<process>[0-9]{1,18}|:nemesis)(?=\s*$|\s+:)(?P<rest>.*)$",
    re.MULTILINE,
)
"""A line with an event. After the prefix of Jepsen's logger it may be incomplete, which is an error then."""

_REST: Final = re.compile(r"\s+:(?P<type>\S+)\s+:(?P<f>\S+)\s+(?P<value>\S.*?)\s*")


def read_log(file: Text, renames: Renames = NO_RENAMES) -> tuple[Records, Interpretation]:
    """Return the events of a log, as Jepsen interprets them.

    Raises:
        HistoryError: a line with an event is incomplete.
    """
    return _records(file, renames), JEPSEN


def read_porcupine_log(file: Text, renames: Renames = NO_RENAMES) -> tuple[Records, Interpretation]:
    """Return the events of a log, as Porcupine interprets them.

    Raises:
        HistoryError: a line with an event is incomplete.
    """
    return _records(file, renames), PORCUPINE


def _records(file: Text, renames: Renames) -> Records:
    line = 1
    counted_to = 0
    parsed_values: dict[str, tuple[Any, str | None]] = {}
    events = Collector(file.path)
    for match in OPERATION.finditer(file.text):
        line += file.text.count("\n", counted_to, match.start())
        counted_to = match.start()
        place = FileLine(file.path, line)
        rest = _REST.fullmatch(match["rest"])
        if rest is None:
            raise place.error(
                "this line is not a complete event: expected a process, a type, an operation name (:f) and a value"
            )

        kind = renames.type(rest["type"])
        f = renames.operation(rest["f"])
        written = rest["value"]
        process = match["process"]
        is_client = process[0] != ":"
        if is_client and written not in parsed_values:
            parsed_values[written] = _value(written)
        value, error = parsed_values[written] if is_client else (written, None)
        if value is UNSET and kind in ("invoke", "ok"):
            raise place.error(f"the value {cut(written)} is not EDN: {error}")
        value = None if value is UNSET else renames.value(value, f)
        events.add(line, int(process) if is_client else process, kind, f, value, error=error)
    return events.records()


def _value(written: str) -> tuple[Any, str | None]:
    """Return the value, and the error behind it or None. If the text is not EDN, return UNSET and the reason."""
    try:
        value, end = read_first(written)
    except EdnError as error:
        return UNSET, error.reason
    return to_json(value), written[end:].strip() or None
