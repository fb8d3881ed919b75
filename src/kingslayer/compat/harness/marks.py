"""What the cases of earlier releases need in order to run, and to recognize their bugs."""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from kingslayer.api.features import FINAL_EXPIRY
from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.words import how_ended
from kingslayer.harness.findings.bug import MESSAGE_CHARS_MAX, Bug
from kingslayer.options.config import RunConfig
from kingslayer.primitives.lock import LOCK_FINAL_EXPIRY

_OF_JSON: Final = re.compile(r'"(?:msg|message)": ?"((?:[^"\\]|\\.)*)"')
_VARYING: Final = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*')|\w*\d(?:[\w.:/-]*\w)?|\b[a-f]{8,}\b""")
"""Matches the parts of a log line that vary between runs: quoted names, and words with digits."""
_MONTH: Final = re.compile(r"(?<=# )(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) (?=#)")


def upgraded_result(bug: Bug, kinds: tuple[str, ...]) -> Bug:
    """Return the bug that a hunt has tried to shrink. Before 0.6.0, a hunt stored only its kinds."""
    return Bug(kinds=kinds) if bug == Bug() else bug


def with_options_of_mark(config: RunConfig, bug: Bug) -> RunConfig:
    """Return the run of a case. In 0.6.0 each described lock promised a final expiry, so its cases still test that."""
    is_described_lock = config.system.endswith(".toml") and config.workload == "lock"
    is_released = bug.is_limited_to_kinds and not bug.requests
    if is_described_lock and is_released and LOCK_FINAL_EXPIRY.name in bug.promises:
        return replace(config, options={FINAL_EXPIRY: "yes"} | config.options)
    return config


def message_of_line(line: str) -> str:
    """Return a log line as marks from before 0.8.0 have stored it in `message`. Any change here breaks those marks."""
    field = _OF_JSON.search(line)
    message = field[1] if field else line
    return _MONTH.sub("", _VARYING.sub("#", message))[:MESSAGE_CHARS_MAX]


def message_of_exit(end: EndedEvent) -> str:
    """Return the `message` of a plain exit in those marks: its signal or exit code, and its last line."""
    return ": ".join([how_ended(end.code), *map(message_of_line, end.log[-1:])])
