"""The fixture `containers`."""

from __future__ import annotations

import pytest

from kingslayer.addons.containers.api import Containers


def create(request: pytest.FixtureRequest) -> Containers:
    """Return the fixture's value, which is closed after the test."""
    __tracebackhide__ = True
    containers = Containers()
    request.addfinalizer(containers.close)
    return containers
