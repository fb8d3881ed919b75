"""The clocks of history files: their units, one history from several files, and the tolerance between timestamps."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.identities import ClientNumbers
from kingslayer.addons.histories.records import INVOKE, DistinctValues, Records
from kingslayer.api.errors import HistoryError
from kingslayer.formats.times import NUMBER, PERIODS_NS, UNITS_NS
from kingslayer.history.columns import ABSENT, Numbering

_RECENT_NS: Final = (1.4e18, 2.2e18)  # since 1970: the years 2014 to 2039


def set_unit(records: Records, unit: str, needed_by: str) -> None:
    """Convert the times of a file to true nanoseconds.

    Args:
        unit: one of UNITS_NS; "" if the user gave none.
        needed_by: what is compared with the times, for messages.

    Raises:
        HistoryError: an event has no time, or the unit is unknown.
    """
    if not records.are_timed():
        place = records.place(int(np.argmax(records.time == MISSING)))
        raise place.error(f"{needed_by} needs a time for each event", "name the field, as in --rename ts=time")
    if records.time_form != NUMBER or not len(records) or (records.unit_ns and not unit):
        return

    first = int(records.time.min())
    last = int(records.time.max())
    unix_time_units = (ns for ns in UNITS_NS.values() if _RECENT_NS[0] < first * ns <= last * ns < _RECENT_NS[1])
    # Jepsen writes numbered events with times in ns. In that unit, 10**8 is a history of 0.1 s.
    is_of_jepsen = not records.has_spans and np.all(records.number != MISSING) and last - first > 10**8
    if unit:
        unit_ns = UNITS_NS[unit]
    elif is_of_jepsen:
        unit_ns = 1
    else:
        unit_ns = next(unix_time_units, 0)
    if not unit_ns:
        reason = f"{records.path}: {needed_by} needs the unit of the times, which run from {first} to {last}"
        raise HistoryError(reason, "add --time-unit s, or ms, us or ns")

    old_unit_ns = records.unit_ns or 1
    if max(-first, last) * unit_ns // old_unit_ns >= 2**62:
        raise HistoryError(f"{records.path}: the times are too large for --time-unit {unit}", "choose a smaller unit")
    # Scale up or down in integers. At least one of the two factors is 1.
    records.time = records.time * max(unit_ns // old_unit_ns, 1) // max(old_unit_ns // unit_ns, 1)
    records.unit_ns = unit_ns


def assumed_unit(files: Sequence[Records]) -> list[str]:
    """Return a remark if the times of a file have a fraction and are not Unix times, so that their unit is assumed."""
    for file in files:
        if file.has_fractions and not _RECENT_NS[0] < int(file.time.max()) < _RECENT_NS[1]:
            unit = next("seconds" if name == "s" else name for name, ns in UNITS_NS.items() if ns == file.unit_ns)
            return [f"the times were assumed to be {unit}; if they are not, give their unit, as in --time-unit ms"]
    return []


def refuse_wraparound(records: Records) -> None:
    """Raise HistoryError if times without a date may pass midnight, or those without a year may pass its end."""
    if (period_ns := PERIODS_NS.get(records.time_form)) and 2 * int(records.time.max()) > period_ns:
        reason = f"{records.path}: each time is {records.time_form}, and they are too far apart to tell their order"
        raise HistoryError(reason, "write times like 2025-01-31T23:59:59.123456Z")


def joined(files: Sequence[Records], clients: ClientNumbers) -> Records:
    """Return the events of several files as those of one. `set_unit` must have converted their times.

    Raises:
        HistoryError: their times cannot be compared.
    """
    first = files[0]
    if other := next((file for file in files if file.time_form != first.time_form), None):
        reason = f"{other.path}: each time is {other.time_form}, but in {first.path} it is {first.time_form}"
        raise HistoryError(reason, "write the times of all files in the same format")

    values = Numbering(None)
    fs = Numbering()
    names = Numbering()
    origin_ns = min(file.origin_ns for file in files)
    first_rows = [0, *accumulate(map(len, files))]
    parts: list[dict[str, NDArray[Any]]] = []
    for file in files:
        # Translate the file's numbers into the shared numbering. ABSENT is -1, so the last entry maps it to itself.
        new_numbers = np.array([*map(values.number, file.values.items), ABSENT], np.int32)
        part = {name: new_numbers[getattr(file, name)] for name in ("value", "key", "observed", "error")}
        part["f"] = np.array([*map(fs.number, file.fs), ABSENT], np.int32)[file.f]
        part["process"] = clients.renumbered(file, names)
        parts.append(part | {"type": file.type, "time": file.time + (file.origin_ns - origin_ns)})

    def file_of(row: int) -> tuple[Records, int]:
        at = bisect_right(first_rows, row) - 1
        return files[at], row - first_rows[at]

    def of_row(name: str) -> Any:
        """Return a function that passes a joined row on to the method `name` of the file that the row came from."""
        return lambda row: getattr(file_of(row)[0], name)(file_of(row)[1])

    columns: dict[str, Any] = {name: np.concatenate([part[name] for part in parts]) for name in parts[0]}
    columns |= {name: of_row(name) for name in ("line", "members", "node")}
    for flag in ("has_spans", "has_instants", "is_reordered"):
        columns[flag] = any(getattr(file, flag) for file in files)
    files_by_start = [*zip(first_rows, files, strict=False)]
    return replace(
        first,
        path=", ".join(file.path for file in files),
        path_of=lambda row: file_of(row)[0].path,
        number=np.full(first_rows[-1], MISSING),
        names=names.given,
        fs=fs.given,
        values=DistinctValues.of(values),
        triple=next((start + file.triple for start, file in files_by_start if file.triple >= 0), -1),
        outputs={start + row: output for start, file in files_by_start for row, output in file.outputs.items()},
        has_types=all(file.has_types for file in files),
        fields={name for file in files for name in file.fields} if all(file.fields for file in files) else (),
        clients=clients.names,
        origin_ns=origin_ns,
        **columns,
    )


def widen(records: Records, order: NDArray[np.int64], tolerance_ns: int) -> NDArray[np.int64]:
    """Let each operation end later, so that no order rests on less than the tolerance. Return the new order."""
    is_end = records.type != INVOKE
    records.time = records.time + np.where(is_end, tolerance_ns, 0)
    records.number = np.full(len(records), MISSING)
    return order[np.lexsort((is_end[order], records.time[order]))]
