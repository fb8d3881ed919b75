"""The command `kingslayer team`, and its commands for the service and for a whole team."""

from __future__ import annotations

import ipaddress
from pathlib import Path
from typing import Any

import click

from kingslayer.addons.team.cli import cli_leaders, cli_tasks
from kingslayer.addons.team.cli.cli_options import AS_JSON, CAN, finds_team, given, is_agent, with_team
from kingslayer.platforms.needs import require_posix
from kingslayer.text.extras import install_extra
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say

# Each command imports what it needs when it runs: --help must not wait for it.


def _ip(_: click.Context, __: click.Parameter, text: str) -> str:
    if not text:
        return ""
    try:
        address = ipaddress.IPv4Address(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} is not an IPv4 address; give one such as 10.0.0.5") from None
    if address.is_unspecified:
        raise click.BadParameter(
            f"{text} is a wildcard address: give the address at which the other machines can reach this machine"
        )
    return text


class _Group(click.Group):
    def invoke(self, ctx: click.Context) -> Any:
        """Run a command. Put each error on one line, so that no name of a file, pattern or agent can begin a line."""
        from kingslayer.api.errors import HarnessError

        try:
            return super().invoke(ctx)
        except HarnessError as error:
            error.message = one_line(error.message)
            error.hint = one_line(error.hint)
            raise


@click.group(cls=_Group, invoke_without_command=True, commands=[*cli_tasks.COMMANDS, *cli_leaders.COMMANDS])
@is_agent
@click.option("--watch", is_flag=True, help="Keep refreshing the status.")
@click.option("--brief", is_flag=True, help="With --json: print only the task counts and the claimed tasks.")
@AS_JSON
@click.pass_context
def team(context: click.Context, watch: bool, brief: bool, as_json: bool) -> None:
    """Coordinate several agents: one leader, and one agent for each task.

    Without a command, it shows who leads, the tasks, and the agents that are here.
    """
    require_posix("kingslayer team")
    if context.invoked_subcommand is not None:
        if watch:
            raise click.UsageError("--watch shows the status, so it cannot be combined with a subcommand")
        if as_json:
            raise click.UsageError(f"write --json after the command: team {context.invoked_subcommand} --json")
    else:
        if watch and as_json:
            raise click.UsageError("--watch and --json cannot be used together: give only one of them")
        from kingslayer.addons.team.cli import answers

        with_team(answers.watch if watch else lambda team: answers.status(team, as_json=as_json, is_brief=brief))


@team.command()
@click.option(
    "--address",
    "ip",
    default="",
    metavar="IP",
    callback=_ip,
    help="Where it listens. By default, only this machine can reach it; with --join, the others can.",
)
@click.option(
    "--port",
    type=click.IntRange(1, 65534),
    help="Port to listen on. The next port is used, too. By default 7400, or as before.",
)
@click.option("--data", type=click.Path(file_okay=False, path_type=Path), help="The folder for its data.")
@click.option(
    "--join",
    is_flag=False,
    flag_value="",
    metavar="[ADDRESS]",
    help="Become another node of the service in $KINGSLAYER_TEAM, or at this address.",
)
@click.option("--alone", is_flag=True, help="The other nodes are lost for good: go on with this node's data alone.")
def serve(ip: str, port: int | None, data: Path | None, join: str | None, alone: bool) -> None:
    """Run the team's service on this machine, until Ctrl-C.

    Its data survive a restart, and it finds the other nodes again.
    """
    from kingslayer.addons.team.cli import actions

    actions.serve(ip, port, data, join, is_alone=alone)


@team.command()
@finds_team
@click.argument("project_name", default="", metavar="[PROJECT]")
def init(project_name: str) -> None:
    """Give this git repository a team of its own, which all commands in its worktrees use.

    One service has any number of teams. Without PROJECT, each clone of the repository gets the same name. With --on,
    the repository also remembers the service.
    """
    from kingslayer.addons.team.service import places

    project = project_name or given("project") or places.binding(places.git_folder()).project
    bound = places.bind(given("on"), project or places.project_of_repository())
    say(f"Commands in this repository use the project {bound.project}")


@team.command()
@finds_team
@AS_JSON
def projects(as_json: bool) -> None:
    """List the projects of the service, with their numbers of tasks."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.projects(team, as_json=as_json))


@team.command()
@finds_team
@AS_JSON
def health(as_json: bool) -> int:
    """Show which nodes of the service are up. The exit code is 1 unless all are, and one leads."""
    from kingslayer.addons.team.cli import answers

    return with_team(lambda team: answers.health(team, as_json=as_json))


@team.command()
@finds_team
@click.argument("node")
def remove_node(node: str) -> None:
    """Remove a node of the service for good. `health` shows the number of each NODE."""
    with_team(lambda team: team.remove_node(node))
    say(f"Node {node} is removed")


@team.command()
@finds_team
@click.option(
    "--force", is_flag=True, help="Replace FILE, unless it is a backup of other data or the new one is empty."
)
@click.option("--all", "all_projects", is_flag=True, help="Back up all projects of the service.")
@click.argument("file", default="-", type=click.Path(dir_okay=False, allow_dash=True, path_type=Path))
def export(file: Path, force: bool, all_projects: bool) -> None:
    """Write a backup of the team to FILE, or to standard output. Agents can go on working."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.export(team, file, replaces=force, all_projects=all_projects))


@team.command("import")
@finds_team
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True, path_type=Path))
def import_(file: Path) -> None:
    """Fill a team that has no tasks from a FILE that `export` wrote, on any service.

    A FILE of `export --all` fills all its projects, or only the one that --project names.
    """
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.restore(team, file, given("project")))


@team.command()
@finds_team
def restored() -> None:
    """After you restore the service from a snapshot, run this before agents start, so that no epoch is reused."""
    with_team(lambda team: team.skip_epochs())
    say("Further epochs are greater than all earlier ones")


@team.command()
@is_agent
@CAN
def mcp(can: tuple[str, ...]) -> None:
    """Run an MCP server on standard input and output, through which a running agent can work with the team."""
    try:
        from kingslayer.addons.team.cli import mcp_server
    except ImportError as error:
        from kingslayer.api.errors import UsageError

        raise UsageError(f"the MCP server cannot be loaded: {error}", install_extra("mcp")) from error
    cli_tasks.require_ordinary(can)
    with_team(lambda team: mcp_server.serve(team, can), is_helper=True)
