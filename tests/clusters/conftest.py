"""Shared by the tests of simulated processes."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from kingslayer.clusters.backends.simulated import loop


@pytest.fixture(scope="module")
def one_collection() -> Iterator[None]:
    """Collect garbage after the module, and not after each simulation: among all tests, that takes most of a second."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "gc", SimpleNamespace(unfreeze=gc.unfreeze, collect=lambda: 0))
        yield
    gc.collect()
