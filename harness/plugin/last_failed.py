"""Remembers the draw of each failed test, so that `--lf`, `--ff` and `--stepwise` repeat the very same run."""

from __future__ import annotations

from typing import Final

import pytest

from kingslayer.harness.plugin import handed_in, options
from kingslayer.harness.session.suite.plan import Draw

_SEEDS: Final = "kingslayer/seeds"
"""The key in pytest's cache that has the seed of each failed test."""
_LENGTHS: Final = "kingslayer/script-lengths"
"""The key that has the script length of each failed further run, by its seed and its test."""


class LastFailed:
    """The failed tests in pytest's cache.

    Attributes:
        repeated: the tests that have failed before, if the session asks for them.
        reruns: their draws, the most recent failure last. It is empty if the user gives a seed.
    """

    def __init__(self) -> None:
        self.repeated: set[str] = set()
        self.reruns: dict[str, Draw] = {}
        self._failed: dict[str, Draw] = {}
        self._of_pytest: dict[str, bool] = {}

    def load(self, config: pytest.Config) -> None:
        """Read the failures of earlier sessions."""
        cache = getattr(config, "cache", None)
        if cache is None:
            return
        lengths = cache.get(_LENGTHS, {})
        for test, seed in cache.get(_SEEDS, {}).items():
            self._failed[test] = Draw(seed, lengths.get(f"{seed} {test}", 1))
        # This is pytest's own dict. A test that is added to it counts as failed in the next `--lf`.
        self._of_pytest = getattr(config.pluginmanager.get_plugin("lfplugin"), "lastfailed", {})

        if any(getattr(config.option, name, False) for name in ("lf", "failedfirst", "stepwise")):
            self.repeated = {*self._failed, *cache.get("cache/lastfailed", {})}
            if options.value(config, "--cluster-seed") is None:
                self.reruns = dict(self._failed)

    def note(self, report: pytest.TestReport, of_session: Draw) -> None:
        """Remember the draw of a failed test, and forget it once the test passes.

        The report of `test_further_seeds` has `failed_draws`: for each test, its first further run that failed.
        """
        if further := getattr(report, "failed_draws", None):
            # If a test has failed by itself, `--lf` must repeat that failure.
            self._failed = {test: Draw(*draw) for test, draw in further.items()} | self._failed
            self._of_pytest.update(dict.fromkeys(further, True))
        elif report.when == "call" and not report.skipped:
            self._failed.pop(report.nodeid, None)
            if report.failed and handed_in.of_report(report).runs:
                self._failed[report.nodeid] = self.reruns.get(report.nodeid, of_session)

    def save(self, config: pytest.Config) -> None:
        """Store the failures for the next session."""
        cache = getattr(config, "cache", None)
        if cache and not options.is_xdist_worker(config):
            cache.set(_SEEDS, {test: draw.seed for test, draw in self._failed.items()})
            cache.set(_LENGTHS, {f"{draw.seed} {test}": draw.script_length for test, draw in self._failed.items()})
