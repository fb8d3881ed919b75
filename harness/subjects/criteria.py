"""Finds what a stored run is judged by, from the kind of its subject."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from kingslayer.api.errors import HistoryError
from kingslayer.border import ByName
from kingslayer.harness.run.judge import Criteria
from kingslayer.options.config import RunRecord

CRITERIA: Final = ByName[Callable[[RunRecord], Criteria]](
    {
        "cluster": "kingslayer.harness.subjects.cluster.judging.criteria:criteria",
        "maelstrom": "kingslayer.addons.maelstrom.criteria:criteria",
        "library": "kingslayer.addons.libraries.library.criteria:criteria",
        "jobs": "kingslayer.addons.libraries.jobs.criteria:criteria",
    }
)
"""By subject. They are apart from kinds.SUBJECTS, so that a check loads no code that starts a run."""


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
