"""Fingerprints the code under test, so that an interrupted session resumes only if that code is unchanged."""

from __future__ import annotations

import functools
import hashlib
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.clusters.packages.shipment import ENTRY_BYTES_MAX, is_of_build
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.bugs import cases
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.run.store import HISTORY, RUNS
from kingslayer.harness.session.builds.inputs import CODE, WORD, BuildInputs
from kingslayer.options.config import CLUSTER, RunConfig

FILES_MAX: Final = 20_000
_IMAGE: Final = re.compile(r"""^\s*image\s*[=:]\s*["']?([^\s"']+)""", re.MULTILINE)
_COMMENT: Final = re.compile(r"^\s*#.*", re.MULTILINE)
_DERIVED: Final = ("__pycache__", "node_modules")
"""Other files of the build determine the content of these folders."""
_OF_RESULTS: Final = (HISTORY, RUNS, f"latest/{HISTORY}", "latest-night", "latest-session")
"""A folder with such an entry is a run, a session or a store."""
_PYTEST_CACHE: Final = ".pytest_cache"
_JUNIT_START_BYTES: Final = 200
_WRITTEN: Final = b"`kingslayer shrink` wrote this test"


def fingerprint(configs: Iterable[RunConfig]) -> str:
    """Return a hash of the user's files and images that these runs use; empty if they use none."""
    given: set[Path] = set()
    files: set[Path] = set()
    images: set[str] = set()
    configs = list(configs)
    for config in configs:
        possible_paths = (config.binary, config.upgrade_to, config.schedule, *config.nemesis, config.workload_file())
        given.update(Path(name) for name in possible_paths if os.path.isfile(name))
        images.update(filter(None, [config.image]))
    by_custom_system = {config.system: config for config in configs if config.system not in SYSTEMS}
    for config in by_custom_system.values():
        files.update(_system_files(config))

    distinct_setups = {repr(replace(config, seed=0, nemesis=())): config for config in configs}
    for config in distinct_setups.values():
        with suppress(HarnessError, OSError, ValueError):  # the runs say what is wrong with their description
            inputs = BuildInputs(config)
            images.update(inputs.images)
            # The folders of sys.path depend on how Python was started, and on what pytest has collected.
            for path in (inputs.paths | inputs.fixed).difference(inputs.import_roots):
                files.update(_build_below(path) if path.is_dir() else [path])

    digests = []
    for path in sorted({path.resolve() for path in (*given, *_without_by_products(files)) if path.is_file()}):
        with suppress(OSError):  # a server cannot read that file either
            if path.suffix in (".toml", ".yaml", ".yml"):
                images.update(_IMAGE.findall(path.read_text(errors="replace")))
            if not is_written_test(path):
                digests.append(f"{path.name} {_digest(path)}")
    digests += [image_id(name) or name for name in sorted(images)]
    return hashlib.sha256(os.fsencode("\n".join(digests))).hexdigest() if digests else ""


def _digest(path: Path) -> str:
    """Return what changes with a file's content. A huge file of data is not read."""
    status = path.stat()
    is_huge_data = status.st_size > ENTRY_BYTES_MAX and not _is_code(path)
    return f"{status.st_size} {status.st_mtime_ns}" if is_huge_data else sha256(path)


def _build_below(top: Path) -> Iterator[Path]:
    """Yield the files of a folder that a server may read, and the code in it, which may lie in a compiler's cache."""
    yield from code_below(top)

    count = 0
    for folder, folders, names in os.walk(top):
        count += len(names)
        if count > FILES_MAX:
            return
        folders[:] = sorted(name for name in folders if name not in _DERIVED and is_of_build(Path(folder, name)))
        paths = (Path(folder, name) for name in names)
        yield from (path for path in paths if path.is_file() and is_of_build(path) and not _is_result(path))


