"""How a command finds its team: the address of the service, and the project on it."""

from __future__ import annotations

import hashlib
import os
import re
import secrets
import socket
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import msgspec

from kingslayer.addons.team.limits import NAME_CHARS_MAX, require_id
from kingslayer.addons.team.service.addresses import parse, without_secret
from kingslayer.addons.team.storage.records import DEFAULT_PROJECT
from kingslayer.addons.team.storage.versions import decode, encode
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.options.settings_files import read_json

VARIABLE: Final = "KINGSLAYER_TEAM"
"""The environment variable with the address of the team's service."""
PROJECT: Final = "KINGSLAYER_PROJECT"
NAME: Final = "KINGSLAYER_NAME"
"""The variable with the name that an agent has chosen."""
AGENT: Final = "KINGSLAYER_AGENT"
"""The variable that tells a command, and so its holds and commits, which agent runs it."""
LEADS: Final = "KINGSLAYER_LEADS"
EPOCH: Final = "KINGSLAYER_EPOCH"
LEADS_IN: Final = "KINGSLAYER_LEADS_IN"
"""The variables that tell a command which election its agent has won, at which epoch, and in which team."""
HOLDS: Final = "KINGSLAYER_HOLDS"
"""The variable with the keys of the holds around a command."""
OWN_ADDRESS: Final = "service"
"""The file in a service's folder that has its address."""
_BINDING: Final = "kingslayer-team.json"


class Place(NamedTuple):
    """A team: the address of its service, and its project."""

    address: str
    project: str = DEFAULT_PROJECT

    @property
    def label(self) -> str:
        """The project and the nodes, without a secret."""
        return f"{self.project} {without_secret(self.address).rpartition('/')[2]}"

    def leaderships(self) -> dict[str, int]:
        """Return {election: epoch} if this process runs in the command of a leader of this team; otherwise {}."""
        name = os.environ.get(LEADS)
        epoch = os.environ.get(EPOCH, "")
        (leader_project, _, leader_nodes), (own_project, _, own_nodes) = (
            label.partition(" ") for label in (os.environ.get(LEADS_IN) or self.label, self.label)
        )
        is_same_team = leader_project == own_project and {*leader_nodes.split(",")} & {*own_nodes.split(",")}
        return {name: int(epoch)} if name and epoch.isdecimal() and is_same_team else {}


class Binding(msgspec.Struct, frozen=True, omit_defaults=True):
    """What `init` and `guard` have stored in a repository's git folder, which all its worktrees share.

    Attributes:
        on: the service; "" for that of this machine.
        project: "" for the default one.
        is_guarded: the hook is wanted here.
    """

    on: str = ""
    project: str = ""
    is_guarded: bool = False


def find(on: str = "", project: str = "") -> Place:
    """Return the team to use. Of the service and of the project, the first that is named counts.

    1. The argument. 2. The environment. 3. What `init` has stored in this repository. 4. The service that was last
    started in this repository, or else on this machine; and the default project.

    Raises:
        UsageError: no service is known.
    """
    on = on or os.environ.get(VARIABLE, "")
    project = project or os.environ.get(PROJECT, "")
    repository = None if on and project else git_folder()
    bound = binding(repository)
    project = project or bound.project or DEFAULT_PROJECT
    require_id("name of a project", project)
    if not (on := on or bound.on):
        files = [*([_served_file(repository)] if repository else []), address_file()]
        on = next(filter(None, map(text_in, files)), "")
    if not on:
        hint = f"start one with `kingslayer team serve`, or name one with --on or the variable {VARIABLE}"
        raise UsageError("no team service is configured on this machine", hint)
    return Place(address_of(on), project)


def address_of(on: str) -> str:
    """Return the address of a service that is named by its address or by its folder of data.

    Raises:
        UsageError: it is neither.
    """
    if on == "memory:":
        return on
    if "://" not in on and (found := text_in(Path(on) / OWN_ADDRESS)):
        return found
    if on.startswith("/"):
        raise UsageError(
            f"{on} is not the data folder of a team's service: no service has run there",
            "start one with `kingslayer team serve`, or name one with --on",
        )
    return parse(on).text


def default_folder() -> Path:
    """Return the folder for the data of this machine's service: $XDG_DATA_HOME/kingslayer/team, or in ~/.local/share.

    Raises:
        ClusterError: this user has no home.
    """
    base = os.environ.get("XDG_DATA_HOME", "")
    try:
        return (Path(base) if base.startswith("/") else Path.home() / ".local/share") / "kingslayer/team"
    except RuntimeError as error:
        raise ClusterError(
            f"cannot determine the default folder for the team's data: {error}", "name a folder with --data"
        ) from error


def address_file() -> Path:
    """Return the file with the address of the service that was last started on this machine."""
    return default_folder() / "address"


