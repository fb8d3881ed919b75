"""The compiled loops that read histories. checkers/_kernels/__init__.py has the rules for such modules."""

from __future__ import annotations

import importlib.util
import sys
from types import ModuleType


def plain(name: str) -> ModuleType:
    """Return a module such as "kingslayer._kernels.ids" in plain Python. It has another name than the compiled one."""
    alias = f"plain_{name.replace('.', '_')}"
    if alias not in sys.modules:
        package, _, stem = name.rpartition(".")
        (folder,) = importlib.import_module(package).__path__
        spec = importlib.util.spec_from_file_location(alias, f"{folder}/{stem}.py")
        assert spec is not None
        assert spec.loader is not None
        module = importlib.util.module_from_spec(spec)
        sys.modules[alias] = module
        spec.loader.exec_module(module)
    return sys.modules[alias]
