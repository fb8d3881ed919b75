"""Descriptions of other subjects than a cluster. `kingslayer run` and pytest both run them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from kingslayer.border import ByName
from kingslayer.options.option import Option

if TYPE_CHECKING:
    from kingslayer.harness.run.observer import Observer, Result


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
