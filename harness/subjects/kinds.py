"""What campaigns, nights and `shrink` need to know about a subject, without knowing which one it is."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Final, Literal

from kingslayer.api.errors import HistoryError
from kingslayer.border import ByName
from kingslayer.options.config import RunConfig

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
        "cluster": "kingslayer.harness.subjects.cluster.kind:KIND",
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
