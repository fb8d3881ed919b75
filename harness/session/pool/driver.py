"""Ends a search for a failing run if no run works at all."""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.harness.session.outcome import Outcome

GIVE_UP_AFTER: Final = 8
"""A search for a failing run is aborted if its first GIVE_UP_AFTER runs all end with the verdict "error"."""


class SearchAborted(ClusterError):
    """Raised to abort a search for a failing run, because its first runs all ended with the verdict "error"."""


def unless_hopeless(outcomes: Iterable[Outcome]) -> Generator[Outcome]:
    """Yield the outcomes of a search.

    Raises:
        SearchAborted: the first GIVE_UP_AFTER runs were all errors.
    """
    errors = 0
    for count, outcome in enumerate(outcomes, 1):
        yield outcome

        errors += outcome.summary.verdict == "error"
        if errors == count == GIVE_UP_AFTER:
            what = f"the first {errors} runs all ended with an error, such as: {outcome.summary.error}"
            hint = f"to see the error in full, run one of them by itself: {outcome.config.command()}"
            raise SearchAborted(what, hint)
