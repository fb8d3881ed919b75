"""The search for a bug of a library: the tests of the example that pins its two versions."""

import json
import re
import resource
import subprocess
import sys
from typing import NamedTuple
from xml.etree import ElementTree

from kingslayer.api.errors import ClusterError, UsageError
from tests.source import ROOT

EXAMPLES = ROOT / "examples" / "libraries"
SKIPPED = "skipped[@type='pytest.skip']"


class Tests(NamedTuple):
    """The anomalies that the tests of an example found, each after its test's name, and their processor time."""

    messages: list[str]
    minutes: float

    def show(self, row):
        """Say whether an anomaly fits the cause of a row's bug."""
        return any(re.search(row.fits.says, each) for each in self.messages)


def pins_of(row):
    """Return the file of requirements of each version, from the example that pins both.

    Raises:
        UsageError: there is no such example.
    """
    for folder in sorted(EXAMPLES.iterdir()):
        files = {pin: path for path in folder.glob("requirements*.txt") for pin in path.read_text().split()}
        found = {version: files.get(f"{row.library}=={version}") for version in (row.bad, row.fixed)}
        if all(found.values()):
            return found
    raise UsageError("no example pins both versions")


def anomalies_in(junit):
    """Return the anomalies in a report of pytest, such as "test_lock: double grant".

    Raises:
        ClusterError: a test is broken, or all are skipped. That makes no version clean.
    """
    found = []
    cases = [each for each in ElementTree.parse(junit).iter("testcase") if each.find(SKIPPED) is None]
    if not cases:
        raise ClusterError("no test of the example has run")
    for case in cases:
        for end in (each for each in case if each.tag in ("error", "failure", "skipped")):
            said = end.get("message", "").partition("\n")[0]
            if end.get("type") == "pytest.xfail" or "AnomalyFound: " in said:
                found.append(f"{case.get('name')}: {said.rpartition('AnomalyFound: ')[2]}")
            elif "DID NOT RAISE" not in said:  # a valid run, where an anomaly was expected
                raise ClusterError(f"{case.get('name')}: {said}")
    return found


def tests_of(row, version, store, may_run):
    """Return the result of the example that pins a version; None if it is not stored, and may not be run.

    Raises:
        HarnessError: there is no such example, or its tests cannot run.
    """
    pin, pins = f"{row.library}=={version}", pins_of(row)[version]
    stored, junit = (store.resolve() / f"{row.library}-{version}.{suffix}" for suffix in ("json", "xml"))
    if may_run and not stored.exists():
        junit.unlink(missing_ok=True)
        before_s = _processor_s()
        argv = [sys.executable, EXAMPLES / "run.py", pins.relative_to(EXAMPLES), "--", f"--junitxml={junit}"]
        subprocess.run(argv, check=False)
        if not junit.exists():
            raise ClusterError(f"{pin} cannot be installed")
        stored.write_text(json.dumps([anomalies_in(junit), (_processor_s() - before_s) / 60]))
    return Tests(*json.loads(stored.read_text())) if stored.exists() else None


def _processor_s():
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
