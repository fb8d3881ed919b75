"""The command `kingslayer` itself: its group of commands, and how errors become messages and exit codes."""

from __future__ import annotations

import contextlib
import io
import os
import sys
import threading
from itertools import takewhile
from typing import TYPE_CHECKING, Final

import click

from kingslayer.border import ByName
from kingslayer.harness.cli import completion, output
from kingslayer.platforms import print_utf8
from kingslayer.release import REPORT_IT, VERSION
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say

if TYPE_CHECKING:
    from kingslayer.api.errors import HarnessError

THREAD_S = 1.0
"""How long threads may take to end at the end of the command."""

# Each command imports what it needs when it runs: --help must not wait for numpy.


COMMANDS: Final = ByName[click.Command](
    {
        "docs": "kingslayer.harness.cli.manual:docs",
        "new": "kingslayer.harness.cli.new:new",
        "try": "kingslayer.harness.cli.trial:trial",
        "run": "kingslayer.harness.cli.run:run",
        "campaign": "kingslayer.harness.cli.run:campaign",
        "hunt": "kingslayer.harness.cli.hunt:hunt",
        "serve": "kingslayer.addons.serve.command:serve",
        "shrink": "kingslayer.harness.cli.findings:shrink",
        "triage": "kingslayer.harness.cli.findings:triage",
        "replay": "kingslayer.harness.cli.replay:replay",
        "report": "kingslayer.harness.cli.report:report",
        "systems": "kingslayer.harness.cli.lists:systems",
        "workloads": "kingslayer.harness.cli.lists:workloads",
        "nemeses": "kingslayer.harness.cli.lists:nemeses",
        "doctor": "kingslayer.harness.cli.doctor:doctor",
        "clean": "kingslayer.harness.cli.run:clean",
        "check": "kingslayer.addons.histories.command:check",
        "export": "kingslayer.addons.histories.command:export",
        "maelstrom": "kingslayer.addons.maelstrom.command:maelstrom",
        "team": "kingslayer.addons.team.cli.main:team",
    }
)
_SECTIONS: Final = {
    "Start here": ("docs", "new", "try"),
    "Test a system": ("run", "campaign", "hunt"),
    "Work with results": ("serve", "shrink", "triage", "replay", "report"),
    "List the choices": ("systems", "workloads", "nemeses"),
    "Look after this machine": ("doctor", "clean"),
    "Other uses": ("check", "export", "maelstrom", "team"),
}


class _Group(click.Group):
    """A group whose help lists its commands by purpose. It lists no command of a missing add-on."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(filter(COMMANDS.is_installed, COMMANDS))

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, COMMANDS))
        for title, names in _SECTIONS.items():
            installed = filter(COMMANDS.is_installed, names)
            if rows := [(f"{name:{width}}", COMMANDS[name].get_short_help_str(200)) for name in installed]:
                with formatter.section(title):
                    formatter.write_dl(rows)


@click.group(
    cls=_Group, commands=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]}, no_args_is_help=True
)
@click.version_option(VERSION)
def cli() -> None:
    """Test coordination services for consistency, on real clusters under real faults.

    \b
    To test your lock service or queue, read `kingslayer docs getting-started`:
      kingslayer new system NAME --kind lock   describe it (or --kind tasks)
      kingslayer try                           check the description
      pytest --cluster=N                       test N nodes under faults

    \b
    Exit codes:
        0  valid: no anomaly was found
        1  invalid: the system broke a promise
        2  a wrong option, name or file
        3  unknown: the checker could not decide
        4  error: no cluster could be started, or the run cannot be judged
        5  a bug in kingslayer
      130  stopped by Ctrl-C before an anomaly was found
    """


def main() -> None:
    """Run the command and exit, even if a task or a thread of a user's client never ends."""
    if os.environ.get(completion.VARIABLE):
        cli.main(complete_var=completion.VARIABLE)  # click answers the shell, and exits
    code = run_command()

    threads = [
        thread for thread in threading.enumerate() if not thread.daemon and thread is not threading.main_thread()
    ]
    for thread in threads:
        thread.join(THREAD_S / len(threads))
    # A command that has not imported this module cannot have left tasks behind.
    interrupt = sys.modules.get("kingslayer.harness.run.signals.interrupt")
    has_stuck_tasks = interrupt is not None and interrupt.left
    if any(thread.is_alive() for thread in threads) or has_stuck_tasks:
        with contextlib.suppress(OSError):
            sys.stdout.flush()
        os._exit(code)
    sys.exit(code)


def run_command() -> int:
    """Run the command, and return its exit code. Every error becomes a message and a code, never a traceback."""
    from kingslayer.api import errors

    print_utf8()
    try:
        return cli.main(standalone_mode=False) or 0
    except click.ClickException as error:
        shown = io.StringIO()
        error.show(shown)
        usage, label, message = shown.getvalue().rstrip().partition("Error: ")
        say(usage + label + one_line(message), err=True)
        return _code(errors.UsageError(error.format_message()), error.exit_code)
    except (click.Abort, KeyboardInterrupt):
        say("interrupted", err=True)
        from kingslayer.harness.run.signals.interrupt import Interrupted

        return _code(Interrupted("interrupted"), 130)
    except errors.HarnessError as error:
        return _fail(error)
    except MemoryError:
        hint = "give this process more memory (see ulimit -v), or use a smaller file or a shorter run"
        return _fail(errors.UsageError("there is not enough memory for this input", hint))
    except SystemExit as error:  # no command of kingslayer exits by itself
        hint = "a system or a workload must not call sys.exit(); raise an exception instead"
        return _fail(errors.ContractError(errors.describe(error), hint))
    except BaseException as error:  # a bug: its traceback goes to a file
        import tempfile
        import traceback

        with tempfile.NamedTemporaryFile("w", prefix="kingslayer-crash-", suffix=".txt", delete=False) as file:
            traceback.print_exc(file=file)
        what = f"a bug in kingslayer: {type(error).__name__}: {error}"
        return _fail(errors.InternalError(what, f"{REPORT_IT} with {file.name}"))


def _fail(error: HarnessError) -> int:
    say(output.labelled("error", str(error)), fg="red", err=True)
    return _code(error, error.exit_code)


def _code(error: HarnessError, code: int) -> int:
    """Return the exit code; with --json, print the error as a result first."""
    own_arguments = [*takewhile(lambda word: word != "--", sys.argv)]  # what follows belongs to another command
    if "--json" in own_arguments:
        from kingslayer.api.errors import problem_of
        from kingslayer.history.verdict import Summary

        output.json_result(Summary.of_problem(problem_of(error, with_hint=True)))
    if "--bisect" in own_arguments:  # for any lower code, git would blame the commit for a mistake in the command
        from kingslayer.harness.cli.replay import ABORT

        return max(code, ABORT)
    return code
