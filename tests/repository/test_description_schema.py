"""The JSON Schema of kingslayer.toml accepts the descriptions that the loader accepts, and finds typical mistakes."""

from __future__ import annotations

import json
import tomllib
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from jsonschema import Draft7Validator

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli import manual
from kingslayer.harness.cli.main import cli
from kingslayer.harness.cluster.registry import find_system
from tests.repository.test_docs import PAGES, blocks
from tests.source import ROOT

SCHEMA = json.loads(manual.schema())
SERVER = '[server]\nstart = "sleep 1"\nready = 7000\n'
CLIENT = '[client]\nport = 7000\n[client.register]\nread = "GET /{key}"\nwrite = "PUT /{key}?v={value}"\n'


def errors(description: dict[str, Any]) -> list[str]:
    """Return what the schema objects to."""
    return [f"{error.json_path}: {error.message}" for error in Draft7Validator(SCHEMA).iter_errors(description)]


def test_the_schema_is_one_of_draft_7() -> None:
    """Editors understand that draft."""
    Draft7Validator.check_schema(SCHEMA)


def test_the_descriptions_of_the_repository_are_valid() -> None:
    """A description is a TOML file of any name that has [server] or [workers]."""
    files = [path for folder in ("examples", "benchmarks") for path in (ROOT / folder).rglob("*.toml")]
    contents = {path: tomllib.loads(path.read_text()) for path in files}
    descriptions = {path: content for path, content in contents.items() if content.keys() & {"server", "workers"}}
    assert descriptions.keys() >= {path for path in files if path.name == "kingslayer.toml"}
    assert {path: found for path, content in descriptions.items() if (found := errors(content))} == {}


def test_the_descriptions_of_the_manual_are_valid() -> None:
    """A block may show only some tables."""
    contents = [(page.name, tomllib.loads(text)) for page in PAGES for text in blocks(page, "toml")]
    tables = {"server", "client", "workers", "services", "status", "members", "lease", "faults", "actions", "digest"}
    parts = [(name, content) for name, content in contents if content.keys() & tables and "runs" not in content]
    assert len(parts) > 10
    assert [(name, found) for name, content in parts if (found := errors({"server": {}} | content))] == []


@pytest.mark.parametrize(
    "options",
    ["--toml", "--kind lock", "--kind tasks", "--kind orchestrator", "--kind lock --program", "--kind tasks --program"],
)
def test_a_new_description_names_its_schema(options: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The schema lies beside it, accepts it, and is the one with which `docs --schema` refreshes it."""
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(cli, ["new", "system", "mine", *options.split()]).exit_code == 0
    text = Path("mine/kingslayer.toml").read_text()
    schema_file = Path("mine", text.splitlines()[0].removeprefix("#:schema "))
    assert schema_file.read_text("utf-8") == CliRunner().invoke(cli, ["docs", "--schema"]).output == manual.schema()
    assert errors(tomllib.loads(text)) == []


MISTAKES = {
    "unknown top-level key": f'survive = ["kill"]\n{SERVER}{CLIENT}',
    "text for a list": f'survives = "kill"\n{SERVER}{CLIENT}',
    "name with a space": f'name = "my db"\n{SERVER}{CLIENT}',
    "no server": CLIENT,
    "top-level key in a table": f"{SERVER}available = true\n{CLIENT}",
    "key of a library's server": f'{SERVER}command = "x"\n{CLIENT}',
    "out of range": f"{SERVER}timeout_s = 5000\n{CLIENT}",
    "unknown key of a step": f'{SERVER}setup = {{ requests = "GET /" }}\n{CLIENT}',
    "unknown facet": f'{SERVER}{CLIENT}[client.locks]\nacquire = "POST /"',
    "unknown method": f'{SERVER}{CLIENT}get = "GET /"',
    "unknown key of a request": f'{SERVER}{CLIENT}delete = {{ request = "DELETE /", missing = 404 }}',
    "unknown role": f'{SERVER}{CLIENT}[status]\nrequest = "GET /"\nrole = "/r"\nroles = {{ a = "boss" }}',
    "unknown effect": f'{SERVER}{CLIENT}[faults.mine]\ndo = "true"\neffects = ["kill"]',
    "no removal": f'{SERVER}{CLIENT}[members]\nlist = "GET /"\nadd = "POST /"',
    "digest without a position": f'{SERVER}{CLIENT}[digest]\nrequest = "GET /"\ndigest = "/hash"',
    "unknown kind of file": f'{SERVER}{CLIENT}[files]\nwal = ["*"]',
    "unknown check": '[workers]\ncheck = "mutex"\nprogram = "x"',
    "key of a system for workers": 'available = true\n[workers]\ncheck = "lock"\nprogram = "x"',
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_schema_and_the_loader_refuse_a_mistake(mistake: str, tmp_path: Path) -> None:
    """Both accept the description without the mistake."""
    file = tmp_path / "mine.toml"
    file.write_text(SERVER + CLIENT)
    assert errors(tomllib.loads(file.read_text())) == []
    find_system(str(file))()

    file.write_text(MISTAKES[mistake])
    assert errors(tomllib.loads(file.read_text()))
    with pytest.raises(UsageError):
        find_system(str(file))()
