"""What the packages promise to export is there."""

from __future__ import annotations

import ast
import importlib
import subprocess
import sys
from pathlib import Path

import pytest

import kingslayer
from tests.source import ROOT, module_name, parsed, product_files


def exported(path: Path) -> list[str]:
    """Return the names in a module's __all__; empty where it has none."""
    if "__all__" not in (ROOT / path).read_text():  # most files need not be parsed
        return []
    for node in parsed(path).body:
        targets = (
            node.targets if isinstance(node, ast.Assign) else [node.target] if isinstance(node, ast.AnnAssign) else []
        )
        if any(isinstance(target, ast.Name) and target.id == "__all__" for target in targets):
            return list(importlib.import_module(module_name(path)).__all__)
    return []


@pytest.mark.parametrize(
    "path",
    [path for path in product_files() if exported(path)],
    ids=str,
)
def test_exported_names_are_there(path: Path) -> None:
    """Every name in __all__ resolves, and stands there once."""
    module = importlib.import_module(module_name(path))
    names = exported(path)
    assert len(set(names)) == len(names)
    assert [name for name in names if not hasattr(module, name)] == []


def test_the_public_face_is_light() -> None:
    """`import kingslayer` loads nothing heavy; its names do when they are used."""
    heavy = "{'numpy', 'docker', 'plotly', 'grpc', 'jinja2', 'rich'}"
    code = f"import sys, kingslayer; print(sorted({heavy} & set(sys.modules)))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


def test_a_path_and_a_model_are_enough_for_a_check(tmp_path):
    """`kingslayer.check` takes a path as text, and tells a defect of the file as a warning."""
    history = (ROOT / "tests/released/c82282b/runs/register-invalid/1/history.jsonl").read_text()
    (tmp_path / "history.jsonl").write_text(history + '{"index":')
    with pytest.warns(kingslayer.HistoryWarning, match="half-written"):
        summary, _ = kingslayer.check(f"{tmp_path}/history.jsonl", "cas-register")
    assert summary.verdict == "invalid"
