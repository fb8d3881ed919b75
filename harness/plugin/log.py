"""Passes the messages of runs to pytest.

A message may quote a server. So `visible` escapes its control characters, and `inert` the commands of GitHub Actions.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from kingslayer.harness.plugin import options
from kingslayer.harness.run.observer import Progress, Result
from kingslayer.harness.session.views.github import inert
from kingslayer.text.printable import visible


class PytestLog:
    """Passes a run's messages to pytest's logging. Pytest shows them with a failed test, or live if asked to."""

    _logger = logging.getLogger("kingslayer")
    last_result: Result | None = None

    def __init__(self, on_progress: Callable[[], None] = lambda: None) -> None:
        self._on_progress = on_progress

    def phase(self, text: str) -> None:
        """Log the start of a phase."""
        self._logger.info(inert(visible(text)))

    def progress(self, progress: Progress) -> None:
        """Log the operations so far by outcome, and the active faults."""
        self._on_progress()
        self._logger.info("%s %s", dict(progress.clients), " ".join(progress.faults))

    def warn(self, text: str) -> None:
        """Log a problem."""
        self._logger.warning(inert(visible(text)))

    def verdict(self, result: Result) -> None:
        """Keep the result, in case a timeout ends the run. The test's outcome shows the verdict."""
        self.last_result = result


class StartLog(PytestLog):
    """The log of a session's start. No test could show its warnings, so they go to the terminal."""

    def warn(self, text: str) -> None:
        """Print a warning, once in each session."""
        logging.getLogger(options.__name__).warning("warning: %s", inert(visible(text)))
