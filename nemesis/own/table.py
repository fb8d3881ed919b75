"""The table in which families are looked up: the built-in ones, and the own faults of the system at hand."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, MutableMapping
from contextlib import contextmanager

from kingslayer.nemesis.family import Family


class Families(MutableMapping[str, Family]):
    """Fault families by name, the built-in ones first.

    Own faults never accumulate: `use` replaces them, so two systems may give one name different meanings. A night plans
    the runs of several systems in threads, so each thread has its own. A thread that has chosen none, such as that of
    an experiment's event loop, sees those of the main thread.

    Attributes:
        of_test: the faults that the running test has passed as functions.
    """

    def __init__(self, built_in: dict[str, Family]) -> None:
        self.built_in = built_in
        self.of_test: dict[str, Family] = {}
        self._of_main_thread: Mapping[str, Family] = {}
        self._of_thread = threading.local()

    @property
    def own(self) -> Mapping[str, Family]:
        """The own faults that this thread sees."""
        return {**self._chosen(), **self.of_test}

    def use(self, own: Mapping[str, Family]) -> None:
        """Replace this thread's own faults."""
        self._of_thread.own = own
        if threading.current_thread() is threading.main_thread():
            self._of_main_thread = own

    @contextmanager
    def restored(self) -> Iterator[None]:
        """Undo the block's calls of `use`."""
        before = self._chosen()
        try:
            yield
        finally:
            self.use(before)

    def unasked(self) -> dict[str, Family]:
        """Return the families that `all`, the suite and hunts consider. The others must be named."""
        return {name: family for name, family in self.items() if not (family.is_own and family.why_not_in_all)}

    def _chosen(self) -> Mapping[str, Family]:
        return getattr(self._of_thread, "own", self._of_main_thread)

    def __getitem__(self, name: str) -> Family:
        return self.built_in.get(name) or self.own[name]

    def __iter__(self) -> Iterator[str]:
        return iter([*self.built_in, *self.own])

    def __len__(self) -> int:
        return len(self.built_in) + len(self.own)

    def __setitem__(self, name: str, family: Family) -> None:
        self.built_in[name] = family

    def __delitem__(self, name: str) -> None:
        del self.built_in[name]
