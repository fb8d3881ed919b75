"""How the times of a history are written: in one unit, so that its sentences, tables and drawings agree."""

from __future__ import annotations

from typing import Final, NamedTuple

_UNITS: Final = (("s", 10**9), ("ms", 10**6), ("µs", 10**3), ("ns", 1))
_SHORT: Final = 10  # a history that lasts less than a tenth of a unit is told in the next smaller one


class TimeUnit(NamedTuple):
    """The unit of a history's times.

    Attributes:
        unit: s, ms, µs or ns; "" if the history has no times, but only the order of its events.
        unit_ns: its length in ns.
    """

    unit: str = "s"
    unit_ns: int = 10**9

    @classmethod
    def of(cls, latest_ns: int) -> TimeUnit:
        """Return the unit for a history that ends at a time."""
        small_enough_units = (unit for unit in _UNITS if latest_ns * _SHORT >= unit[1])
        return cls(*next(small_enough_units, _UNITS[0]))

    def texts(self, *times_ns: int) -> list[str]:
        """Write times with as few decimals as are needed to tell them apart, and to tell them from zero.

        Without a unit, the texts are empty.
        """
        if not self.unit:
            return [""] * len(times_ns)
        decimals_max = len(str(self.unit_ns)) - 1
        for decimals in (*(digits for digits in (2, 3, 6) if digits < decimals_max), decimals_max):
            texts = [f"{time / self.unit_ns:.{decimals}f} {self.unit}" for time in (0, *times_ns)]
            if len(set(texts)) == len({0, *times_ns}):
                break
        return texts[1:]


UNTIMED: Final = TimeUnit("", 1)
"""Of a file without times."""
