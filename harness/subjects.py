"""What a run can test: a cluster, a library, a job queue or a Maelstrom program. No subject imports another.

The tables load a subject by its name, so that sessions, `shrink` and `check` need not know which ones exist.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol

from kingslayer.api.errors import HistoryError
from kingslayer.border import ByName
from kingslayer.options.config import RunConfig, RunRecord
from kingslayer.options.option import Option

if TYPE_CHECKING:
    from kingslayer.harness.run.judge import Criteria
    from kingslayer.harness.run.observer import Observer, Result

Launch = Literal["command", "warm process", "test"]
"""How a run is done: by its command line, in a process that does many simulated runs, or by the user's own test."""


class SubjectKind(ABC):
    """One kind of subject. Its methods take the configuration of a run.

    Attributes:
        has_workers: whether its nodes are workers, which are its clients, too.
        has_leader: whether faults can aim at the node that leads, or at the worker that holds something.
    """

    has_workers = False
    has_leader = True

    @abstractmethod
    def check(self, config: RunConfig) -> None:
        """Check that the run is possible, as far as that is known without starting anything.

        Raises:
            UsageError: it is not.
            ClusterError: no backend works.
        """

    @abstractmethod
    def launch(self, config: RunConfig) -> Launch:
        """Return how the run is done."""

    @abstractmethod
    def node_names(self, config: RunConfig) -> list[str]:
        """Return the nodes that its faults can name."""

    def entry_point(self, config: RunConfig) -> str:
        """Return what the user named for the run to start: a system, a program, or the file of a test."""
        return config.system

    def is_exclusive(self, config: RunConfig) -> bool:
        """Return whether it uses machines or servers of the user's, which serve one run at a time."""
        return False

    def respelled(self, config: RunConfig) -> RunConfig:
        """Return a configuration whose fields were changed, with a replay line that fits them."""
        return config


SUBJECTS: Final = ByName[SubjectKind](
    {
        "cluster": "kingslayer.harness.cluster.kind:KIND",
        "maelstrom": "kingslayer.addons.maelstrom.kind:KIND",
        "library": "kingslayer.addons.libraries.shared.kind:KIND",
        "jobs": "kingslayer.addons.libraries.shared.kind:KIND",
    }
)


def kind_of(config: RunConfig) -> SubjectKind:
    """Return the kind of a run's subject.

    Raises:
        HistoryError: this release does not know it.
    """
    if config.subject not in SUBJECTS:
        what = f"the stored run is of the kind {config.subject!r}, which this version of kingslayer does not know"
        raise HistoryError(what, "use a newer kingslayer")
    return SUBJECTS[config.subject]


def is_simulated(config: RunConfig) -> bool:
    """Return whether a run is a cluster in virtual time."""
    return kind_of(config).launch(config) == "warm process"


CRITERIA: Final = ByName[Callable[[RunRecord], "Criteria"]](
    {
        "cluster": "kingslayer.harness.cluster.judging.criteria:criteria",
        "maelstrom": "kingslayer.addons.maelstrom.criteria:criteria",
        "library": "kingslayer.addons.libraries.library.criteria:criteria",
        "jobs": "kingslayer.addons.libraries.jobs.criteria:criteria",
    }
)
"""By subject. They are apart from SUBJECTS, so that a check loads no code that starts a run."""


def criteria_of(record: RunRecord) -> Criteria:
    """Return what a stored run is judged by.

    Raises:
        HistoryError: this release does not know its kind of subject.
    """
    kind = record.config.subject
    if kind not in CRITERIA:
        raise HistoryError(
            f"the stored run is of the kind {kind!r}, which this version of kingslayer does not know",
            "use a newer kingslayer",
        )
    return CRITERIA[kind](record)


class DescribedRun(Protocol):
    """The one run that a description asks for."""

    @property
    def check(self) -> str:
        """What the run checks, such as "lock"."""

    def run(self, store: Path, observer: Observer) -> Result:
        """Do the run, and return its result whatever the verdict is."""

    def test(self, store: Path, observer: Observer) -> None:
        """Do the run, and raise AnomalyFound or Inconclusive unless it is valid."""


DescriptionReader = Callable[[str, Mapping[str, Any], Callable[[Option], str]], DescribedRun]
"""Takes the file, the values of the options that the user gave, and a function that names an option in errors."""

DESCRIPTIONS: Final = ByName[DescriptionReader]({"workers": "kingslayer.addons.libraries.described:Described"})
"""By the table that marks such a description."""
