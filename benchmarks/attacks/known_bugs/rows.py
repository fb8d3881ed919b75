"""The rows of bugs.toml, and the test whether an anomaly fits the cause of a row's bug."""

import re
from contextlib import suppress
from pathlib import Path

import msgspec

from kingslayer.api.errors import HistoryError
from kingslayer.harness.bugs.published import explanation
from kingslayer.harness.bugs.signatures import Signature, has_tag, tags_before
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.settings_files import read_toml


class Fits(Signature, frozen=True, kw_only=True):
    """A signature with more conditions.

    Attributes:
        says: a regular expression that the summary of the anomaly contains.
        nodes: the cluster has one of these sizes.
        without: no fault with such a tag began before the anomaly.
        log: a regular expression that the log of some node contains.
        no_log: one that no log contains.
    """

    says: str = ""
    nodes: tuple[int, ...] = ()
    without: str = ""
    log: str = ""
    no_log: str = ""

    def are_in(self, outcome):
        """Say whether a run has an anomaly with this signature, which no other published finding explains."""
        config, summary = outcome.config, outcome.summary
        if not (summary.anomalies and summary.store) or config.nodes not in (self.nodes or (config.nodes,)):
            return False
        with suppress(HistoryError):  # somebody has removed the run
            folder = RunFolder(Path(summary.store))
            history = folder.history()
            fitting = (each for each in summary.anomalies if self.fit(each, config, history))
            fitting = (each for each in fitting if re.search(self.says, each.summary))
            fitting = (each for each in fitting if not explanation(each, config, history))
            if any(not has_tag(self.without, tags_before(each, history)) for each in fitting):
                logs = "\n".join(text for of_node in folder.logs().values() for text in of_node.values())
                return bool(re.search(self.log, logs)) and not (self.no_log and re.search(self.no_log, logs))
        return False


class Row(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A published bug.

    Attributes:
        name: the project, and the number of its issue or pull request.
        system: as `kingslayer hunt` takes it. A row has this, a `library`, or neither if nothing can test it.
        options, path: what the system needs: options under which it makes the promise, and folders with its modules.
        library: the name of a package. Its examples in examples/libraries are the search.
        bad, fixed: the versions.
        trigger: what makes the bug show.
        fits: the signature of its cause. For a library, only `says` counts.
        missing: what the search probably lacks to find it.
    """

    name: str
    upstream: str
    system: str = ""
    options: dict[str, str] = {}
    path: tuple[str, ...] = ()
    library: str = ""
    bad: str
    fixed: str
    trigger: str
    fits: Fits
    missing: str = ""


def read_rows():
    """Return all rows."""
    return read_toml(Path(__file__).with_name("bugs.toml"), dict[str, list[Row]])["bug"]
