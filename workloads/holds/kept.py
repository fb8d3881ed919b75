"""The smallest script across a fault: a long hold before it, and one probe after it."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.locks.kept import KEPT, KeptHolds
from kingslayer.history.op import Call
from kingslayer.workloads.holds.operations import line
from kingslayer.workloads.holds.source import HoldScripts
from kingslayer.workloads.scripts.script import ANY, Script, script
from kingslayer.workloads.workload import Workload, one_change


class KeptScript(NamedTuple):
    """The script of a kept hold, and the checker of its evidence."""

    source: HoldScripts
    checker: KeptHolds

    @property
    def before_fault(self) -> Script:
        """The step that gets the hold."""
        return script(line("a", self.source.by_role.take, "ttl=long"), prefix=KEPT)

    @property
    def after_fault(self) -> Script:
        """The step in which an observer, a rival or a renewal shows whether the hold still exists."""
        operations = self.source.by_role
        return script(line(ANY, operations.look) or operations.rival(ANY) or line(ANY, operations.renew))


def kept_script_of(workload: Workload) -> KeptScript | None:
    """Return the script of a workload whose holds must survive a restart, and whose service has spare keys."""
    kept = getattr(workload, "kept", None)
    return kept if isinstance(kept, KeptScript) else None


def spare_hold(workload: Workload, key: str) -> Call | None:
    """Return a request for a hold on a key that no client uses; None if the workload keeps no holds."""
    change = one_change(workload) if kept_script_of(workload) else None
    return replace(change, key=key) if change else None
