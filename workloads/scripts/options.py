"""The options that say which scripts a run plays."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final

from kingslayer.api.errors import UsageError
from kingslayer.history.op import SCRIPT
from kingslayer.history.scripts import faults_in, given_in

CYCLES: Final = "cycles"
ONLY_CYCLE: Final = "only_cycle"
"""The option that limits the scripts to one life cycle, such as "release when finished"."""


class Mode(StrEnum):
    """The values of the option `cycles`; see docs/reference-workloads.md."""

    NO = "no"
    SOME = "some"
    ALL = "all"
    RACES = "races"
    FAULTS = "faults"
    FAULTS_UNDER_LOAD = "faults-under-load"


AWAITED: Final = (Mode.ALL, Mode.RACES)
"""With these, a run without faults lasts until each script has been played."""
ACROSS_FAULTS: Final = (Mode.FAULTS, Mode.FAULTS_UNDER_LOAD)
"""With these, each fault is a step of the scripts."""
SCRIPT_OPTIONS: Final = {CYCLES: tuple(mode.value for mode in Mode), ONLY_CYCLE: (), SCRIPT: ()}


def mode_in(options: Mapping[str, Any]) -> Mode:
    """Return the option `cycles`, or the mode that a given script needs.

    Raises:
        UsageError: its value is not allowed, or does not go with `only_cycle`.
    """
    value = options.get(CYCLES, Mode.NO)
    if value not in SCRIPT_OPTIONS[CYCLES]:
        raise UsageError(f"{CYCLES}={value} is not valid", f"choose one of {', '.join(Mode)}")
    if ONLY_CYCLE in options and value in (Mode.RACES, *ACROSS_FAULTS):
        raise UsageError(f"{ONLY_CYCLE} does not work with {CYCLES}={value}", "remove one of the two options")

    scripts = given_in(options)
    if not scripts:
        return Mode(value)
    if not faults_in(scripts[0]):
        return Mode.ALL
    return Mode(value) if value in ACROSS_FAULTS else Mode.FAULTS
