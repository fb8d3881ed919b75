"""The workload `set`: clients add unique elements to sets and read the sets. The order of the elements does not
matter."""

from __future__ import annotations

from kingslayer.workloads.data.append import AppendWorkload
from kingslayer.workloads.workload import Traits


class SetWorkload(AppendWorkload):
    """Half of the operations add a unique integer to a set, and half read the set, which is stored as in `append`."""

    name = "set"
    model = name
    keys = name
    summary = "clients add unique elements to sets and read them; no element may be lost or come from nowhere"
    traits = Traits(stores=("add",))
    append = "add"
