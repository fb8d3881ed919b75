"""Which folder may import which (docs/explanation/architecture.md), late imports included."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.source import FOLDERS, ROOT, imports, module_name, product_files, python_files

PARTS = {"checkers", "clusters", "nemesis", "reports"}
MAY_IMPORT = {
    "kernel": set[str](),
    **{part: set[str]() for part in PARTS},
    "coordinator": set[str](),
    "clusters": {"coordinator"},
    "reports": {"nemesis"},
    "workloads": {"checkers"},
    "harness": {"workloads", "coordinator", *PARTS},
    "addons": {"harness", "workloads", "coordinator", *PARTS},
    "team": {"addons"},
}
"""For each folder, the others that it may import besides the kernel, which is the rest of src/kingslayer/.

`team` has only the public names of its add-on. So no part of the core imports an add-on.
"""
ADDON_MAY_IMPORT = {"histories": {"libraries"}, "libraries": {"containers"}, "maelstrom": {"serve"}}
"""The add-ons that import other add-ons."""

KERNEL_LIBRARIES = {"msgspec", "numpy", "cython"}
PUBLIC = Path("src/kingslayer/__init__.py")
"""The public names: the one module that names every layer. Only users import it."""

MODULES = {module_name(path) for path in product_files()}
UNPREFIXED = re.compile(rf"(?<![\w./-])(?:{'|'.join(FOLDERS)})(?:\.[a-z_]+)+(?::\w+)?")
"""A module's name without "kingslayer.", as one word of a string."""


def folder_of(module: str) -> str:
    """Return the folder of a module: "kernel" for what lies in src/kingslayer/ itself."""
    name = module.split(".")[1] if "." in module else ""
    return name if name in MAY_IMPORT else "kernel"


def addon_of(module: str) -> str:
    """Return the add-on of a module; "" for a module of the core."""
    return module.split(".")[2] if module.startswith("kingslayer.addons.") else ""


def own_imports(path: Path) -> set[str]:
    """Return the modules of this project that a file imports."""
    return imports(path) & MODULES


@pytest.mark.parametrize("folder", sorted(MAY_IMPORT))
def test_imports_go_one_way(folder: str) -> None:
    """Each folder imports itself, the kernel, and the folders below it. Imports for types count, too."""
    allowed = MAY_IMPORT[folder] | {folder, "kernel"}
    against = {
        f"{path} imports {name}"
        for path in product_files()
        if path != PUBLIC and folder_of(module_name(path)) == folder
        for name in own_imports(path) - {"kingslayer"}
        if folder_of(name) not in allowed
    }
    assert against == set()


def test_an_addon_imports_few_others() -> None:
    """Each such import is listed in ADDON_MAY_IMPORT."""
    against = {
        f"{path} imports {name}"
        for path in product_files()
        if (addon := addon_of(module_name(path)))
        for name in own_imports(path)
        if addon_of(name) not in {"", addon, *ADDON_MAY_IMPORT.get(addon, ())}
    }
    assert against == set()


def test_teams_need_no_harness() -> None:
    """An agent that uses a team loads nothing that runs tests."""
    folders = {
        folder_of(name)
        for path in product_files()
        if addon_of(module_name(path)) == "team"
        for name in own_imports(path)
    }
    assert folders <= {"kernel", "addons", "team", "clusters", "coordinator"}


def test_no_subject_imports_another() -> None:
    """What two of them need lies in `shared`, or further down."""
    libraries = "kingslayer.addons.libraries"
    subjects = {
        "kingslayer.harness.cluster.",
        "kingslayer.addons.maelstrom.",
        f"{libraries}.jobs.",
        f"{libraries}.library.",
    }
    against = {
        f"{path} imports {name}"
        for path in product_files()
        if module_name(path).startswith((f"{libraries}.shared.", *subjects))
        for name in own_imports(path)
        if any(f"{name}.".startswith(each) and not module_name(path).startswith(each) for each in subjects)
    }
    assert against == set()


def test_the_team_speaks_to_facets() -> None:
    """One module of teams knows which systems there are. All others use only the facets, or adapt teams to them."""
    users = {
        str(path)
        for path in product_files()
        if module_name(path).startswith("kingslayer.addons.team")
        if any(name.startswith("kingslayer.clusters.systems") for name in imports(path))
    }
    assert users <= {"src/kingslayer/addons/team/service/engines.py", "src/kingslayer/addons/team/facets.py"}


