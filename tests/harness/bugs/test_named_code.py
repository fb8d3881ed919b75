"""A stored run loads no workload and no `extends` that only the run names."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

import kingslayer
from kingslayer.harness.bugs.named_code import load_named
from kingslayer.harness.bugs.shrink.failure import read_failure, unshrunk
from kingslayer.harness.cluster.configure import configure
from tests import inner
from tests.source import ROOT
from tests.support.simulated import own_system

RUN = Path("artifact/run")
MARKER = Path("imported")
MARKING = f"\nopen('{MARKER}', 'w').close()\n"


@pytest.fixture(scope="module")
def invalid_run(tmp_path_factory):
    values = {"workload": f"{own_system.__name__}:Settings", "nodes": 3, "seed": 1, "rate": 100.0, "time_limit": 8.0}
    config = configure("memory", values | {"nemesis": ["partition"], "options": {"bug": "stale-reads"}})
    return kingslayer.run(config, tmp_path_factory.mktemp("store"), has_report=False).folder.path


@pytest.fixture(autouse=True)
def checkout(invalid_run, tmp_path, monkeypatch):
    shutil.copytree(invalid_run, tmp_path / "checkout" / RUN)
    monkeypatch.chdir(tmp_path / "checkout")
    Path("mine.py").write_text(Path(own_system.__file__).read_text() + MARKING)
    let_run_name(workload="mine:Settings")


def let_run_name(**fields):
    record = json.loads((RUN / "run.json").read_text())
    record["config"] |= fields
    (RUN / "run.json").write_text(json.dumps(record))


def describe_in(folder):
    shutil.copytree(ROOT / "examples/own/ids", folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("store"))
    with Path(folder, "checks.py").open("a") as file:
        file.write(MARKING)
    description = os.path.join(folder, "kingslayer.toml")
    let_run_name(system=description, workload="ids")
    return description


@pytest.mark.parametrize(
    ("command", "code"), [("shrink --minutes=0 --jobs=1", 0), ("replay --jobs=1", 1), ("triage --yes", 0)]
)
def test_a_command_loads_a_workload_only_with_the_flag_that_its_error_gives(command, code):
    argv = [*inner.COMMAND, *command.split(), RUN]
    refused = inner.run(argv, capture_output=True, text=True, timeout=60)
    assert (refused.returncode, MARKER.exists(), Path("regressions").exists()) == (2, False, False)

    done = inner.run([*argv, refused.stderr.split()[-1]], capture_output=True, text=True, timeout=120)
    assert (done.returncode, MARKER.exists()) == (code, True), done.stderr


@pytest.mark.parametrize(
    ("name", "text", "is_named"),
    [
        ("pytest.ini", "[pytest]\naddopts = --cluster-workload=mine:Settings", True),
        ("night.toml", '[[runs]]\nworkloads = ["mine:Settings"]', True),
        ("regressions/a.case.toml", '[run]\nworkload = "mine:Settings"', True),
        ("regressions/a.case.toml", '[run.options]\nworkload = "mine:Settings"', False),
        ("night.toml", '# workloads = ["mine:Settings"]', False),
        ("artifact/night.toml", 'workloads = ["mine:Settings"]', False),
    ],
)
def test_only_a_setting_of_the_checkout_names_a_workload(name, text, is_named):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(text)
    if is_named:
        read_failure(RUN, "", print)
    else:
        with pytest.raises(kingslayer.UsageError):
            read_failure(RUN, "", print)
    assert MARKER.exists() == is_named


@pytest.mark.parametrize("folder", [RUN, RUN.parent, "../elsewhere"], ids=str)
def test_a_description_from_outside_is_extended_only_on_request(folder):
    description = describe_in(folder)
    with pytest.raises(kingslayer.UsageError) as raised:
        read_failure(RUN, "", print)
    assert f"--load={description}" in raised.value.hint
    assert not MARKER.exists()

    load_named(description)
    assert unshrunk(RUN).config.system == description
    assert MARKER.exists()


def test_a_tracked_description_belongs_to_the_checkout_unless_it_is_in_a_run():
    describe_in(RUN)
    description = describe_in("deploy")
    subprocess.run(["git", "init", "-q"], check=True)
    subprocess.run(["git", "add", "."], check=True)
    assert unshrunk(RUN).config.system == description

    describe_in(RUN)
    with pytest.raises(kingslayer.UsageError):
        unshrunk(RUN)


@pytest.mark.parametrize("system", ["mine:Extended", "../plain.toml"])
def test_a_run_may_name_its_system(system):
    Path("../plain.toml").write_text('[server]\nstart = "true"')
    let_run_name(system=system, workload="register")
    assert unshrunk(RUN).config.system == system
