"""Chooses the length of drawn scripts, and remembers that of each failed further run for `--lf`."""

from __future__ import annotations

from typing import Final

import pytest

from kingslayer.harness.batch.least_evidence import FurtherRun
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.workloads.scripts.options import SCRIPT_LENGTH

SCRIPT_LENGTHS: Final = (2, 4, 8)
"""The further runs of a test take these factors on the length of drawn scripts in turn."""
_LENGTHS: Final = "kingslayer/script-lengths"
"""The key in pytest's cache that has the script length of each failed further run, by its seed and its test."""


class ScriptLengths:
    """The factors on the length of drawn scripts. Without pytest's cache, none outlasts the session."""

    def __init__(self, cluster: ClusterSession, cache: pytest.Cache | None = None) -> None:
        self._cluster = cluster
        self._cache = cache
        self._failed: dict[str, int] = cache.get(_LENGTHS, {}) if cache else {}

    def of(self, run: FurtherRun) -> int:
        """Return a run's factor. Further runs cycle through SCRIPT_LENGTHS; a rerun keeps its failed run's factor."""
        if run.seed_offset:
            return SCRIPT_LENGTHS[(run.seed_offset - 1) % len(SCRIPT_LENGTHS)]
        rerun_seed = self._cluster.rerun_seeds.get(run.test)
        return self._failed.get(f"{rerun_seed} {run.test}", 1)

    def remember(self, run: FurtherRun, seed: int) -> None:
        """Keep the factor of a further run that has failed."""
        self._failed[f"{seed} {run.test}"] = self.of(run)
        self._save()

    def forget(self, test: str) -> None:
        """Drop the stored factor for a test's current seed, if the test now runs with the default script length."""
        has_other_length = test in self._cluster.rerun_seeds or SCRIPT_LENGTH in self._cluster.config.options
        if has_other_length:
            return
        if self._failed.pop(f"{self._cluster.seed_of(test)} {test}", None):
            self._save()

    def _save(self) -> None:
        if self._cache:
            self._cache.set(_LENGTHS, self._failed)
