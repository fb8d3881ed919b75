"""examples/task_queue from its compose file, with images that are made from this host's programs."""

from __future__ import annotations

import re
import secrets
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.clusters.systems.described import postgres
from tests.source import ROOT
from tests.support.real.judged import judged, latest
from tests.support.real.probe_image import compose_2
from tests.support.real.web_containers import docker

PROGRAMS = postgres.programs()
PYTHON = Path("/usr/bin/python3")
pytestmark = [
    pytest.mark.soak,
    pytest.mark.docker,
    pytest.mark.skipif(PROGRAMS is None or not PYTHON.exists(), reason="PostgreSQL or Python is not installed"),
]
EXAMPLE = ROOT / "examples/task_queue"
ENTRYPOINT = """#!/bin/sh
set -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  chown -R postgres "$PGDATA" /var/run/postgresql
  chmod 700 "$PGDATA"
  exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --encoding=UTF8
  echo "host all all all $POSTGRES_HOST_AUTH_METHOD" >> "$PGDATA/pg_hba.conf"
  pg_ctl -o "-c listen_addresses=''" -w start
  sleep 1
  pg_ctl -m fast -w stop
fi
exec "$@" -c listen_addresses='*'
"""
"""Starts as the official image does: as root, and then with a temporary server that has no TCP port."""


def make_image(root: Path, paths: list[Path], *changes: str) -> str:
    """Add these files and folders of the host and their libraries to `root`, and return the name of its image."""
    tools = [Path(shutil.which(name, path="/usr/bin:/bin")) for name in ("id", "chown", "chmod", "setpriv", "sleep")]
    paths = [*paths, *tools, Path("/bin/sh")]
    binaries = [
        it for path in paths for it in ([*path.rglob("*.so"), *path.glob("bin/*")] if path.is_dir() else [path])
    ]
    needed = subprocess.run(["ldd", *binaries, *root.rglob("*.so")], capture_output=True, text=True).stdout
    libraries = {Path(name) for name in re.findall(r"(/\S+) \(0x", needed) if not name.startswith(str(root))}
    for path in {*paths, *libraries}:
        (copy := root / path.relative_to("/")).parent.mkdir(parents=True, exist_ok=True)
        ignore = shutil.ignore_patterns("bitcode", "llvmjit*", "test", "config-*", "man")
        if path.is_dir():
            shutil.copytree(path, copy, ignore=ignore, ignore_dangling_symlinks=True, dirs_exist_ok=True)
        else:
            shutil.copy(path, copy)
    for name in ("etc", "tmp", "var/lib/postgresql/data", "var/run/postgresql"):
        (root / name).mkdir(parents=True, exist_ok=True)
    (root / "tmp").chmod(0o1777)
    (root / "etc/passwd").write_text(
        "root:x:0:0::/:\npostgres:x:999:999::/var/lib/postgresql:\nnobody:x:65534:65534::/:\n"
    )
    (root / "etc/group").write_text("root:x:0:\npostgres:x:999:\n")
    name = f"kingslayer-test-example:{secrets.token_hex(4)}"
    files = subprocess.check_output(["tar", "-c", "--owner=0", "--group=0", "-C", root, "."])
    argv = ["docker", "import", *(f"--change={change}" for change in changes), "-", name]
    subprocess.run(argv, input=files, check=True, capture_output=True)
    return name


@pytest.fixture(scope="module")
def _images(tmp_path_factory):
    database, api = (tmp_path_factory.mktemp("images") / name for name in ("db", "api"))
    (database / "usr/bin").mkdir(parents=True)
    (database / "usr/bin/entrypoint").write_text(ENTRYPOINT)
    (database / "usr/bin/entrypoint").chmod(0o755)
    shared = subprocess.check_output([PROGRAMS / "pg_config", "--sharedir"], text=True).strip()
    of_database = [f"ENV PATH={PROGRAMS}:/usr/bin:/bin PGDATA=/var/lib/postgresql/data", 'ENTRYPOINT ["entrypoint"]']
    ask = "import sysconfig; print(sysconfig.get_python_version(), sysconfig.get_path('stdlib'))"
    version, library = subprocess.check_output([PYTHON, "-c", ask], text=True).split()
    requirements = ["--requirement", EXAMPLE / "requirements.txt", f"--python-version={version}"]
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "--only-binary=:all:", "--target", api / "app", *requirements],
        check=True,
    )
    shutil.copy(EXAMPLE / "server.py", api / "app")
    parts = [PROGRAMS.parent, Path(shared), Path("/usr/share/zoneinfo")]
    names = {
        "POSTGRES_IMAGE": make_image(database, parts, *of_database, 'CMD ["postgres"]'),
        "API_IMAGE": make_image(api, [PYTHON, Path(library)], "ENV PATH=/usr/bin:/bin", "WORKDIR /app", "USER nobody"),
    }
    with pytest.MonkeyPatch.context() as patch:
        for variable, value in (names | {"PATH": compose_2()[1]}).items():
            patch.setenv(variable, value)
        yield
    docker("image", "rm", "--force", *names.values())


@pytest.mark.usefixtures("_images")
@pytest.mark.parametrize(("bug", "verdict"), [("none", "valid"), ("no-row-lock", "invalid")])
def test_the_task_queue_runs_from_its_compose_file(bug, verdict, tmp_path):
    """On Docker, the database starts as root and drops to its user. The planted mistake is found."""
    words = ("--backend", "docker", "--nemesis", "kill,service-kill", "--rate", "100", "--option", f"bug={bug}")
    run = judged(tmp_path, str(EXAMPLE / "compose.toml"), *words, "--seed", "1", limit_s=15, verdicts=[verdict])
    assert "unprivileged" not in run.done.stderr
    assert 'owned by user "postgres"' in (latest(tmp_path).path / "nodes/db/server.log").read_text()


@pytest.mark.usefixtures("_images")
def test_statements_are_hit_on_docker(tmp_path):
    """The compose file needs no change for the relay."""
    words = ("--backend", "docker", "--nemesis", "statement-hangs", "--rate", "100", "--seed", "1")
    judged(tmp_path, str(EXAMPLE / "compose.toml"), *words, limit_s=11)
    assert {fault.params["action"] for fault in latest(tmp_path).history().faults if fault.params["hits"]} == {
        "delay",
        "vanish",
    }
