"""The core is harness/run/ with all that it imports. It stays small enough to read, and knows no catalogue."""

from __future__ import annotations

import functools

from tests.source import ROOT, imports, module_name, product_files

LINES_MAX = 17_000
RUN = "kingslayer.harness.run"
JUDGE = f"{RUN}.judge"
"""The public `judge` has its path here. It passes the catalogues to the core, which must not import it."""

CATALOGUES = ("addons", "checkers", "clusters", "coordinator", "nemesis", "reports", "workloads")
GENERAL_MODULES = {
    "contract": {"expiry"},
    "primitives": {"operation", "primitive", "requests", "rules"},
    "promises": {"code", "facts", "row", "rule"},
}
"""The other modules of these packages know the built-in primitives and their promises."""


@functools.cache
def core() -> dict[str, str]:
    """Return each module of the core with one that imports it. Late imports, types and packages count."""
    paths = {module_name(path): path for path in product_files()}
    importers = {name: "" for name in paths if name.startswith(f"{RUN}.") and name != JUDGE}
    unread = [*importers]
    for name in unread:
        package = name.rpartition(".")[0]
        for imported in sorted({package, *imports(paths[name])} & (paths.keys() - importers.keys())):
            importers[imported] = name
            unread.append(imported)
    return importers


def is_outside(module: str) -> bool:
    """Return whether a module belongs to a catalogue, or to the rest of the harness."""
    package, _, inner = module.removeprefix("kingslayer.").partition(".")
    if package == "harness":
        return module == JUDGE or inner.partition(".")[0] not in ("", "run")
    if package in GENERAL_MODULES:
        return inner not in ("", *GENERAL_MODULES[package])
    return package in CATALOGUES


def test_the_core_imports_no_catalogue() -> None:
    """Checkers, faults, workloads, primitives, systems and reports reach a run through its subject or its caller."""
    leaks = {
        f"{importer} imports {name}"
        for name, importer in core().items()
        if is_outside(name) and not is_outside(importer)
    }
    assert leaks == set()


def test_a_run_loads_nothing_by_name() -> None:
    """An import that is spelled as a string would escape the other tests."""
    paths = [path for path in product_files() if module_name(path).startswith(RUN)]
    assert [path for path in paths if imports(path) & {"importlib", "kingslayer.border"}] == []


def test_the_core_is_small_enough_to_read() -> None:
    paths = [path for path in product_files() if module_name(path) in core()]
    assert sum(len((ROOT / path).read_text().splitlines()) for path in paths) <= LINES_MAX