def test_the_kernel_needs_few_libraries() -> None:
    """The kernel imports the standard library, msgspec, numpy, and cython for its loops.

    What the commands share also needs click.
    """
    for path in product_files():
        own = path.name in ("terminal.py", "click_types.py")
        if folder_of(module_name(path)) == "kernel" and not own:
            others = {name.split(".")[0] for name in imports(path)} - set(sys.stdlib_module_names) - {"kingslayer"}
            assert others <= KERNEL_LIBRARIES, path


@pytest.mark.parametrize("folder", ["cli", "plugin"])
def test_nothing_imports_the_entry_points(folder: str) -> None:
    """Only users start the command line and the pytest plugin. The commands and fixtures of add-ons are their parts."""
    package = f"kingslayer.harness.{folder}"
    users = {
        str(path)
        for path in product_files()
        if path != PUBLIC and package not in module_name(path)
        if not (addon_of(module_name(path)) and path.stem in ("command", "model_options", "fixture"))
        if any(name == package or name.startswith(f"{package}.") for name in own_imports(path))
    }
    assert users == set()


def test_no_imports_go_round() -> None:
    """No chain of imports between modules leads back to its start; late imports and those for types count, too."""
    graph = {module_name(path): own_imports(path) - {"kingslayer"} for path in product_files() if path != PUBLIC}
    assert list(circles(graph)) == []


HARNESS = "kingslayer.harness."
OWN_LAYERS = {
    "session.outcome": "outcome",
    "session.pool": "pool",
    "session.builds": "builds",
    "bugs.shrink": "trials",
    "bugs.replay": "trials",
}
"""Shrinking and replays use the pool, and a session uses them in turn. So these count apart from their folders."""


def layer_of(module):
    name = module.removeprefix(HARNESS)
    return OWN_LAYERS.get(".".join(name.split(".")[:2]), name.partition(".")[0])


def test_the_folders_of_the_harness_form_no_cycle() -> None:
    """No chain of imports leads back to its folder."""
    graph = dict[str, set[str]]()
    for path in product_files():
        if (module := module_name(path)).startswith(HARNESS):
            imported = {layer_of(name) for name in own_imports(path) if name.startswith(HARNESS)}
            graph.setdefault(layer_of(module), set()).update(imported - {layer_of(module)})
    assert "run" in graph["cluster"]
    assert list(circles(graph)) == []


def circles(graph: dict[str, set[str]]) -> Iterator[list[str]]:
    """Yield one circle for each module from which some chain of imports comes back to a module above it."""
    done: set[str] = set()

    def walk(name: str, above: list[str]) -> Iterator[list[str]]:
        if name in above:
            yield [*above[above.index(name) :], name]
        elif name not in done:
            for following in sorted(graph.get(name, ())):
                yield from walk(following, [*above, name])
            done.add(name)

    for start in sorted(graph):
        yield from walk(start, [])


def test_modules_are_named_in_full() -> None:
    """No file names `harness.…` without `kingslayer.`: an installed package has no such module."""
    short = {}
    for path in python_files():
        if path.name == "test_layers.py":
            continue
        words = [name for name in imports(path) if name.split(".")[0] in FOLDERS]
        words += UNPREFIXED.findall((ROOT / path).read_text())
        if found := {word for word in words if f"kingslayer.{word.partition(':')[0]}" in MODULES}:
            short[str(path)] = found
    assert short == {}


def test_the_agent_needs_only_the_standard_library() -> None:
    """The node agent travels to nodes that have nothing but Python: its files import that and one another."""
    agent = "kingslayer.clusters.agent"
    for path in product_files():
        if module_name(path).startswith(agent):
            foreign = {name.split(".")[0] for name in imports(path) if not name.startswith(agent)}
            assert foreign <= set(sys.stdlib_module_names), path


COORDINATOR = "kingslayer.coordinator"


@pytest.mark.parametrize(
    ("part", "others"),
    [
        ("raft", ()),
        ("machine", ("raft",)),
        ("node", ("raft", "machine", "bugs")),
        ("bugs", ("raft", "machine", "node")),
    ],
)
def test_the_coordinator_needs_only_the_standard_library(part: str, others: Sequence[str]) -> None:
    """The parts that run on nodes import the standard library and the parts below them; the cores do no I/O."""
    allowed = tuple(f"{COORDINATOR}.{name}" for name in (part, *others))
    files = [path for path in product_files() if module_name(path).startswith(f"{COORDINATOR}.{part}")]
    assert files
    for path in files:
        foreign = {name.split(".")[0] for name in imports(path) if not name.startswith(allowed)}
        assert foreign <= set(sys.stdlib_module_names), path
        if part in ("raft", "machine"):
            assert not foreign & {"asyncio", "os", "socket", "threading", "time"}, path
