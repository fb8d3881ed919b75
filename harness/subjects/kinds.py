"""What campaigns, nights and `shrink` need to know about a subject, without knowing which one it is."""

from __future__ import annotations

from abc import ABC, abstractmethod
from importlib import import_module
from typing import Final, Literal

from kingslayer.api.errors import HistoryError
from kingslayer.options.config import RunConfig

Launch = Literal["command", "warm process", "test"]
"""How a run is done: by its command line, in a process that does many simulated runs, or by the user's own test."""

_KINDS: Final = {
    "cluster": "harness.subjects.cluster",
    "maelstrom": "addons.maelstrom",
    "library": "addons.libraries.shared",
    "jobs": "addons.libraries.shared",
}
"""For each subject, the package whose module `kind` has its KIND."""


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

    def is_exclusive(self, config: RunConfig) -> bool:
        """Return whether it uses machines or servers of the user's, which serve one run at a time."""
        return False

    def respelled(self, config: RunConfig) -> RunConfig:
        """Return a configuration whose fields were changed, with a replay line that fits them."""
        return config


def kind_of(config: RunConfig) -> SubjectKind:
    """Return the kind of a run's subject.

    Raises:
        HistoryError: this release does not know it.
    """
    if config.subject not in _KINDS:
        what = f"the stored run is of the kind {config.subject!r}, which this version of kingslayer does not know"
        raise HistoryError(what, "use a newer kingslayer")
    found: SubjectKind = import_module(f"kingslayer.{_KINDS[config.subject]}.kind").KIND
    return found


def is_simulated(config: RunConfig) -> bool:
    """Return whether a run is a cluster in virtual time."""
    return kind_of(config).launch(config) == "warm process"
