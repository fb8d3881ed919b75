"""Finds the files, programs and images that make up the build of a run.

The driver and the workers use the same search, so they can compare what they find.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
import sysconfig
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import kingslayer
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.shared.choices import VERSION
from kingslayer.harness.cluster.registry import find_system, system_of
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import CLUSTER, RunConfig

PACKAGE: Final = Path(kingslayer.__file__).parent

CODE: Final = (
    ".py",
    ".js",
    ".mjs",
    ".cjs",
    ".ts",
    ".rb",
    ".lua",
    ".php",
    ".pl",
    ".sh",
    ".jar",
    ".class",
    ".beam",
    ".so",
)
"""The suffixes of code files. Such files near a system's definition are part of its fingerprint."""
WORD: Final = re.compile(r"""[^\s"',=:\[\]]+""")
_INTERPRETER: Final = re.compile(r"(python|pypy|node|ruby|perl|php|lua|java|sh|bash|dash|env)[\d.]*")
_OF_THE_MACHINE: Final = re.compile(r"/(bin|sbin|lib\w*|usr(?!/(local|src)/)|etc|dev|proc|sys|run|var/(run|log))/")
"""Interpreters and the operating system's files are not part of a build, so they may differ between machines."""
_PLACEHOLDER: Final = re.compile(r"\{\w+\}")


class BuildInputs:
    """The build of one run, as it is on this machine.

    Attributes:
        paths: the files and folders that the run would also find in a copy of this machine's folders.
        fixed: the files and folders that it finds by an absolute path or on the PATH. A copy would not be used.
        project: decides about the hidden files in these folders.
        images: the names of its images.
        import_roots: the folders from which Python imports the user's modules, besides the current one.
        absolute: the options that name one of `paths` but are no relative path, each with the absolute path.
    """

    def __init__(self, config: RunConfig) -> None:
        self.paths: set[Path] = set()
        self.fixed: set[Path] = set()
        self.images = {config.image} if config.image else set()
        self.import_roots: list[Path] = []
        self.absolute: dict[str, str] = {}
        self.project = Project(Path.cwd())

        self._add_option("binary", config.binary)
        if config.upgrade_to and config.system in SYSTEMS:
            self._add_upgrade(config.upgrade_to)
        if os.path.isfile(config.hosts):
            self._add_option("hosts", config.hosts)
        for value in map(str, config.options.values()):
            if "/" in value or os.path.isfile(value):
                self._add_word(value, Path.cwd())

        if config.workload_file():  # a user's workload may import the modules beside it
            self.paths.add(Path.cwd())

        if config.subject == "maelstrom":
            self._add_maelstrom(config)
        elif config.subject != CLUSTER:
            self._add_test(config)
        elif config.system.endswith(".toml"):
            self._add_described(config)
        elif config.system not in SYSTEMS:
            self._add_module(config.system)

    def _add_option(self, key: str, value: str) -> None:
        """Add the file, or the program on the PATH, that an option names. Do nothing if there is none."""
        path = os.path.expanduser(value)
        if not os.path.exists(path):
            path = shutil.which(value) or ""
        if not path:
            return

        self.paths.update(_with_neighbours(Path(path).absolute()))
        if os.path.isabs(path):
            self.absolute[key] = path

    def _add_upgrade(self, target: str) -> None:
        """Add the target of an upgrade if it is a file or an image. A version number needs nothing."""
        if os.path.exists(os.path.expanduser(target)):
            self._add_option("upgrade_to", target)
        elif not re.fullmatch(VERSION, target):
            self.images.add(target)

    def _add_maelstrom(self, config: RunConfig) -> None:
        program = kind_of(config).entry_point(config)
        if not _INTERPRETER.fullmatch(Path(program).name):
            self._add_option("bin", program)
        self.paths.add(Path.cwd())
        for word in config.subject_options.get("args", ()):
            self._add_word(word, Path.cwd())

    def _add_test(self, config: RunConfig) -> None:
        """Add a user's test file, the files that it names, and the folders from which it can import."""
        source = Path(kind_of(config).entry_point(config)).absolute()
        self.paths.update((Path.cwd(), source.parent))
        self._add_source(source)
        self._add_import_roots()

    def _add_described(self, config: RunConfig) -> None:
        source = Path(config.system).absolute()
        self._add_option("system", config.system)
        self.paths.add(source.parent)
        self._add_source(source)

        system = system_of(config)
        self.project = system.project
        before_compose = {*self.paths}
        for file in system.compose_files():
            self.paths.add(file.parent)
            self._add_source(file)
        # Only the description can send a hidden file, also if a compose file names it as `env_file`.
        self.paths -= {path for path in self.paths - before_compose if path.name.startswith(".") and path.is_file()}
        self.images.update(system.image_names())

    def _add_module(self, system: str) -> None:
        """Add the code of a system that is given as "module:Class", unless it is part of kingslayer."""
        find_system(system)
        name = system.partition(":")[0]
        source = Path(sys.modules[name].__file__ or "").absolute()
        if source.is_relative_to(PACKAGE):
            return

        # The module a.b is in ROOT/a/b.py, or one level deeper in ROOT/a/b/__init__.py.
        depth = name.count(".") + (source.stem == "__init__")
        import_root = source.parents[depth]
        # This process may have imported another project's module of that name. A run prefers the current folder.
        namesake = Path.cwd() / source.relative_to(import_root)
        if namesake.is_file():
            source = namesake
            import_root = Path.cwd()

        if _is_installed(import_root):
            top_level_package = source.relative_to(import_root).parts[0]
            self.paths.add(import_root / top_level_package)
        else:
            self.paths.add(Path.cwd() if import_root.is_relative_to(Path.cwd()) else import_root)
        if import_root != Path.cwd():
            self.import_roots.append(import_root)
        self._add_source(source)
        self._add_import_roots()

    def _add_import_roots(self) -> None:
        """Add the folders of PYTHONPATH, and the user's packages. A worker would import its own copies otherwise."""
        skipped_roots = (Path.cwd(), PACKAGE.parent, Path(sys.argv[0]).resolve().parent)
        for entry in sys.path:
            root = Path(entry).absolute()
            if root in skipped_roots or _is_installed(root):
                continue
            if root.is_dir():
                self.paths.add(root)
                self.import_roots.append(root)

        for package in _own_packages():
            self.paths.add(package)
            if package.parent not in (Path.cwd(), *self.import_roots):
                self.import_roots.append(package.parent)

    def _add_source(self, source: Path) -> None:
        """Add a description, a Compose file or a module, and whatever it names."""
        self.paths.add(source)
        text = source.read_text(errors="replace")
        if source.suffix != ".toml":
            for word in set(WORD.findall(text)):
                self._add_word(word, source.parent)
            return

        for key, value in _strings("", tomllib.loads(text)):
            for position, word in enumerate(WORD.findall(value)):
                self._add_word(word, source.parent)
                is_server_program = key == "start" and position == 0
                self._add_program(word, is_server=is_server_program)

    def _add_program(self, word: str, *, is_server: bool) -> None:
        """Add the program that a word names, by an absolute path or on the PATH, to the fixed files."""
        is_relative = "/" in word and not os.path.isabs(word)
        if is_relative or _INTERPRETER.fullmatch(Path(word).name):
            return

        program = shutil.which(word)
        # Many words, such as "id" and "true", are also programs of the operating system.
        if program and (is_server or not _OF_THE_MACHINE.match(program)):
            self.fixed.add(Path(program))

    def _add_word(self, word: str, folder: Path) -> None:
        """Add the files that a word may name. A placeholder, such as {version}, stands for any text."""
        pattern = _PLACEHOLDER.sub("*", word.removeprefix("{here}/"))
        looks_like_path = re.match(r"[./]*\w", pattern)
        if not looks_like_path or _OF_THE_MACHINE.match(pattern):
            return

        with suppress(OSError, ValueError):  # most words are not paths
            if not os.path.isabs(pattern):
                for path in folder.glob(pattern):
                    self.paths.update(_with_neighbours(path))
            elif re.match(r"/[^/]+/[\w.]", pattern):  # "/tmp" and "/data/{name}" are not a build
                for path in Path("/").glob(pattern[1:]):
                    if not _INTERPRETER.fullmatch(path.name):
                        self.fixed.update(_with_neighbours(path))


