"""What a line of a log says about the leader's work, by the groups of `work_lines`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

GROUPS: Final = ("job", "shard")


class WorkLine(NamedTuple):
    """A line of work. `shard` is empty, and `job` is None, if its pattern has no such group."""

    text: str
    shard: str
    job: str | None


def work_line(text: str, patterns: Sequence[str]) -> WorkLine | None:
    """Return what the first pattern that matches says about a line; None if it is no work."""
    for pattern in patterns:
        if match := re.search(pattern, text):
            groups = match.groupdict()
            return WorkLine(text, groups.get("shard") or "", groups.get("job") or None)
    return None


def names_jobs(patterns: Sequence[str]) -> bool:
    """Return whether one of these patterns has the group `job`."""
    return any("job" in re.compile(pattern).groupindex for pattern in patterns)
