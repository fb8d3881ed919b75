"""A git hook that refuses to commit files that another agent holds."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from kingslayer.addons.team.holds.holds import FileHold, HeldError
from kingslayer.addons.team.holds.patterns import covers
from kingslayer.addons.team.leases.belief import host, machine
from kingslayer.addons.team.leases.roster import Agent
from kingslayer.addons.team.service import places
from kingslayer.addons.team.storage.calls import UnreachableError
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import UsageError
from kingslayer.platforms import processes

MARK: Final = "team check-commit"
SKIP: Final = "`git commit --no-verify` commits without asking the team"


def install(on: str = "", project: str = "") -> Path:
    """Write the hook of the repository in the present folder, and return its path. It asks this service and project.

    Raises:
        UsageError: this is not a repository; it has another hook; or not all its worktrees, and only these, would
            run the hook.
    """
    places.bind(on, project, is_guarded=True)
    hook = Path(_git("rev-parse", "--git-path", "hooks")) / "pre-commit"
    hook_command = f"{shlex.quote(str(Path(sys.argv[0]).absolute()))} {MARK} || exit 1"
    if (unguarded := _unguarded_worktree(hook)) is not None and not _shares_hooks():
        what = (
            "cannot install the pre-commit hook: core.hooksPath gives each worktree its own hooks, "
            f"so commits in {unguarded} would not be checked"
        )
        hint = "add this line to the project's executable pre-commit hook, and commit it on every branch"
        raise UsageError(what, f"{hint}: kingslayer {MARK} || exit 1")
    if MARK in places.text_in(hook):
        if not os.access(hook, os.X_OK):
            raise UsageError(f"git ignores {hook}, because it is not executable", "run `chmod +x` on it")
        return hook
    if _shares_hooks():
        hint = f"add this line to {hook}; it checks only the repositories where you ran `guard`: {hook_command}"
        raise UsageError(
            "cannot install the pre-commit hook: core.hooksPath names a hooks folder that other repositories share",
            hint,
        )
    if hook.exists():
        raise UsageError(
            f"cannot install the pre-commit hook: there is already another hook in {hook}",
            f"add this line to that hook: {hook_command}",
        )
    hook.parent.mkdir(parents=True, exist_ok=True)
    hook.write_bytes(os.fsencode(f"#!/bin/sh\n{hook_command}\n"))
    hook.chmod(0o755)
    return hook


def guarded(on: str, project: str) -> places.Place | None:
    """Return the team that the hook asks in the present repository; None if the hook is not meant for it."""
    bound = places.binding(places.git_folder())
    if not bound.is_guarded and _shares_hooks():
        return None
    try:
        return places.find(on or bound.on, project or bound.project)
    except UsageError as error:
        raise UsageError(error.message, f"{error.hint}. {SKIP}") from None


async def check_commit(team: Team) -> None:
    """Compare the files of the next commit with the holds of other agents.

    Raises:
        HeldError: another agent holds one of them.
        UnreachableError: the service does not answer.
    """
    files = _changed()
    try:
        holds = await team.held_files() if files else []
        agents = await team.agents() if holds else []
    except UnreachableError as error:
        raise UnreachableError(error.message, f"{error.hint}. {SKIP}") from None
    for hold in holds:
        for pattern in () if _is_own(hold, agents) else hold.patterns:
            if held := [os.fsencode(name).decode(errors="replace") for name in files if covers(pattern, name)]:
                what = f"{hold.agent} holds {pattern}, and this commit changes {', '.join(held[:3])}"
                raise HeldError(
                    what, "commit after that agent has released the files; `kingslayer team` shows all holds"
                )


def _changed() -> list[str]:
    """Return what the next commit changes: both names of a renamed file, and no file that a merge only carries."""
    merge_refs: list[str] = []
    if merge_heads := places.text_in(Path(_git("rev-parse", "--git-path", "MERGE_HEAD"))).split():
        merge_refs = [*merge_heads, *filter(None, [places.git("rev-parse", "--quiet", "--verify", "AUTO_MERGE")])]
    diff = ("diff", "--cached", "--name-only", "--no-renames", "--no-relative", "-z")
    # A file counts only if it differs from HEAD, which is the default base, and from every ref of a merge.
    changed_by_base = [{*_git(*diff, *base, "--").split("\0")} for base in ([], *([ref] for ref in merge_refs))]
    return sorted(set.intersection(*changed_by_base) - {""})


def client_pid() -> int:
    """Return the process that talks to this one through its standard input and output: the agent of an MCP server.

    Launchers stand in between, such as `uv run` or a script. They pass on their own input or output, or are shells
    that wait for a pipeline. Only Linux shows that, so elsewhere this is the parent.
    """

    def name_of(pid: int, link: str) -> str:
        return Path(os.path.realpath(f"/proc/{pid}/{link}")).name

    def pipes(pid: int) -> set[tuple[int, str]]:
        return {(fd, name) for fd in (0, 1) if (name := name_of(pid, f"fd/{fd}")).startswith(("pipe:", "socket:"))}

    child_pipes = pipes(os.getpid())
    for pid in _ancestors():
        parent_pipes = pipes(pid)
        # The client shares no pipe with its child, and is not a shell between two pipes.
        if not parent_pipes & child_pipes and not (len(parent_pipes) == 2 and name_of(pid, "exe").endswith("sh")):
            return pid
        child_pipes = parent_pipes
    return os.getppid()


def _is_own(hold: FileHold, agents: Sequence[Agent]) -> bool:
    """Return whether the holder makes this commit: it has this agent's name, or it has started git.

    One program may start several agents. So the second rule does not count in the worktree of another agent.
    """
    if hold.agent in (os.environ.get(places.AGENT), os.environ.get(places.NAME)):
        return True
    here = (host(), places.worktree())
    agents_here = {agent.name for agent in agents if (agent.host, agent.worktree) == here}
    agents_elsewhere = {agent.name for agent in agents if agent.worktree} - agents_here
    is_in_foreign_worktree = agents_here and hold.agent in agents_elsewhere
    return not is_in_foreign_worktree and hold.machine == machine() and hold.pid in _ancestors()


def _ancestors() -> Iterator[int]:
    """Yield the parent of this process, its parent, and so on."""
    pid = os.getppid()
    table = processes.table()
    while pid:
        yield pid
        pid = table[pid].parent if pid in table else 0


def _unguarded_worktree(hook: Path) -> str | None:
    """Return a worktree that would not run this hook, because it looks for hooks elsewhere; None if all would."""
    roots = [line[9:] for line in _git("worktree", "list", "--porcelain").split("\n") if line.startswith("worktree ")]
    for root in roots:
        folder = places.git("-C", root, "rev-parse", "--git-path", "hooks")
        worktree_hook = Path(root, folder or "", "pre-commit").resolve()
        if folder and worktree_hook != hook.resolve() and MARK not in places.text_in(worktree_hook):
            return root

    # With a relative core.hooksPath, a new worktree has the hook only if the hook is committed.
    is_relative = not (places.git("config", "--type=path", "core.hooksPath") or "/").startswith("/")
    is_committed = MARK in (places.git("show", f"HEAD:./{hook}") or "")
    return "a new worktree" if is_relative and not is_committed else None


def _shares_hooks() -> bool:
    """Return whether the folder of hooks was chosen for more than this repository."""
    scope = (places.git("config", "--show-scope", "core.hooksPath") or "local").split()[0]
    return scope in ("global", "system")


def _git(*words: str) -> str:
    found = places.git(*words)
    if found is None:
        raise UsageError(
            f"`git {words[0]}` failed in the current folder", "run this command inside your git repository"
        )
    return found
