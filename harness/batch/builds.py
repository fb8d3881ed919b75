"""Fingerprints the code under test, so that an interrupted batch resumes only if that code is unchanged."""

from __future__ import annotations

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
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.batch.remote.inputs import CODE, WORD, BuildInputs
from kingslayer.harness.subjects.cluster.registry import find_system
from kingslayer.options.config import CLUSTER, RunConfig

FILES_MAX: Final = 20_000
_IMAGE: Final = re.compile(r"""^\s*image\s*[=:]\s*["']?([^\s"']+)""", re.MULTILINE)
_WRITTEN: Final = b"`kingslayer shrink` wrote this test"


def fingerprint(configs: Iterable[RunConfig]) -> str:
    """Return a hash of the user's files and images that these runs use; empty if they use none."""
    files: set[Path] = set()
    images: set[str] = set()
    configs = list(configs)
    for config in configs:
        possible_paths = (config.binary, config.upgrade_to, config.schedule, *config.nemesis, config.workload_file())
        files.update(Path(name) for name in possible_paths if os.path.isfile(name))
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
                files.update(code_below(path) if path.is_dir() else [path])

    digests = []
    for path in sorted({path.resolve() for path in files if path.is_file()}):
        with suppress(OSError):  # a server cannot read that file either
            if path.suffix in (".toml", ".yaml", ".yml"):
                images.update(_IMAGE.findall(path.read_text(errors="replace")))
            if not is_written_test(path):
                digests.append(f"{path.name} {sha256(path)}")
    digests += [image_id(name) or name for name in sorted(images)]
    return hashlib.sha256(os.fsencode("\n".join(digests))).hexdigest() if digests else ""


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

    is_in_project = source.suffix != ".toml" and source.is_relative_to(Path.cwd())
    yield from code_below(Path.cwd() if is_in_project else source.parent)

    words = {*WORD.findall(source.read_text(errors="replace"))} if source.is_file() else ()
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
                    yield from code_below(path)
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
        folders[:] = sorted(name for name in folders if not name.startswith((".", "__pycache__", "node_modules")))
        paths = (Path(folder, name) for name in names)
        yield from (path for path in paths if path.suffix in CODE or (not path.suffix and os.access(path, os.X_OK)))


def image_id(name: str) -> str:
    """Return the id of an image in this machine's Docker engine; empty if it has none."""
    from kingslayer.clusters.backends import engine  # it loads Docker's client

    try:
        with engine.connect() as client:
            return str(client.api.inspect_image(name)["Id"])
    except Exception:  # the runs say what is wrong with the engine or the image
        return ""
