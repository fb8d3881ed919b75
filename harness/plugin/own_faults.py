"""Lets runs find the own faults in conftest.py and in the file of the running test."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType

import pytest


@contextmanager
def faults_supplied(config: pytest.Config, item: pytest.Item | None = None) -> Iterator[None]:
    """Supply the faults of a test's file and of the conftest.py files above it. Without a test: of those loaded."""
    modules = [plugin for plugin in config.pluginmanager.get_plugins() if _is_conftest_of(plugin, item)]
    if module := getattr(item, "module", None):
        modules.append(module)

    # Each session of pytest gets here. One that has no faults must not pay for importing the nemesis.
    api = sys.modules.get("kingslayer.api.own_faults")
    with_faults = [module for module in modules if api and api.faults_in(module)]
    try:
        if with_faults:
            from kingslayer.harness.cluster.own_faults import supplied_by

            with supplied_by(with_faults):
                yield
        else:
            yield
    finally:
        if families := sys.modules.get("kingslayer.nemesis.families"):
            families.FAMILIES.of_test.clear()


def _is_conftest_of(plugin: object, item: pytest.Item | None) -> bool:
    if not (isinstance(plugin, ModuleType) and (getattr(plugin, "__file__", "") or "").endswith("conftest.py")):
        return False
    return item is None or item.path.is_relative_to(Path(plugin.__file__ or "").parent)
