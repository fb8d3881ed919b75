"""Records simulated runs of server.py, and judges changed copies of their histories."""

import shutil
import sys
import types
from pathlib import Path
from uuid import uuid4

import msgspec

from kingslayer import RunConfig
from kingslayer.api.system_info import info_of
from kingslayer.clusters.systems.described.system import system_class
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.judging.promised import promises_of
from kingslayer.harness.run.judge import judge
from kingslayer.harness.subjects import criteria_of
from kingslayer.history.history import History
from kingslayer.promises.standing import PromiseRun, standings
from tests.support.flips.forms import WORKLOADS

PLAYS = {
    "life cycles": ((), {"cycles": "all"}),
    "races": ((), {"cycles": "races"}),
    "load": (("pause", "kill"), {"cycles": "no"}),
    "scripts across faults": (("kill",), {"cycles": "faults"}),
}
"""The kinds of runs in the suite, each with its faults and options."""


def system_of(form, folder):
    """Write a form's project into a new folder, and return the class of its simulated system."""
    name = f"flipped_{uuid4().hex}"
    project = Path(folder, name)
    project.mkdir(parents=True)
    shutil.copy(Path(__file__).with_name("server.py"), project)
    (project / "kingslayer.toml").write_text(form.text())

    module = sys.modules[name] = types.ModuleType(name)
    module.__file__ = str(project / "kingslayer.toml")
    module.System = type("System", (system_class(module.__file__),), {"backends": ("simulated",), "__module__": name})
    return module.System


class Recorded:
    """One run of a form."""

    def __init__(self, form, play, seed, folder):
        self.form = form
        self.folder = folder
        faults, options = PLAYS[play]
        config = RunConfig(
            system=f"{system_of(form, folder).__module__}:System",
            workload=WORKLOADS[form.facet],
            options={} if form.facet == "register" else options,
            nemesis=faults,
            seed=seed,
            backend="simulated",
            nodes=1,
            rate=20.0,
            time_limit_s=10.0,
            interval_s=2.0,
        )
        result = testbeds.run(config, Path(folder, "store"), has_report=False)
        self.summary = result.summary
        self.record = result.folder.record()
        self.history = result.folder.history()

    def criteria(self, form=None):
        """Return the criteria of this run, or those that it would have with another form of its description."""
        record = self.record
        if form:
            config = record.config
            system = system_of(form, self.folder)(config.version, config.options)
            features = info_of(system).features_of(form.facet)
            promises = promises_of(system, config, [config.workload], {}, features)
            changes = {"features": features, "promises": promises, "without": info_of(system).withdrawn()}
            record = msgspec.structs.replace(record, expected=msgspec.structs.replace(record.expected, **changes))
        return criteria_of(record)

    def judged(self, events, criteria):
        """Return the summary of other events, and how each promise stands by its name."""
        given = criteria._asdict()
        summary = judge(History(events), given.pop("checkers")(), **given)
        rows = standings([PromiseRun(self.record.config.workload, summary)], {})
        return summary, {row.promise.name: row for row in rows}
