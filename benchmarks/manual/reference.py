"""Write the generated pages of docs/reference/ and the JSON Schema: python -m benchmarks.manual.reference

Each page has a template in pages/, with its headings, its examples and what concerns no single declaration. The text of
each key, option, fault, scenario, promise and stored field comes from the code that declares it.
"""

from __future__ import annotations

import pkgutil
import re
from pathlib import Path
from typing import Any

import jinja2

from benchmarks.manual import (
    check_tables,
    command_tables,
    fault_tables,
    key_tables,
    scenario_tables,
    schema,
    stored_tables,
    texts,
    workload_tables,
)

ROOT = Path(__file__).parents[2]
TEMPLATES = Path(__file__).with_name("pages")
SCHEMA = ROOT / "harness/templates/editor/kingslayer.schema.json"
PARTS = (check_tables, command_tables, fault_tables, key_tables, scenario_tables, stored_tables, texts, workload_tables)
"""The modules that a template can call by their names."""
NOTICE = "<!-- Do not edit: `python -m benchmarks.manual.reference` writes this from the code and {template} -->"


def declared(name: str) -> Any:
    """Return what a name such as "api.features:Features" stands for in the package."""
    return pkgutil.resolve_name(f"kingslayer.{name}")


def page(template: Path) -> str:
    """Return the page of a template."""
    environment = jinja2.Environment(undefined=jinja2.StrictUndefined, trim_blocks=True)
    parts = {module.__name__.rpartition(".")[2]: module for module in PARTS}
    text = environment.from_string(template.read_text("utf-8")).render(declared=declared, **parts)
    notice = NOTICE.format(template=template.relative_to(ROOT))
    return re.sub(r"\n{3,}", "\n\n", f"{notice}\n{text.strip()}\n")


def files() -> dict[Path, str]:
    """Return the text of each generated file."""
    pages = {ROOT / "docs/reference" / template.stem: page(template) for template in sorted(TEMPLATES.glob("*.j2"))}
    return pages | {SCHEMA: schema.text()}


if __name__ == "__main__":
    for path, content in files().items():
        path.write_text(content, encoding="utf-8")
