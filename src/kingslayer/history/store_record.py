"""The names under which a pause at a query records its test of fencing."""

from __future__ import annotations

from typing import Final

ROUND: Final = "round_queries"
"""In its parameters: how many queries a round of the leader's work has."""
HELD_POSITION: Final = "held_position"
"""In its parameters: which of them was held back, counted from 1."""
LATE_WRITES: Final = "late_writes"
"""In the evidence of its heal: the lines that the held queries have added to the store's record."""
NO_RECORD: Final = "no_record"
"""In place of these: why the record could not show a late write."""
