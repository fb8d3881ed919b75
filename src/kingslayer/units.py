"""Units of measurement. Histories count time in nanoseconds, and options in seconds."""

from typing import Final

SECOND_NS: Final = 1_000_000_000
MIB: Final = 1 << 20
USUAL_FAILOVER_S: Final = 2.0
"""The failover time of a system that declares none, unless it is measured."""
