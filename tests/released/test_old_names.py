"""The names of earlier releases work, warn, and mean the very objects of today."""

import importlib
import subprocess
import sys

import pytest

from kingslayer.old_names import MODULES, NAMES


def python(*argv, cwd=None):
    """Run Python with warnings shown, and return what it printed."""
    done = subprocess.run([sys.executable, "-P", *argv], cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize(("old", "new"), MODULES.items(), ids=list(MODULES))
def test_an_old_module_is_todays(old, new):
    """An old module warns with its new name, and holds the objects of today's module."""
    sys.modules.pop(old, None)
    with pytest.warns(DeprecationWarning, match="is deprecated") as warned:
        module = importlib.import_module(old)
    assert f"{old} is deprecated: use {new}" in [str(each.message) for each in warned]
    today = importlib.import_module(new)
    assert all(getattr(module, name) is value for name, value in vars(today).items() if not name.startswith("__"))


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("old", NAMES)
def test_an_old_name_is_there(old):
    """Each row of the table of names leads somewhere."""
    home, _, path = old.partition(":")
    value = importlib.import_module(home)
    for name in path.split("."):
        value = getattr(value, name)


def test_each_form_of_import_works():
    """`from package import module`, a module in a moved package, and a module that became a package all work."""
    code = """
from kingslayer.harness import session
import kingslayer.harness.night.plan
from kingslayer.harness.cluster import Cluster
from kingslayer.checkers.maelstrom import kafka
import sys
assert session is sys.modules["kingslayer.harness.cluster.session"]
assert kingslayer.harness.night.plan is sys.modules["kingslayer.harness.batch.night.plan"]
assert Cluster.__module__ == "kingslayer.harness.cluster.cluster"
"""
    said = python("-c", code)
    assert "<string>:2: DeprecationWarning: kingslayer.harness.session is deprecated: use" in said
    assert "<string>:4: DeprecationWarning: kingslayer.harness.cluster.Cluster is deprecated: use" in said


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("name", ["kingslayer.nothing", "kingslayer.harness.night.nothing"])
def test_what_never_was_is_not_found(name):
    """A module that no release had is missing under the name that was asked for."""
    with pytest.raises(ModuleNotFoundError, match=name):
        importlib.import_module(name)


def test_the_coordinator_starts_under_its_old_name():
    """`python -m` runs a moved package."""
    assert "--members" in python("-m", "kingslayer.clusters.systems.coordinator.node", "--help")