def _without_by_products(files: Iterable[Path]) -> Iterator[Path]:
    """Yield the files that no session and no pytest has written. Any word of a description may happen to name those."""
    here = Path.cwd()

    @functools.cache
    def is_in_results(folder: Path) -> bool:
        if here.is_relative_to(folder) or folder == folder.parent:  # the store may be the project's own folder
            return False
        return _has_results(folder) or is_in_results(folder.parent)

    for path in files:
        is_by_product = _is_result(path) or is_in_results(path.absolute().parent)
        if _is_code(path) or not is_by_product:  # a package of the user's may be called `store`, too
            yield path


def _has_results(folder: Path) -> bool:
    return folder.name == _PYTEST_CACHE or any(os.path.lexists(folder / name) for name in _OF_RESULTS)


def _is_result(path: Path) -> bool:
    """Return whether a session or `triage` writes a file: a mark, a case, a JUnit report, or this command's output."""
    if path.name == "known.toml" or path.name.endswith(cases.SUFFIX):
        return True
    with suppress(OSError):
        if path.suffix == ".xml":
            with path.open("rb") as file:
                return b"<testsuite" in file.read(_JUNIT_START_BYTES)
        return any(os.path.samestat(path.stat(), output) for output in _outputs())
    return False


@functools.cache
def _outputs() -> list[os.stat_result]:
    """Return the files to which this process printed at first. During a test, pytest redirects its output."""
    return [os.fstat(1), os.fstat(2)]


def _is_code(path: Path) -> bool:
    return path.suffix in CODE or (not path.suffix and os.access(path, os.X_OK))


def is_written_test(path: Path) -> bool:
    """Return whether `shrink` wrote this file. Such a test is a result, and no part of the build."""
    return path.match("test_*.py") and _WRITTEN in path.read_bytes()


def _system_files(config: RunConfig) -> Iterator[Path]:
    """Yield the files of a user-defined system: its definition, the files that this mentions, and nearby code."""
    is_python_system = config.subject == CLUSTER and not config.system.endswith(".toml")
    if is_python_system:
        find_system(config.system)  # imports its module
        source = Path(sys.modules[config.system.partition(":")[0]].__file__ or "").absolute()
    else:
        source = Path(config.system.partition("::")[0]).absolute()
    yield source

    is_in_project = source.is_relative_to(Path.cwd())
    yield from _build_below(Path.cwd() if is_in_project and source.suffix != ".toml" else source.parent)
    if is_in_project:  # the server of tests/kingslayer.toml may be an editable install of src/
        yield from code_below(Path.cwd())

    words = {*WORD.findall(_COMMENT.sub("", source.read_text(errors="replace")))} if source.is_file() else ()
    for word in words:
        # A placeholder in braces becomes a wildcard.
        pattern = re.sub(r"\{\w+\}", "*", word.removeprefix("{here}/"))
        with suppress(OSError, ValueError, NotImplementedError):  # most words are not paths
            may_be_program = source.suffix == ".toml" or "/" in word
            if program := shutil.which(word) if may_be_program else None:
                yield Path(program)
            matches = source.parent.glob(pattern) if re.match(r"[./]*\w", pattern) else ()
            for path in matches:
                if path.is_dir():
                    yield from _build_below(path)
                elif path.suffix != ".log":
                    yield path


def code_below(top: Path) -> Iterator[Path]:
    """Yield the scripts, libraries and executables among the first FILES_MAX files below a folder.

    Hidden folders, virtual environments and the folders of runs are left out.
    """
    count = 0
    for folder, folders, names in os.walk(top):
        if "pyvenv.cfg" in names or "history.jsonl" in names or (count := count + len(names)) > FILES_MAX:
            folders.clear()
            continue
        folders[:] = sorted(name for name in folders if not name.startswith((".", *_DERIVED)))
        paths = (Path(folder, name) for name in names)
        yield from filter(_is_code, paths)


def image_id(name: str) -> str:
    """Return the id of an image in this machine's Docker engine; empty if it has none."""
    from kingslayer.clusters.backends import engine  # it loads Docker's client

    try:
        with engine.connect() as client:
            return str(client.api.inspect_image(name)["Id"])
    except Exception:  # the runs say what is wrong with the engine or the image
        return ""
