"""The choice of versions and options, and the error if a client library is missing."""

from __future__ import annotations

import sys
from types import SimpleNamespace
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.shared.choices import choose, choose_version
from kingslayer.harness.cluster.registry import find_system
from tests.wording import gives

LIBRARIES = {"etcd": "grpc", "zookeeper": "kazoo", "nats": "nats", "redis": "redis"}


def without(library: str, package: str, patch: pytest.MonkeyPatch) -> None:
    """Make a library impossible to import, and forget the modules that have imported it."""
    for name in list(sys.modules):
        if name == library or name.startswith((f"{library}.", f"{package}.")):
            patch.delitem(sys.modules, name)
    patch.setitem(sys.modules, library, None)


@pytest.mark.parametrize(("name", "library"), LIBRARIES.items())
def test_a_library_that_is_missing_is_named_with_what_installs_it(
    name: str, library: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Making a facet names the missing library and how to install it. The system itself works without it."""
    facets = find_system(name)("", {}).facets
    without(library, f"kingslayer.clusters.systems.{name}", monkeypatch)
    node: Any = SimpleNamespace(ip="127.0.0.1", name="n1")
    for make in facets.values():
        with pytest.raises(UsageError, match=rf"No module named '{library}") as missing:
            make(node, {})
        assert f"pip install '{library}" in missing.value.hint


def test_choices_are_held_to_what_there_is(wording) -> None:
    """Without a choice, the newest version and the first value are taken; a wrong one names the right ones."""
    versions, reads = ("1.0", "2.0"), ("strong", "weak")
    assert [choose_version(version, versions, "db") for version in ("", "1.0")] == ["2.0", "1.0"]
    with wording.raises(UsageError, "db", "3.0") as wrong:
        choose_version("3.0", versions, "db")
    assert gives(wrong.value.hint, *versions)
    assert [choose("reads", options, reads, "db") for options in ({}, {"reads": "weak"})] == ["strong", "weak"]
    with wording.raises(UsageError, "reads=odd", "db"):
        choose("reads", {"reads": "odd"}, reads, "db")
