"""Own faults in descriptions: which names mean what, without starting a node."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner

from kingslayer import UsageError
from kingslayer.api.capabilities import actions_of
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.named_code import require_named
from kingslayer.harness.cli.lists import nemeses
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.registry import find_faults, system_of
from kingslayer.nemesis import FAMILIES, family
from kingslayer.nemesis.schedule.run_plan import expand, plan_run
from kingslayer.options.config import RunConfig
from tests.nemesis.own.reloading import DESCRIPTION

RELOAD = '[faults.reload]\ndo = "POST /reload"\n'


@pytest.fixture(autouse=True)
def _in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def described(tables, name="kingslayer.toml", head=""):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(head + DESCRIPTION + tables)
    return name


def test_two_descriptions_may_give_one_name_different_meanings():
    names = [described(RELOAD + 'target = "all"', "a.toml"), described(RELOAD, "b.toml"), described("", "c.toml")]

    def targets(name):
        return {step.params["target"] for step in plan_run(configure(name, {"nemesis": ("reload",)})).steps}

    assert targets(names[0]) == {"all"}
    with ThreadPoolExecutor(1) as other_thread:
        assert other_thread.submit(targets, names[1]).result() == {"one"}
    assert family("reload").summary.count("a.toml") == 1
    with pytest.raises(UsageError, match="unknown fault"):
        targets(names[2])


def test_actions_is_a_short_form_and_leaves_admin_and_all_as_they_were():
    config = configure(described('[actions]\nreload = "POST /reload"\ncompact = "POST /compact"'), {})
    assert [*actions_of(system_of(config))] == ["compact"]
    assert expand(["all"]) == [*FAMILIES.built_in, "reload"]
    assert family("compact").effects == ("compacts",)


def test_a_file_of_extends_adds_its_functions_to_the_system():
    Path("mine.py").write_text("import kingslayer\n@kingslayer.fault\ndef lose_cache(node): ...")
    find_faults(described("", head='extends = "mine.py"\n'))
    assert "lose-cache" in expand(["all"])


def test_a_case_is_checked_against_the_faults_of_its_own_description():
    described(RELOAD)
    case = Path("a.case.toml")
    text = '[bug]\nfaults = ["%s"]\n[run]\nsystem = "kingslayer.toml"\nnemesis = "reload"'
    case.write_text(text % "reload")
    assert read_case(case).bug.faults == ("reload",)
    assert "reload" not in FAMILIES

    case.write_text(text % "relaod")
    with pytest.raises(UsageError, match="relaod"):
        read_case(case)


def test_a_description_with_faults_that_only_a_stored_run_names_is_refused():
    with pytest.raises(UsageError, match=r"artifact/kingslayer\.toml"):
        require_named(RunConfig(system=described(RELOAD, "artifact/kingslayer.toml")), Path("artifact"))


@pytest.mark.parametrize(
    ("tables", "facts"),
    [
        ('[faults.kill]\ndo = "POST /a"', ["kill"]),
        ('[actions]\npartition = "POST /a"', ["partition"]),
        ('[faults.reload]\ntook = "GET /a"', ["faults.reload", "do"]),
        (RELOAD + 'undo = "POST /a"', ["undo", "heal"]),
        (RELOAD + 'effects = ["crashes"]', ["crashes", "kills"]),
        (RELOAD + "took = { on_node = 1 }", ["took", "on_node"]),
        (RELOAD + 'heal = { on_node = "rm {floder}" }', ["heal", "floder"]),
        (RELOAD + '[actions]\nreload = "POST /a"', ["faults.reload", "[actions]"]),
        ('[faults]\nreload = "POST /a"', ["faults.reload"]),
    ],
)
def test_a_mistake_is_named(tables, facts, wording):
    with wording.raises(UsageError, *facts):
        find_faults(described(tables))


def test_the_list_of_faults_has_those_of_the_folder():
    described(RELOAD)
    Path("conftest.py").write_text("import kingslayer\n@kingslayer.fault\ndef lose_cache(node): pass\n")
    names = {line.split(" ")[0] for line in CliRunner().invoke(nemeses).output.splitlines()}
    assert {"kill", "reload", "lose-cache"} <= names
