"""The lease in a store by which an orchestrator elects its leader."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol


@dataclass(frozen=True, kw_only=True)
class LeaderLease:
    """What the table [lease] of a description says.

    Attributes:
        key: a word that each request about the lease contains: its key, or its table.
        ttl_s: how long the lease lasts after a renewal.
        job_s: how long a job takes at most; None if that is not stated.
        has_record: whether the system can read the store's record of accepted writes; see HasRecord.
    """

    key: str
    ttl_s: float
    job_s: float | None = None
    has_record: bool = False


class HasRecord(Protocol):
    """The store of this system records the writes that only a leader may make."""

    async def read_record(self) -> list[str]:
        """Return one line for each write that the store has accepted. Raise OSError if that fails."""
