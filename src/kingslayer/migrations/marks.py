"""What the cases of earlier releases need in order to run, and to recognize their bugs."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from kingslayer.api.features import FINAL_EXPIRY
from kingslayer.options.config import RunConfig
from kingslayer.primitives.lock import LOCK_FINAL_EXPIRY

_AT_STORE: Final = {"kill": "service-kill", "pause": "service-cut"}
_GO_FRAME: Final = re.compile(r"ended with code \d+: (#|\S*Fatal\w*)\(.*\)")
_MESSAGE_CHARS: Final = 120
_OF_JSON: Final = re.compile(r'"(?:msg|message)": ?"((?:[^"\\]|\\.)*)"')
_VARYING: Final = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*')|\w*\d(?:[\w.:/-]*\w)?|\b[a-f]{8,}\b""")
"""Matches the parts of a log line that vary between runs: quoted names, and words with digits."""
_MONTH: Final = re.compile(r"(?<=# )(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) (?=#)")


def upgraded_cause(cause: str, trace: Sequence[str]) -> str:
    """Return the `cause` of a case. 0.9.0 took a frame of klog for the message of a fatal error, so none is known."""
    return "" if trace and _GO_FRAME.fullmatch(cause) else cause


def upgraded_faults(faults: Sequence[str], tables: object) -> tuple[str, ...]:
    """Return the `faults` of a case's [bug], given its [[fault]] tables, which may be malformed.

    0.9.0 named a fault at a store by its family, such as "kill". Today a mark names what the fault did.
    """
    listed = [table for table in tables if isinstance(table, dict)] if isinstance(tables, list) else []
    words = []
    for word in faults:
        params = [table.get("params") for table in listed if table.get("kind") == word]
        hits_only_stores = params and all(isinstance(given, dict) and "group" in given for given in params)
        words.append(_AT_STORE.get(word, word) if hits_only_stores else word)
    return tuple(words)


def with_options_of_mark(config: RunConfig, promises: Collection[str]) -> RunConfig:
    """Return the run of a case of 0.6.0 about these promises. There, each described lock promised a final expiry."""
    is_described_lock = config.system.endswith(".toml") and config.workload == "lock"
    if is_described_lock and LOCK_FINAL_EXPIRY.name in promises:
        return replace(config, options={FINAL_EXPIRY: "yes"} | config.options)
    return config


def message_of_line(line: str) -> str:
    """Return a log line as marks from before 0.8.0 have stored it in `message`. Any change here breaks those marks."""
    field = _OF_JSON.search(line)
    message = field[1] if field else line
    return _MONTH.sub("", _VARYING.sub("#", message))[:_MESSAGE_CHARS]


def message_of_exit(how_ended: str, log: Sequence[str]) -> str:
    """Return the `message` of a plain exit in those marks: its signal or exit code, and its last line."""
    return ": ".join([how_ended, *map(message_of_line, log[-1:])])
