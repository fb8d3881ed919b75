"""What the promises of locks, elections, leases and claims share."""

from __future__ import annotations

from typing import Final

from kingslayer.promises.facts import NO_DELAY, SHORT_TTL
from kingslayer.promises.row import Condition
from kingslayer.promises.rule import JudgedBy

HOLD_SPECIFICATION: Final = JudgedBy("kingslayer.checkers.locks.specification:HoldSpecification")

EXPIRES_SOON: Final = Condition(SHORT_TTL, "configure a time to live of a few seconds, and give it as ttl_s")
FREED_AT_ONCE: Final = Condition(NO_DELAY, "use a time to live that is longer than lock_delay_s, or remove that key")
