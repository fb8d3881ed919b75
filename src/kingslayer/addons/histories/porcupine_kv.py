"""Reads Porcupine's key-value histories: get, put and append of strings, one event per line.

The format looks like EDN, but strings have no escapes: everything between the quotation marks belongs to the string.
"""

from __future__ import annotations

import re
from typing import Final

from kingslayer.addons.histories.names import NO_RENAMES, Renames
from kingslayer.addons.histories.reading import Interpretation
from kingslayer.addons.histories.records import Collector, FileLine, Records
from kingslayer.addons.histories.text import Text

KV: Final = "porcupine-kv"

LINE: Final = re.compile(
    r"\s*\{:process (?P<process>[0-9]{1,18}), :type :(?P<type>\w+), :f :(?P<f>\w+), "
    r':key "(?P<key>.*?)", :value (?:nil|"(?P<value>.*)")\}\s*'
)
_NEXT_MEMBER: Final = re.compile(r'",? :[^\s"]+ ')


def is_of_porcupine(line: str) -> bool:
    """Return whether a line has this format, and is not EDN with other operations or further members."""
    match = LINE.fullmatch(line)
    if match is None or match["f"] not in ("get", "put", "append"):
        return False
    return not _NEXT_MEMBER.search(f"{match['key']} {match['value']}")


def read_kv(file: Text, renames: Renames = NO_RENAMES) -> tuple[Records, Interpretation]:
    """Return the events of a file.

    Raises:
        HistoryError: a line has another form.
    """
    events = Collector(file.path)
    for line, written in enumerate(file.text.split("\n"), 1):
        if not written or written.isspace():
            continue
        match = LINE.fullmatch(written)
        if match is None:
            reason = 'this line does not have the form {:process 0, :type :invoke, :f :get, :key "0", :value nil}'
            raise FileLine(file.path, line).error(reason)
        kind = renames.type(match["type"])
        f = renames.operation(match["f"])
        events.add(line, int(match["process"]), kind, f, renames.value(match["value"], f), key=match["key"])
    return events.records(), Interpretation()
