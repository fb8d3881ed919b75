"""The parts of the reference that come from the commands and from the options of pytest, as in their `--help`."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from typing import Any

import click

from benchmarks.manual.texts import MissingText, codes, one_line, table
from kingslayer.harness.cli.main import COMMANDS, cli
from kingslayer.harness.plugin import options as pytest_options
from kingslayer.options.config import OPTIONS


def _escaped(text: str) -> str:
    """Return a help text as Markdown. Flags become code, so that no renderer turns their hyphens into a dash."""
    parts = re.split(r"(`[^`]*`)", one_line(text))
    for position in range(0, len(parts), 2):
        plain = re.sub(r"([*<\[])", r"\\\1", parts[position])
        parts[position] = re.sub(r"(?<![\w-])--[a-z][\w-]*", r"`\g<0>`", plain)
    return "".join(parts)


def _help(command: click.Command) -> str:
    """Return a command's help. click keeps the lines of a paragraph that begins with a backspace."""
    if not command.help:
        raise MissingText(f"the command {command.name} has no help")
    paragraphs = inspect.cleandoc(command.help).split("\n\n")
    return "\n\n".join(f"```text{text[1:]}\n```" if text[0] == "\b" else _escaped(text) for text in paragraphs)


def main_help() -> str:
    """Return the help of `kingslayer` itself, which has the exit codes."""
    return _help(cli)


def _option_rows(command: click.Command) -> Iterator[tuple[str, str, str]]:
    """Yield the first flag, the usage and the text of each option that `--help` shows."""
    for option in command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(click.Context(command))):
            if not option.help:
                raise MissingText(f"{command.name} {option.opts[0]} has no help")
            yield max(option.opts, key=len), _escaped(record[0]), _escaped(record[1])


def options_of_run() -> str:
    """Return the table of the options of `kingslayer run`."""
    return table(("option", "meaning"), (row[1:] for row in _option_rows(cli.commands["run"])))


def _with_subcommands(name: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    yield name, command
    if isinstance(command, click.Group):
        for subname, subcommand in command.commands.items():
            if not subcommand.hidden:
                yield from _with_subcommands(f"{name} {subname}", subcommand)


def commands(*, of_addons: bool) -> str:
    """Return a section for each command of the core, or of the add-ons. Each option is explained once."""
    explained = set() if of_addons else set(_option_rows(cli.commands["run"]))
    parts = []
    for top_name in COMMANDS:
        module = (cli.commands[top_name].callback or cli).__module__
        if module.startswith("kingslayer.addons.") != of_addons:
            continue
        for name, command in _with_subcommands(top_name, cli.commands[top_name]):
            usage = " ".join(["kingslayer", name, *command.collect_usage_pieces(click.Context(command))])
            parts += [f"### {name}", f"```text\n{usage}\n```", _help(command)]

            rows = list(_option_rows(command))
            if new_rows := [row for row in rows if row not in explained]:
                parts.append(table(("option", "meaning"), (row[1:] for row in new_rows)))
            if name == "run":
                parts.append("[Its options](#options-of-a-run) are above.")
            elif repeated := [row[0] for row in rows if row in explained]:
                parts.append(f"Options as above: {codes(repeated)}.")
            explained.update(rows)
    return "\n\n".join(parts)


class _Declarations:
    """Stands in for pytest's parser, and keeps what the plugin declares."""

    def __init__(self) -> None:
        self.options: dict[str, tuple[str, str]] = {}
        self.settings: dict[str, str] = {}

    def getgroup(self, *_: str) -> _Declarations:
        return self

    def addoption(self, *flags: str, **keywords: Any) -> None:
        usage = f"{', '.join(flags)} {keywords.get('metavar', '')}".strip()
        self.options[flags[0]] = (usage, keywords["help"].replace("%%", "%"))

    def addini(self, name: str, text: str, *_: Any, **__: Any) -> None:
        self.settings[name] = text


def options_of_pytest() -> str:
    """Return the table of the plugin's options, and of its settings that have no option."""
    declarations: Any = _Declarations()
    pytest_options.declare(declarations)
    of_runs = {option.pytest_flag: option for option in OPTIONS.values()}

    rows = []
    for flag, (usage, text) in declarations.options.items():
        meaning = text.replace(of_runs[flag].help, f"As {of_runs[flag].flag} of a run.") if flag in of_runs else text
        rows.append((_escaped(usage), _escaped(meaning)))
    for name, text in declarations.settings.items():
        if not text.startswith("same as"):
            rows.append((f"`{name}`", f"Only in the ini file: {_escaped(text)}."))
    return table(("option", "meaning"), rows)
