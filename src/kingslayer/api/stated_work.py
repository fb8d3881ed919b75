"""What a description says about the work in its `work_lines`."""

from __future__ import annotations

import msgspec


class StatedWork(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Facts that only the user knows. A verdict that depends on a missing one is unknown.

    Attributes:
        batch: how many jobs a node has claimed, and not finished, at most.
        retries: whether a successor takes over such jobs, although the old leader may still start them.
        buffered: whether a fault may hold back the lines of work that is already done.
        shared_jobs: whether all nodes log the same name for one job.
    """

    batch: int | None = None
    retries: bool | None = None
    buffered: bool | None = None
    shared_jobs: bool = False
