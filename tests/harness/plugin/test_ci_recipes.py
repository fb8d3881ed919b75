"""The recipes of examples/ci: their commands run here, on a simulated system."""

import os
import shlex
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from kingslayer.harness.cli.report import report
from tests.harness.plugin.test_session_page import links, status
from tests.source import ROOT

pytest_plugins = ["pytester"]

RECIPES = sorted((ROOT / "examples/ci").glob("*.yml"))
SMALL = """
[pytest]
cluster_system = memory
cluster_nemesis = pause
cluster_time_limit = 3
cluster_rate = 60
cluster_seed = 3
"""
TWO_WORKLOADS = """
def pytest_collection_modifyitems(items):
    items[:] = [item for item in items if item.name.endswith(("unit", "[register]", "[set]"))]
"""


def jobs(recipe: Path):
    """Yield the variables, the commands and the artifact of each job, once for each row of its matrix."""
    content = yaml.safe_load(recipe.read_text())
    for job in content.get("jobs", {}).values():
        upload = job["steps"][-1]
        assert upload["if"] == "always()"
        for row in job.get("strategy", {}).get("matrix", {}).get("include", [{}]):
            kept = upload["with"]["path"].replace("${{ matrix.SHARD }}", row.get("SHARD", ""))
            yield row, [step.get("run", "") for step in job["steps"]], kept
    for job in (job for job in content.values() if "script" in job):
        for row in job.get("parallel", {}).get("matrix", [{}]):
            yield row, job["script"], content.get(job.get("extends"), job)["artifacts"]["paths"][0]


@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("recipe", RECIPES, ids=lambda path: path.stem)
def test_a_recipe_is_red_only_for_a_bug(pytester, monkeypatch, recipe, has_bug):
    """Beside a unit test, its commands run the suite, and the artifact has the page with all its reports."""
    pytester.makeini(SMALL + "cluster_option = bug=stale-reads" * has_bug)
    pytester.makeconftest(TWO_WORKLOADS)
    pytester.makepyfile(test_own="def test_unit(): pass")
    codes, printed = [], ""
    for variables, commands, kept in jobs(recipe):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        for command in commands:
            match shlex.split(os.path.expandvars(command.replace("budget=1h", "budget=1s"))):
                case ["pytest", *words] | ["exec", "pytest", *words]:
                    result = pytester.runpytest(*words)
                    codes.append(result.ret)
                    printed = result.stdout.str().rpartition("results: ")[2]
                case ["kingslayer", "report", *words]:
                    printed = CliRunner().invoke(report, words, catch_exceptions=False).stdout
        page = Path(printed.splitlines()[0]).resolve()
        assert all(path.is_relative_to(pytester.path / kept) for path in (page, *links(page)))
    assert max(codes) == has_bug
    assert status(page) == (("invalid", "failed") if has_bug else ("valid", "passed"))
    assert "deselected" not in page.read_text()


def test_the_manual_shows_the_tested_recipes():
    """Its blocks are copies of the files."""
    manual = (ROOT / "docs/guides/ci.md").read_text()
    assert (ROOT / "examples/ci/github.yml").read_text() in (ROOT / "docs/start/getting-started.md").read_text()
    assert all(recipe.read_text() in manual or f"examples/ci/{recipe.name}" in manual for recipe in RECIPES)


@pytest.mark.parametrize("name", ["gitlab.yml", "gitlab-shards.yml"])
def test_gitlab_ends_the_script_in_time_to_upload(name):
    """A job that reaches its own timeout uploads no artifacts."""
    content = yaml.safe_load((ROOT / "examples/ci" / name).read_text())
    for job in content.values():
        if any("pytest" in command for command in job.get("script", ())):
            script_minutes = int(job["variables"]["RUNNER_SCRIPT_TIMEOUT"].removesuffix("m"))
            assert script_minutes + 5 < int(job["timeout"].removesuffix("m"))


def test_a_retry_of_a_nightly_job_gets_the_store():
    gitlab = yaml.safe_load((ROOT / "examples/ci/gitlab.yml").read_text())
    downloads, store = gitlab["consistency-nightly"]["cache"]
    assert (downloads, store["paths"], store["when"]) == (gitlab["default"]["cache"], ["store"], "on_failure")

    steps = yaml.safe_load((ROOT / "examples/ci/github-nightly.yml").read_text())["jobs"]["cluster"]["steps"]
    restore, suite, save = steps[-4:-1]
    assert "--cluster-budget" in suite["run"]
    assert restore["with"]["path"] == save["with"]["path"] == "store"
    assert save["with"]["key"].startswith(restore["with"]["restore-keys"])
