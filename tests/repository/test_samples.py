"""The manual's sample output is what its commands print.

A sample is a `console` block: a command after "$ ", and then its output, in which "…" stands for any text.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from kingslayer.clusters.systems.etcd.install import install
from tests.chance import Unlucky
from tests.reports import stage
from tests.repository.test_docs import PAGES, blocks, samples
from tests.source import ROOT
from tests.support.real import web_containers

GETTING_STARTED = ROOT / "docs/start/getting-started.md"
"""tests/repository/test_wheel.py plays its samples, with the installed wheel."""
IN_REAL_TIME = {
    "tutorial.md",
    "hunts.md",
    "cases.md",
    "libraries.md",
    "maelstrom.md",
    "library-programs.md",
    "builds.md",
    "containers.md",
    "exact.md",
    "python-systems.md",
    "pytest.md",
}
"""Their output depends on a race or on the machine. So they belong to the soak, and numbers may differ."""
NEEDS = {"library-programs.md": Path("/usr/share/java/curator-recipes.jar")}
"""A file of a package that the page asks its reader to install."""
FILES = {
    "tutorial.md": {"kingslayer.toml": "toml"},
    "containers.md": {"compose.yaml": "yaml", "test_shop.py": "python"},
    "libraries.md": {"test_queue.py": "python", "test_jobs.py": "python"},
    "histories.md": {"ops.csv": "text", "check_stack.py": "python", "history.jsonl": "json"},
    "logs.md": {"raft.log": "text", "locks.csv": "csv"},
    "hunts.md": {"night.toml": "toml"},
}
"""The files that a page asks its reader to write, each with its language. They take its blocks in order."""


def shows(printed: str, sample: str, *, any_numbers: bool = False) -> bool:
    """Return whether the parts of a sample between its "…" were printed in this order, however lines are broken."""

    def plain(text: str) -> str:
        return " ".join((re.sub(r"\d+([.,]\d+)*", "0", text) if any_numbers else text).split())

    rest = plain(printed)
    for part in filter(None, map(plain, sample.split("…"))):
        _, found, rest = rest.partition(part)
        if not found:
            return False
    return True


def prepare(page: Path, folder: Path) -> None:
    """Put into a folder what the reader of a page has."""
    if any("examples/" in command for command, _ in samples(page)):  # pytest would collect them
        (folder / "examples").symlink_to(ROOT / "examples")
    files = FILES.get(page.name, {})
    unused = {language: blocks(page, language) for language in files.values()}
    for name, language in files.items():
        (folder / name).write_text(unused[language].pop(0))
    for version in re.findall(r"\$ install -D etcd-([\d.]+)/etcd", page.read_text()):
        (folder / f"etcd-{version}").symlink_to(Path(install(version).command[0]).parent)


def play(
    steps: list[tuple[str, str]],
    folder: Path,
    environment: dict[str, str],
    *,
    in_real_time: bool,
    prefix: Sequence[str] = (),
) -> None:
    """Run the commands of some samples one after the other, and compare what they print."""
    environment = environment | {"COLUMNS": "100"}
    for command, sample in steps:
        if re.fullmatch(r"cd \S+", command):
            folder /= command.removeprefix("cd ")
            continue
        argv = [*prefix, "sh", "-c", f"exec 2>&1; {command}"]
        done = subprocess.run(argv, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True, check=False)
        assert done.returncode in (0, 1), done.stdout
        if not shows(done.stdout, sample, any_numbers=in_real_time):
            raise (Unlucky if in_real_time else AssertionError)(f"{command} printed:\n{done.stdout}")


def start_containers(folder, request):
    """Start the compose file of a page, with an image that needs no registry."""
    web_containers.ensure_image()
    file = folder / "compose.yaml"
    file.write_text(file.read_text().replace("image: busybox", f"image: {web_containers.IMAGE}"))
    compose = [*(["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]), "-p", "shop"]
    request.addfinalizer(lambda: subprocess.run([*compose, "down", "--timeout", "0"], cwd=folder, check=True))
    subprocess.run([*compose, "up", "-d"], cwd=folder, check=True)


@pytest.mark.parametrize(
    "page",
    [
        pytest.param(
            page, id=page.name, marks=[pytest.mark.soak, pytest.mark.timeout(900)] * (page.name in IN_REAL_TIME)
        )
        for page in PAGES
        if samples(page) and page != GETTING_STARTED
    ],
)
def test_a_page_shows_what_its_commands_print(page: Path, tmp_path: Path, request) -> None:
    """The samples of a page, one after the other in one folder, end with a verdict and print what the page shows."""
    if not NEEDS.get(page.name, page).exists():
        pytest.skip(f"there is no {NEEDS[page.name]}")
    prepare(page, tmp_path)
    if (tmp_path / "compose.yaml").exists():
        start_containers(tmp_path, request)
    environment = os.environ | {"PATH": f"{Path(stage.COMMAND).parent}:{os.environ['PATH']}"}
    play(samples(page), tmp_path, environment, in_real_time=page.name in IN_REAL_TIME)


def test_the_sample_of_a_night_is_exact(tmp_path: Path) -> None:
    """The night runs in virtual time, so the gate checks it, although the hunt on its page belongs to the soak."""
    page = ROOT / "docs/reference/hunts.md"
    prepare(page, tmp_path)
    (night,) = (step for step in samples(page) if "night.toml" in step[0])
    environment = os.environ | {"PATH": f"{Path(stage.COMMAND).parent}:{os.environ['PATH']}"}
    play([night], tmp_path, environment, in_real_time=False)


@pytest.mark.parametrize(
    ("sample", "any_numbers", "fits"),
    [
        ("…\nread 7 at\n0.5 s … ok", False, True),
        ("read 8", False, False),
        ("read 8 at 12 s", True, True),
        ("wrote 8", True, False),
        ("ok … read", False, False),
    ],
)
def test_a_sample_fits_only_its_own_output(sample: str, any_numbers: bool, fits: bool) -> None:
    """Other words, another order and, unless they may vary, other numbers do not fit."""
    assert shows("first\nread 7 at 0.5 s was ok", sample, any_numbers=any_numbers) is fits