def leader_file(name: str, project: str = DEFAULT_PROJECT) -> Path:
    """Return the file on this machine with a copy of the state of an election."""
    folder = default_folder() / "leaders" / ("" if project == DEFAULT_PROJECT else project)
    return folder / f"{quote(name, safe='')}.json"


def recurring_name() -> str:
    """Return an agent name that is stable across commands: $KINGSLAYER_NAME, or one for this host and worktree."""
    if name := os.environ.get(NAME):
        return name
    folder = git("rev-parse", "--show-toplevel") or current_folder()
    return f"{socket.gethostname()[:50]}-{hashlib.sha256(os.fsencode(folder)).hexdigest()[:6]}"


def current_folder() -> Path:
    """Return the working directory.

    Raises:
        UsageError: it was removed. Nobody can tell any more to which repository and project it belonged.
    """
    try:
        return Path.cwd()
    except FileNotFoundError:
        raise UsageError("the current folder was removed", "go to a folder that exists") from None


def worktree() -> str:
    """Return the root of the present worktree as valid UTF-8; "" outside a repository."""
    return (git("rev-parse", "--show-toplevel") or "").encode(errors="replace").decode()


def remember_service(folder: Path) -> None:
    """Let commands in the present repository use the service with this folder, whatever starts elsewhere later."""
    if repository := git_folder():
        write_private(_served_file(repository), str(folder))


def git(*words: str) -> str | None:
    """Return what a git command prints; None if it fails, or there is no git."""
    with suppress(OSError):
        done = subprocess.run(["git", *words], capture_output=True, check=False)  # noqa: S603, S607
        return None if done.returncode else os.fsdecode(done.stdout).removesuffix("\n")
    return None


def git_folder() -> Path | None:
    """Return the git folder that the worktrees of the present repository share; None outside a repository."""
    here = current_folder()
    found = git("rev-parse", "--git-common-dir")
    return None if found is None else (here / found).resolve()


def binding(repository: Path | None) -> Binding:
    """Return what is stored in a git folder."""
    stored = _stored(repository)
    return Binding() if stored is None else decode(f"{repository}/{_BINDING}", stored, Binding)


def bind(on: str, project: str, *, is_guarded: bool = False) -> Binding:
    """Store the team of the present repository. What neither an argument nor the environment names stays as it is.

    Raises:
        UsageError: this is not a repository, or the names are wrong.
    """
    repository = git_folder()
    if repository is None:
        raise UsageError("the current folder is not in a git repository", "run this command inside your git repository")
    old = binding(repository)
    on = on or os.environ.get(VARIABLE, "")
    project = project or os.environ.get(PROJECT, "")
    if on:
        address = address_of(on)
        on = address if "://" in on else str(Path(on).absolute())
    if project:
        require_id("name of a project", project)
    new = Binding(on or old.on, project or old.project, is_guarded or old.is_guarded)
    try:
        write_private(repository / _BINDING, msgspec.json.encode(encode(new, old, _stored(repository))).decode())
    except OSError as error:
        raise UsageError(f"cannot write into {repository}: {error.strerror}") from error
    return new


def project_of_repository() -> str:
    """Return a name for the present repository's project. Only its clones get the same name.

    Raises:
        UsageError: the clone is shallow, so it lacks the first commit, from which the name is made.
    """
    if git("rev-parse", "--is-shallow-repository") == "true":
        hint = "name the project with `kingslayer team init PROJECT`; `kingslayer team projects` lists existing ones"
        raise UsageError(
            "the project's name cannot be derived from the repository's first commit, because this is a shallow clone",
            hint,
        )
    repository = git_folder() or Path.cwd()
    origin = git("remote", "get-url", "origin") or str(repository)

    # For example, "git@host:owner/shop.git" gives "shop".
    name = re.split("[/:]", re.sub(r"/?\.git/?$|/$", "", origin))[-1]
    root_commits = git("rev-list", "--max-parents=0", "HEAD")
    name = re.sub(r"[^\w.-]+", "-", name).strip(".-")[: NAME_CHARS_MAX - 8] or "project"
    return f"{name}-{min(root_commits.split())[:7] if root_commits else secrets.token_hex(3)}"


def text_in(path: Path) -> str:
    """Return the line in a small file; "" if it cannot be read."""
    try:
        return os.fsdecode(path.read_bytes()).strip()
    except (OSError, ValueError):
        return ""


def write_private(path: Path, text: str) -> None:
    """Replace a file in one step by one that only this user can read."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    new = path.with_name(f"{path.name}.{os.getpid()}.new")
    with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(os.fsencode(f"{text}\n"))
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def _stored(repository: Path | None) -> Any:
    if repository is None or not (repository / _BINDING).exists():
        return None
    return read_json(repository / _BINDING, dict[str, Any], "delete it, and run `kingslayer team init` again")


def _served_file(repository: Path) -> Path:
    """Return the file that names the data folder of the service that was last started in a repository."""
    return default_folder() / "repositories" / hashlib.sha256(os.fsencode(repository)).hexdigest()[:32]
