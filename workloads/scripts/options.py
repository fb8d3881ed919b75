"""The options that say which scripts a run plays."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final

from kingslayer.api.errors import UsageError
from kingslayer.history.op import SCRIPT
from kingslayer.history.scripts import faults_in, given_in
from kingslayer.options.conditions import CONDITIONS

CYCLES: Final = "cycles"
ONLY_CYCLE: Final = "only_cycle"
"""The option that limits the scripts to one life cycle, such as "release when finished"."""
SCRIPT_LENGTH: Final = "script_length"
"""The option that multiplies the greatest number of steps of a drawn script."""
LENGTHS: Final = tuple(str(factor) for factor in range(1, 9))


class Mode(StrEnum):
    """The values of the option `cycles`."""

    NO = "no"
    """No scripts. This is the default with faults, unless a scenario says otherwise."""
    SOME = "some"
    """[Life cycles](#life-cycles), after 5 s of usual load.

    This is the default without faults. Unless you set a time limit, the run lasts until each was played.
    """
    ALL = "all"
    """Life cycles, as in the suite's `test_life_cycles`.

    Without faults, the run is UNKNOWN if one was not played, except for *about to expire*, *long expired* and *taken
    again*.
    """
    RACES = "races"
    """[Races, reuse and crowds](#races-reuse-and-crowds), as in the suite's `test_races`."""
    FAULTS = "faults"
    """Scripts [across each fault](#a-fault-as-a-step). A crash comes without other load."""
    FAULTS_UNDER_LOAD = "faults-under-load"
    """The same, but half of the clients keep up the usual load, and no script crosses two faults."""


AWAITED: Final = (Mode.ALL, Mode.RACES)
"""With these, a run without faults lasts until each script has been played."""
ACROSS_FAULTS: Final = (Mode.FAULTS, Mode.FAULTS_UNDER_LOAD)
"""With these, each fault is a step of the scripts."""
SCRIPT_OPTIONS: Final = {
    CYCLES: tuple(mode.value for mode in Mode),
    ONLY_CYCLE: (),
    SCRIPT: (),
    SCRIPT_LENGTH: LENGTHS,
    CONDITIONS: (),
}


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


def length_in(options: Mapping[str, Any]) -> int:
    """Return the option `script_length`. Raise UsageError if its value is not allowed."""
    value = str(options.get(SCRIPT_LENGTH, 1))
    if value not in LENGTHS:
        raise UsageError(f"{SCRIPT_LENGTH}={value} is not valid", f"give a whole number from 1 to {LENGTHS[-1]}")
    return int(value)
