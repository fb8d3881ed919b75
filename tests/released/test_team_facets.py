"""The facet `tasks=team` on a system that was written for an earlier release."""

import pytest

from kingslayer.harness.subjects.cluster.clients.adapters import facet_factory


def test_a_system_without_a_keyspace_gets_its_own_tasks():
    """The fallback to a system's own tasks is deprecated, and a system without tasks has no such facet."""
    own = object()
    with pytest.warns(DeprecationWarning, match="'keyspace'"):
        assert facet_factory({"tasks": own, "register": None, "leases": None}, "tasks=team") is own
    assert facet_factory({"register": None, "leases": None}, "tasks=team") is None
