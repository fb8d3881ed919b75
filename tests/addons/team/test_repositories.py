"""Teams in real git repositories: worktrees, shallow clones, and whose commit the hook sees. No service runs."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from kingslayer import UsageError
from kingslayer.addons.team.cli.main import team as command
from kingslayer.addons.team.holds import guard
from kingslayer.addons.team.service import places
from kingslayer.team import HeldError
from tests.addons.team.in_memory import agent, play


def sh(script):
    """Run a script in the present folder."""
    subprocess.run(["sh", "-ec", script], check=True, capture_output=True)


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    """Work in `main`, a repository with two commits and the further worktree `other`."""
    for name in [name for name in os.environ if name.startswith(("KINGSLAYER_", "GIT_"))]:
        monkeypatch.delenv(name)
    (tmp_path / "config").write_text("[user]\nname = x\nemail = x@example.org\n")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "config"))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    (tmp_path / "main").mkdir()
    monkeypatch.chdir(tmp_path / "main")
    sh("git init; for n in 1 2; do git commit --allow-empty -m $n; done; git worktree add ../other")


@pytest.mark.parametrize(
    "setup",
    [
        "git config core.hooksPath .githooks",
        "git config core.hooksPath .git/hooks",
        "git config core.hooksPath .githooks; git worktree remove ../other",
        "git config extensions.worktreeConfig true; git -C ../other config --worktree core.hooksPath /nowhere",
    ],
)
def test_the_guard_is_in_all_worktrees_or_refuses(setup):
    """With hooks that a present or future worktree would not run, it writes none, and gives the line to add."""
    sh(setup)
    with pytest.raises(UsageError, match=guard.MARK):
        guard.install()
    assert not [*Path().glob("**/pre-commit")]


def test_a_committed_hook_guards_all_worktrees():
    """The guard accepts it as soon as every worktree has it."""
    sh(f"git config core.hooksPath h; mkdir h; echo kingslayer {guard.MARK} > h/pre-commit; chmod +x h/pre-commit")
    sh("git add h; git commit --no-verify -m hook")
    with pytest.raises(UsageError, match="other"):
        guard.install()
    sh("git -C ../other merge $(git rev-parse HEAD)")
    assert guard.install() == Path("h/pre-commit")


@pytest.mark.parametrize(("place", "is_refused"), [("main", False), ("third", False), ("other", True)])
def test_one_program_starts_two_agents(tmp_path, monkeypatch, place, is_refused):
    """The program commits ann's files in her worktree and in a new one, and not in bob's."""
    sh("git worktree add ../third")
    monkeypatch.chdir(tmp_path / place)
    sh("touch a; git add a")

    async def scene(facets):
        ann = agent(facets, name="ann", worktree=str(tmp_path / "main"))
        agent(facets, name="bob", worktree=str(tmp_path / "other")).appear()
        async with ann.hold("a", pid=os.getppid()):
            await asyncio.sleep(1)
            (end,) = await asyncio.gather(guard.check_commit(agent(facets)), return_exceptions=True)
        assert isinstance(end, HeldError if is_refused else type(None))

    play(scene)


def test_a_shallow_clone_asks_for_the_name_of_its_project(tmp_path, monkeypatch):
    """A whole clone finds the same name."""
    name = places.project_of_repository()
    sh(f"git clone $PWD ../whole; git clone --depth 1 file://{tmp_path}/main ../shallow")
    monkeypatch.chdir("../whole")
    assert places.project_of_repository() == name
    monkeypatch.chdir("../shallow")
    assert isinstance(CliRunner().invoke(command, ["init"]).exception, UsageError)
    assert CliRunner().invoke(command, ["init", name]).exit_code == 0


@pytest.mark.parametrize("words", ["claim", "add x", "init", "guard", "serve --data d", "claim --project p"])
def test_a_removed_worktree_is_a_plain_error(monkeypatch, words):
    """No command crashes, or goes on with the default project."""
    monkeypatch.setenv("KINGSLAYER_TEAM", "memory:")
    monkeypatch.chdir("../other")
    sh("git worktree remove $PWD")
    assert isinstance(CliRunner().invoke(command, words.split()).exception, UsageError)
