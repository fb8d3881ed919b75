"""The count and the kinds of anomalies that the promises of several primitives share."""

from __future__ import annotations

from typing import Final

READS: Final = "reads_after_a_write"
OF_REGISTERS: Final = (
    "stale read",
    "lost update",
    "resurrected value",
    "value never written",
    "future read",
    "not linearizable",
)
OF_COLLECTIONS: Final = (
    "element never added",
    "element never appended",
    "element vanished",
    "lost element",
    "lost append",
    "reads disagree",
    "duplicate element",
    "inconsistent order",
)
OF_TRANSACTIONS: Final = (
    "write cycle",
    "aborted read",
    "intermediate read",
    "circular information flow",
    "fractured read",
    "causality violation",
    "read skew",
    "write skew",
    "internal contradiction",
)
OF_REVISIONS: Final = ("revision went back", "revision given twice")
