"""The command that writes the files for testing a system of your own."""

from __future__ import annotations

import keyword
import re
from importlib import resources
from pathlib import Path
from string import Template
from typing import Final

import click

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli.manual import SCHEMA_FILE, schema
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.text.terminal import say

ORCHESTRATOR: Final = "orchestrator"
_TEMPLATES: Final = {
    **{name: primitive.template for name, primitive in BUILT_IN.items() if primitive.template},
    ORCHESTRATOR: ORCHESTRATOR,
}
"""The folder of each kind's templates."""


@click.group("new")
def new() -> None:
    """Create template files for a new test."""


@new.command("system")
@click.argument("name")
@click.option("--toml", is_flag=True, help="Write kingslayer.toml, which describes the system without Python.")
@click.option(
    "--kind",
    type=click.Choice([*_TEMPLATES]),
    help="Write kingslayer.toml for this kind of server.",
)
@click.option("--program", is_flag=True, help="With --kind lock or tasks: write a client program, not HTTP requests.")
def system(name: str, toml: bool, kind: str | None = None, program: bool = False) -> None:
    """Write a System, its facets, a test and a README into the new folder NAME.

    The folder also gets a small stand-in server, so the test runs right away. Then replace it with your own server.
    """
    module = name.lower().replace("-", "_")
    if not name.isascii() or not re.fullmatch("[a-z][a-z0-9_]{0,39}", module) or keyword.iskeyword(module):
        raise UsageError(
            f"{name!r} is not a valid system name", "use up to 40 letters, digits and dashes, such as my-db"
        )
    substitutions = {"name": name, "module": module, "Name": module.title().replace("_", "")}
    toml = toml or kind is not None
    folder = _TEMPLATES[kind or "register"] if toml else "python_system"
    if program and kind not in ("lock", "tasks"):
        raise UsageError(
            "--program needs --kind lock or --kind tasks",
            "`kingslayer docs client-programs` has a program for a register",
        )

    shipped = resources.files("kingslayer.harness") / "templates"
    templates = {template.name: template for template in (shipped / folder).iterdir()}
    if program:  # these templates keep the stand-in server, and replace the description
        templates |= {template.name: template for template in (shipped / f"{kind}_program").iterdir()}
    files = {}
    for file_name, template in sorted(templates.items()):
        text = Template(template.read_text(encoding="utf-8")).substitute(substitutions)
        files[file_name.removesuffix(".in").replace("NAME", module)] = text
    if toml:  # Taplo, and editors that use it, take the schema from this first line
        files["kingslayer.toml"] = f"#:schema ./{SCHEMA_FILE}\n{files['kingslayer.toml']}"
        files[SCHEMA_FILE] = schema()

    try:
        Path(name).mkdir()
        for file_name, text in files.items():
            path = Path(name, file_name)
            path.write_text(text, encoding="utf-8")
            say(f"wrote {path}")
    except OSError as error:
        raise UsageError(f"cannot create {name}: {error.strerror}", "choose another name or folder") from error

    nodes = 3 if kind in (None, "register", ORCHESTRATOR) else 1
    say(
        f"\nTry it, and then read {'kingslayer.toml' if toml else 'README.md'}:\n  cd {name}\n  pytest "
        f"--cluster={nodes}"
    )
