"""Finds what a stored run is judged by, from the kind of its subject."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

from kingslayer.api.errors import HistoryError
from kingslayer.harness.run.judge import Criteria

if TYPE_CHECKING:
    from kingslayer.options.config import RunRecord

SUBJECTS: Final = {
    "cluster": "kingslayer.harness.subjects.cluster.judging.criteria",
    "maelstrom": "kingslayer.addons.maelstrom.criteria",
    "library": "kingslayer.addons.libraries.library.criteria",
    "jobs": "kingslayer.addons.libraries.jobs.criteria",
}
"""The module with the function `criteria`, by kind of subject. A check loads only the one that it needs."""


def criteria_of(record: RunRecord) -> Criteria:
    """Return what a stored run is judged by.

    Raises:
        HistoryError: this release does not know its kind of subject.
    """
    kind = record.config.subject
    if kind not in SUBJECTS:
        raise HistoryError(
            f"the stored run is of the kind {kind!r}, which this version of kingslayer does not know",
            "use a newer kingslayer",
        )
    found: Criteria = import_module(SUBJECTS[kind]).criteria(record)
    return found
