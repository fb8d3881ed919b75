"""Shared by the tests that run pytest inside pytest."""

from __future__ import annotations

import sys

import pytest
from _pytest.pytester import SysModulesSnapshot


@pytest.fixture
def pytester(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    """Keep syrupy out of inner sessions: it has one session for each process, and would lose the outer one.

    Also keep the modules that an inner session imports, except the test's own. pytester would drop them, but their
    packages would still hold them, so the next session would mix two copies of a module. And numpy loads only once.
    """
    restore = SysModulesSnapshot.restore

    def drop_only_the_tests_modules(snapshot):
        loaded = dict(sys.modules)
        restore(snapshot)
        for name, module in loaded.items():
            if name not in sys.modules and str(pytester.path) not in repr(module):
                sys.modules[name] = module

    monkeypatch.setattr(SysModulesSnapshot, "restore", drop_only_the_tests_modules)
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:syrupy -p no:hypothesispytest -p no:anyio")
    return pytester