def _with_neighbours(path: Path) -> Iterator[Path]:
    """Yield a path, and what it may load: the folder of a script, or the shared libraries near a binary."""
    if path.suffix == ".log":
        return
    yield path

    real = path.resolve()
    if not real.is_file() or str(real).startswith("/usr/"):
        return
    if real.suffix in CODE:
        yield real.parent
    elif os.access(real, os.X_OK):
        libraries = (*real.parent.glob("*.so*"), *real.parent.parent.glob("lib/*.so*"))
        yield from (library for library in libraries if not _OF_THE_MACHINE.match(str(library)))


def _own_packages() -> Iterator[Path]:
    """Yield the packages that were installed from a folder, a file or a repository, and not from a registry."""
    for distribution in metadata.distributions():
        # conda's packages keep the direct_url.json of the machine that built them.
        if not distribution.read_text("direct_url.json") or "conda" in (distribution.read_text("INSTALLER") or ""):
            continue
        if distribution.name == "kingslayer":
            continue

        names = {file.parts[0] for file in distribution.files or ()} - {"..", "__pycache__"}
        for name in sorted(names):
            if not name.startswith("__editable__") and not name.endswith(".pth"):  # they have this machine's paths
                yield Path(str(distribution.locate_file(name)))
        for name in (distribution.read_text("top_level.txt") or "").split():  # an editable install lists no source
            spec = find_spec(name) if name.isidentifier() else None
            if spec and spec.origin:
                is_package = spec.submodule_search_locations
                yield Path(spec.origin).parent if is_package else Path(spec.origin)


def _is_installed(root: Path) -> bool:
    """Return whether a folder of sys.path has the standard library or installed packages."""
    return root.name in ("site-packages", "dist-packages") or root.is_relative_to(sysconfig.get_path("stdlib"))


def _strings(key: str, value: object) -> Iterator[tuple[str, str]]:
    """Yield each string of a TOML value with its key. In a list, only the first item has the key.

    The strings in `local_files` are skipped.
    """
    if isinstance(value, str):
        yield key, value
    elif isinstance(value, dict):
        for name, item in value.items():
            if name != "local_files":
                yield from _strings(name, item)
    elif isinstance(value, list):
        for position, item in enumerate(value):
            yield from _strings("" if position else key, item)
