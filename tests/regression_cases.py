"""Writes regression cases for tests."""

from pathlib import Path

from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import Found, RegressionCase, write_case

DOUBLE_GRANT = Bug(promises=("lock.exclusion",), kinds=("double grant",))
SURE = Found(hits=10, tries=10, shrunk=True)


def written(config, faults="", *, bug=DOUBLE_GRANT, found=SURE, known="", name="bug"):
    """Write a case below the current folder, and return its path."""
    case = RegressionCase(Path("regressions", f"{name}.case.toml"), bug, config, found, known)
    return write_case(case, faults, ["A bug."])
