"""Shows the progress of downloads and builds in a pytest session."""

from __future__ import annotations

import functools
import logging
import os
import time
from typing import Final

from kingslayer.harness.plugin import options
from kingslayer.text.printable import visible

FIRST_REMINDER_S: Final = 60.0
"""A slow step is named again at this age, and then each time that its age has doubled."""


class Downloads(logging.Handler):
    """A log handler that prints download and build progress, and warnings about containers and descriptions.

    It writes to a copy of stderr, because pytest captures the output of tests and fixtures.
    """

    def __init__(self, *, repeats: bool = True) -> None:
        super().__init__(logging.INFO)
        self._repeats = repeats
        self._printed: set[str] = set()
        self._reminders_s: dict[float, float] = {}  # by the start of a step
        self._stderr = os.dup(2)

    @classmethod
    @functools.cache
    def show(cls) -> None:
        """Install the handler, once per process."""
        logging.getLogger("kingslayer.clusters.packages").setLevel(logging.INFO)
        for name in ("kingslayer.clusters.packages", "kingslayer.harness.sandboxes.engine"):
            logging.getLogger(name).addHandler(cls())
        for name in ("kingslayer.clusters.systems.described", options.__name__):  # each test reads these files again
            logging.getLogger(name).addHandler(cls(repeats=False))

    def emit(self, record: logging.LogRecord) -> None:
        """Print a log record. Without `repeats`, print each message only once."""
        message = record.getMessage()
        # A record with `since_s` is a reminder of a slow step. Print it only each time the step's age has doubled.
        if since_s := getattr(record, "since_s", None):
            age_s = time.monotonic() - since_s
            if age_s < self._reminders_s.get(since_s, FIRST_REMINDER_S):
                return
            self._reminders_s[since_s] = 2 * age_s
            message += f" ({age_s / 60:.0f} min)"

        if self._repeats or message not in self._printed:
            self._printed.add(message)
            os.write(self._stderr, f"cluster: {visible(message)}\n".encode())
