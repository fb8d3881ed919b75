"""The names that the manual and the examples of the installed release show, as data.

    python tests/released/surface.py CHECKOUT > tests/released/surface.json

Run it after each release, with that release's Python and a checkout of its commit.
"""

import ast
import importlib
import inspect
import json
import pkgutil
import re
import sys
import typing
from contextlib import suppress
from pathlib import Path

import click
import msgspec
from _pytest.config.argparsing import Parser

import kingslayer

IMPORT = re.compile(r"^\s*(from kingslayer[\w.]* import (?:\([^)]*\)|.*))", re.MULTILINE)
DEFINED = re.compile(r"^(?:class |def )?([A-Za-z]\w+)(?:\(|:| =)", re.MULTILINE)
METHODS = {"__call__", "__enter__", "__exit__", "__iter__", "__len__", "__getitem__"}


def is_ours(value):
    """Return whether kingslayer defines a function or class."""
    return str(getattr(value, "__module__", "")).split(".")[0] == "kingslayer"


def members(kind):
    """Return the public members of a class, with the attributes that its methods set."""
    names = set()
    for base in filter(is_ours, kind.__mro__):
        names |= {*vars(base), *vars(base).get("__annotations__", ())}
        with suppress(OSError, TypeError):
            names |= set(re.findall(r"\bself\.(\w+)(?=(?:, self\.\w+)*(?::.*)? = )", inspect.getsource(base)))
    return {name for name in names if not name.startswith("_") or name in METHODS}


def parameters(value):
    """Return the parameters of a function or class, such as "path, model=, *, limit=, **"; None for anything else."""
    if not (callable(value) and is_ours(value)) or getattr(value, "_is_protocol", False):
        return None
    try:
        found = list(inspect.signature(value).parameters.values())
    except ValueError:
        return None
    words = []
    for each in found:
        if each.kind is each.KEYWORD_ONLY and not {"*", "*args"} & set(words):
            words.append("*")
        special = {each.VAR_POSITIONAL: "*args", each.VAR_KEYWORD: "**"}
        words.append(special.get(each.kind, each.name + "=" * (each.default is not each.empty)))
    return ", ".join(words)


def public_names(checkout):
    """Yield (module, name) for what is exported, what the manual documents, and what examples and pages import."""
    for package in ("kingslayer", "kingslayer.checkers", "kingslayer.team"):
        yield from ((package, name) for name in importlib.import_module(package).__all__)
    files = [*checkout.glob("*.md"), *checkout.glob("docs/**/*.md"), *checkout.glob("examples/**/*.py")]
    for text in map(Path.read_text, [*files, *checkout.glob("harness/**/*.py.in")]):
        for statement in (ast.parse(line).body[0] for line in IMPORT.findall(text)):
            yield from ((statement.module, alias.name) for alias in statement.names)
        for path in re.findall(r"^::: (\S+)", text, re.MULTILINE):
            if not inspect.ismodule(value := pkgutil.resolve_name(path)):
                owner = path.rpartition(".")[0]
                is_method = not inspect.ismodule(pkgutil.resolve_name(owner))
                yield tuple((owner if is_method else path).rsplit(".", 1))
                continue
            names = DEFINED.findall(inspect.getsource(value))
            yield from ((path, name) for name in names if hasattr(value, name))


def python_names(checkout):
    """Return the parameters of each public name. A class has its members under the first of its names."""
    found, seen = {}, set()
    for module, name in sorted(set(public_names(checkout))):
        value = getattr(importlib.import_module(module), name)
        found[f"{module}:{name}"] = parameters(value)
        if isinstance(value, type) and value not in seen:
            seen.add(value)
            for member in sorted(members(value)):
                found[f"{module}:{name}.{member}"] = parameters(getattr(value, member, None))
    return found


def commands(command, path="kingslayer"):
    """Yield each command, and each of its flags."""
    yield path
    for each in command.params:
        if isinstance(each, click.Option):
            yield from (f"{path} {flag}{'' if each.is_flag else ' VALUE'}" for flag in each.opts + each.secondary_opts)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from commands(command.get_command(context, name), f"{path} {name}")


def pytest_names():
    """Yield the plugin's options, ini names and fixtures."""
    from kingslayer.harness import plugin

    parser = Parser(_ispytest=True)
    plugin.pytest_addoption(parser)
    yield from (f"pytest {name}" for group in parser._groups for option in group.options for name in option.names())
    yield from (f"pytest.ini {name}" for name in parser._inidict)
    yield from (f"fixture {name}" for name, value in vars(plugin).items() if "Fixture" in type(value).__name__)
    yield from (f"fixture {name}" for name in plugin.EACH)


def routes():
    """Yield the routes of `kingslayer serve`, and the coordinator's requests with their fields."""
    from kingslayer.addons.serve import run_routes, store_routes
    from kingslayer.coordinator.node import api

    for prefix, module in (("", store_routes), ("/runs/NAME/TIME", run_routes)):
        yield from (f"serve {method} {prefix}{route.path}" for route in module.ROUTES for method in route.methods)
    for kind, methods in api._ROUTES.items():
        for method, route in methods.items():
            yield from (f"coordinator {method} /{kind} {field}".strip() for field in ("", *route.fields.split()))


def json_members(kind, path):
    """Yield the path of each member of a type as JSON."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        for field in msgspec.structs.fields(kind):
            yield f"{path}.{field.encode_name}"
            if path.count(".") < 4:  # a summary holds summaries
                yield from json_members(field.type, f"{path}.{field.encode_name}")
    for inner in typing.get_args(kind):
        yield from json_members(inner, path)


def words():
    """Return all that is public and no name of Python: commands, flags, routes, members of files, and choices."""
    from kingslayer import checkers, nemesis, workloads
    from kingslayer.clusters.systems import SYSTEMS
    from kingslayer.harness.bugs import known
    from kingslayer.harness.cli.main import cli
    from kingslayer.harness.session import findings
    from kingslayer.harness.session.sources import night_file as plan
    from kingslayer.options.config import RunRecord

    files = {"run": RunRecord, "event": kingslayer.Op, "verdict": kingslayer.Summary, "schedule": kingslayer.Schedule}
    files |= {"night": plan.NightFile, "known": known.Known, "results": findings.Findings}
    choices = {
        "system": SYSTEMS,
        "workload": workloads.WORKLOADS,
        "fault": nemesis.FAMILIES,
        "model": checkers.MODEL_NAMES,
    }
    return sorted(
        {
            *commands(cli),
            *pytest_names(),
            *routes(),
            *(f"member {path}" for name, kind in files.items() for path in json_members(kind, name)),
            *(f"{kind} {name}" for kind, names in choices.items() for name in names),
        }
    )


if __name__ == "__main__":
    print(json.dumps({"python": python_names(Path(sys.argv[1])), "words": words()}, indent=0))
