"""The names of earlier releases work, warn, and mean the very objects of today."""

import asyncio
import importlib
import subprocess
import sys
from pkgutil import resolve_name

import pytest

import kingslayer
from kingslayer import checkers
from kingslayer.api.parts import PARTS
from kingslayer.clusters.backends.in_process import MemoryBackend
from kingslayer.compat.forwarding import module_today
from kingslayer.compat.harness import old_calls
from kingslayer.compat.old_names import ARGUMENTS, DOCUMENTED, GROWN, IMPLEMENTATIONS, MODULES, NAMES, Adapted
from tests.source import ROOT
from tests.wording import gives

pytestmark = pytest.mark.slow


def python(*argv, cwd=None):
    """Run Python with warnings shown, and return what it printed."""
    done = subprocess.run([sys.executable, "-P", *argv], cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


@pytest.fixture(autouse=True)
def _forget_old_modules():
    """Let each test import old modules anew, and leave none behind."""
    yield
    for name in [name for name in sys.modules if module_today(name)]:
        del sys.modules[name]


@pytest.mark.parametrize("old", sorted(MODULES.keys() - DOCUMENTED))
def test_an_old_module_is_todays(old):
    """An old module warns with its new name, and holds the objects of today's module."""
    sys.modules.pop(old, None)
    with pytest.warns(DeprecationWarning, match="deprecated") as warned:
        module = importlib.import_module(old)
    assert any(gives(each.message, f"{old} ", module_today(old)) for each in warned)
    today = vars(importlib.import_module(module_today(old)))
    names = [name for name in today if not name.startswith("__") and f"{old}.{name}" not in MODULES]
    assert [name for name in names if getattr(module, name) is not today[name]] == []


@pytest.mark.parametrize("old", sorted({*DOCUMENTED, *GROWN}))
def test_a_documented_path_gives_no_warning(old):
    """A program that follows an earlier manual runs where warnings are errors, as they are in these tests."""
    module = importlib.import_module(old)
    home = module_today(old) or old
    today = vars(importlib.import_module(f"{home}.{GROWN[home]}" if home in GROWN else home))
    classes = [name for name, value in today.items() if callable(value) and not name.startswith("_")]
    assert classes
    assert [name for name in classes if getattr(module, name) is not today[name]] == []


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("old", [*NAMES, *ARGUMENTS])
def test_an_old_name_is_there(old):
    """Each row of the tables is in effect, and names a new form that exists."""
    owner, _, member = old.rpartition(".")
    classes = [kind for kind, protocol in IMPLEMENTATIONS.items() if protocol == owner]
    found = [resolve_name(each) for each in [f"{kind}.{member}" for kind in classes] or [old]]
    new = ARGUMENTS.get(old) or NAMES[old]
    assert old in NAMES or all(hasattr(each, "__wrapped__") for each in found)
    if isinstance(new, Adapted):
        assert hasattr(old_calls, new.by)
    elif classes:
        part, method = new.split(".")[-2:]
        assert hasattr(PARTS[part], method)
    else:
        resolve_name(new)


def test_each_form_of_import_works():
    """`from package import module`, a module in a moved package, and a module that became a package all work."""
    code = """
from kingslayer.harness import session
import kingslayer.harness.night.plan
from kingslayer.harness.cluster import Cluster
from kingslayer.checkers.maelstrom import kafka
import sys
assert session is sys.modules["kingslayer.harness.subjects.cluster.session"]
assert kingslayer.harness.night.plan is sys.modules["kingslayer.harness.batch.night.plan"]
assert Cluster.__module__ == "kingslayer.harness.subjects.cluster.cluster"
"""
    said = python("-c", code)
    assert "<string>:2: DeprecationWarning: kingslayer.harness.session is deprecated: use" in said
    assert "<string>:4: DeprecationWarning: kingslayer.harness.cluster is deprecated: use" in said


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("name", ["kingslayer.nothing", "kingslayer.harness.night.nothing"])
def test_what_never_was_is_not_found(name):
    """A module that no release had is missing under the name that was asked for."""
    with pytest.raises(ModuleNotFoundError, match=name):
        importlib.import_module(name)


def test_the_coordinator_starts_under_its_old_name():
    """`python -m` runs a moved package."""
    assert "--members" in python("-m", "kingslayer.clusters.systems.coordinator.node", "--help")


def test_the_repositorys_folders_are_no_second_copy():
    """In a clone, where Python finds the folders at the top, the six old packages still mean today's."""
    code = """
import sys; sys.path.insert(0, "")
import checkers.models, workloads.register
from harness.history import History
import kingslayer.checkers.models
assert History is kingslayer.History and checkers.models.Model is kingslayer.checkers.Model
assert workloads.register is sys.modules["kingslayer.workloads.data.register"]
"""
    assert "<string>:3: DeprecationWarning: checkers is deprecated: use kingslayer.checkers" in python(
        "-c", code, cwd=ROOT
    )


def test_an_old_checker_judges_an_old_history():
    """`linearizable`, `strangers` and a model with `by_columns` do what they did."""
    history = kingslayer.History.load(ROOT / "tests/released/b1d8bbb/runs/register-invalid/1/history.jsonl")
    with pytest.warns(DeprecationWarning, match=r"kingslayer\.linearizable\b.*kingslayer\.checker_for"):
        assert kingslayer.linearizable("cas-register").check(history).status == "invalid"
    with pytest.warns(DeprecationWarning, match="kingslayer.history.history.History.non_client_events"):
        assert history.strangers == history.non_client_events != ()
    model = checkers.MODELS["cas-register"]
    with pytest.warns(DeprecationWarning, match="by_columns"):
        own = checkers.Model("own", model.initial, model.step, model.interpret, model.fs, by_columns=True)
    assert checkers.Linearizable(own).check(history).status == "invalid"


def test_the_old_methods_of_a_node_cut_and_probe_a_link():
    """A backend takes `rights`, and its nodes block, send test packets, and tell what became of them."""

    async def probed():
        one, two, three = await MemoryBackend("").up(["n1", "n2", "n3"], [], rights={old_calls.Right.FILTER})
        await one.block([two.ip])
        await one.probe_reset()
        for other in (two, three):
            await other.probe_send([one.ip])
        assert await one.blocked() == {two.ip}
        assert await one.probe() == await one.probe() == kingslayer.Probe(heard={three.ip}, dropped={two.ip})

    with pytest.warns(DeprecationWarning, match="deprecated") as warned:
        asyncio.run(probed())
    assert {each.filename for each in warned} == {__file__}
    assert "Node.block is deprecated: use kingslayer.api.nodes.Node.links.cut" in str(warned[1].message)


OLD_FIXTURES = """
import pytest
from kingslayer import RunWorkload, StandingCluster
from kingslayer.harness.plugin import _SESSION

def test_old(cluster, request):
    with pytest.warns(DeprecationWarning, match="use the fixture run_workload"):
        run_workload = RunWorkload(cluster, request.config.stash[_SESSION], request.node)
    run_workload("register", time_limit=0.2)
    with pytest.warns(DeprecationWarning, match="use parts instead of rights"):
        other = StandingCluster(cluster._session, cluster._config, cluster._store, cluster._observer, rights={"filter"})
    other.up()
    other.wait(other.nodes["n1"].links.cut([]))
    other.close()
"""


def test_the_fixtures_classes_take_their_old_arguments(tmp_path):
    """A RunWorkload of (cluster, session, item) does a run, and a StandingCluster with `rights` starts."""
    (tmp_path / "test_old.py").write_text(OLD_FIXTURES)
    options = ("--cluster=3", "--cluster-system=memory", "--cluster-nemesis=none")
    assert "1 passed" in python("-m", "pytest", *options, cwd=tmp_path)
