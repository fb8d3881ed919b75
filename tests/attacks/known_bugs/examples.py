"""The search for a bug of a library: the tests of the example that pins its version."""

import json
import re
import resource
import subprocess
import sys
from typing import NamedTuple
from xml.etree import ElementTree

from kingslayer.errors import ClusterError, UsageError
from tests.source import ROOT

EXAMPLES = ROOT / "examples" / "libraries"


class Tests(NamedTuple):
    """What the tests of an example said if they did not pass, and their processor time."""

    messages: list[str]
    minutes: float

    def show(self, row):
        """Say whether an anomaly fits the cause of a row's bug."""
        return any(re.search(row.fits.says, each) for each in self.messages)


def tests_of(row, version, store, may_run):
    """Return the result of the example that pins a version; None if it is not stored, and may not be run.

    Raises:
        HarnessError: there is no such example, or its tests cannot run.
    """
    pin = f"{row.library}=={version}"
    found = [path for path in sorted(EXAMPLES.glob("*/requirements*.txt")) if pin in path.read_text().split()]
    if not found:
        raise UsageError("no example pins this version")
    stored, junit = (store.resolve() / f"{row.library}-{version}.{suffix}" for suffix in ("json", "xml"))
    if may_run and not stored.exists():
        junit.unlink(missing_ok=True)
        before_s = _processor_s()
        argv = [sys.executable, EXAMPLES / "run.py", found[0].relative_to(EXAMPLES), "--", f"--junitxml={junit}"]
        subprocess.run(argv, check=False)
        if not junit.exists():
            raise ClusterError(f"{pin} cannot be installed")
        cases = ElementTree.parse(junit)
        if error := next((each.get("message") for each in cases.iter("error")), None):
            raise ClusterError(error)
        messages = [each.get("message", "") for tag in ("failure", "skipped") for each in cases.iter(tag)]
        stored.write_text(json.dumps([messages, (_processor_s() - before_s) / 60]))
    return Tests(*json.loads(stored.read_text())) if stored.exists() else None


def _processor_s():
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
