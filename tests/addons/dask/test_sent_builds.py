"""Each part of a build is either sent to the dask workers, or compared with theirs."""

import os
import sys
from pathlib import Path

import pytest

from kingslayer import RunConfig, UsageError
from kingslayer.addons.dask import archive
from kingslayer.addons.dask.snapshots import Snapshots
from kingslayer.harness.session.builds import fingerprints
from kingslayer.harness.session.builds.inputs import BuildInputs
from tests.wording import gives

DESCRIBED = RunConfig(system="db.toml", version="2")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """An empty working folder, with room beside it."""
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


def write(name: str, text: str = "new") -> None:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)
    Path(name).chmod(0o755)


def describe(server: str) -> None:
    write("db.toml", f'[server]\n{server}\nready = 7000\n[client]\nspeaks = "etcd"\n')


def sent(config: RunConfig) -> Path:
    """Return a worker's copy of the current folder."""
    root = Path.cwd().parent / "worker"
    archive.unpack(archive.pack(BuildInputs(config).paths), root)
    return archive.below(root, os.getcwd())


def test_a_description_is_sent_with_its_folder_and_what_it_names():
    """Programs stay executable and links stay inside the copy, but secrets, caches and stores stay at home."""
    describe('start = "./target/db-{version} ../shared/plugin.py"')
    wanted = ["target/db-2", "data/rules.json", "../shared/plugin.py", "../shared/imported.py", "../linked/client.js"]
    unwanted = [".token", "target/CACHEDIR.TAG", "venv/pyvenv.cfg", "store/db/1/history.jsonl", "../other/file"]
    for name in wanted + unwanted:
        write(name)
    Path("link").symlink_to(Path("../linked").resolve())

    copy = sent(DESCRIBED)
    write("link/client.js", "changed later")
    assert [name for name in wanted + unwanted if os.access(copy / name, os.X_OK)] == wanted
    assert (copy / "link/client.js").read_text() == "new"


def test_a_binary_is_sent_with_its_libraries():
    """The run on the worker is told where the copy is."""
    write("../own/bin/etcd")
    write("../own/lib/libraft.so.1")
    config = RunConfig(system="etcd", binary=os.path.abspath("../own/bin/etcd"))
    assert (sent(config).parent / "own/lib/libraft.so.1").exists()
    assert BuildInputs(config).absolute == {"binary": config.binary}


def test_a_python_system_is_sent_with_the_users_own_packages(tmp_path, monkeypatch):
    """A package from a registry is not sent."""
    write("sent_system.py", "from kingslayer.clusters.systems.memory import Memory")
    write("../on_path/helper.py")
    for name in ("own", "released"):
        write(f"../site-packages/{name}/__init__.py")
        write(f"../site-packages/{name}-1.dist-info/METADATA", f"Name: {name}")
        write(f"../site-packages/{name}-1.dist-info/RECORD", f"{name}/__init__.py,,")
    write("../site-packages/own-1.dist-info/direct_url.json", "{}")
    installed = [entry for entry in sys.path if "/lib/python" in entry]
    monkeypatch.setattr(sys, "path", [str(tmp_path / "on_path"), str(tmp_path / "site-packages"), *installed])

    copy = sent(RunConfig(system="sent_system:Memory")).parent
    modules = sorted(str(path.relative_to(copy)) for path in copy.rglob("*.py"))
    assert modules == ["on_path/helper.py", "project/sent_system.py", "site-packages/own/__init__.py"]


@pytest.mark.parametrize(
    ("start", "changed"), [("own-db", "own-db"), ("{}/own-db", "own-db"), ("python3 {}/main.py", "imported.py")]
)
def test_what_a_run_finds_outside_the_copy_is_compared(tmp_path, monkeypatch, start, changed):
    """A program on the PATH and code at an absolute path are compared, but not the interpreter."""
    for name in ("own-db", "main.py", "imported.py"):
        write(f"../opt/{name}")
    monkeypatch.setenv("PATH", str(tmp_path / "opt"), prepend=os.pathsep)
    describe(f'start = "{start.format(tmp_path / "opt")}"')

    before = fingerprints.of_unsent(BuildInputs(DESCRIBED), is_sent=True)
    write(f"../opt/{changed}", "yesterday")
    (differing,) = before - fingerprints.of_unsent(BuildInputs(DESCRIBED), is_sent=True)
    assert changed in differing.name
    assert not any("python" in part.name for part in before)


@pytest.mark.parametrize(
    "config", [DESCRIBED, RunConfig(system="etcd", image="db:2"), RunConfig(system="etcd", upgrade_to="db:2")]
)
def test_an_image_is_compared_by_its_id(monkeypatch, config):
    """The same tag may name another image on another machine."""
    describe('image = "db:{version}"')
    monkeypatch.setattr(fingerprints, "image_id", {"db:2": "sha256:1234"}.get)
    assert fingerprints.of_unsent(BuildInputs(config), is_sent=True) == {("image db:2", "sha256:1234")}


def test_a_virtual_environment_is_not_sent():
    """Its programs work only in their place."""
    describe('start = ".venv/bin/server"')
    write(".venv/bin/server")
    write(".venv/pyvenv.cfg")
    with pytest.raises(archive.CannotSend):
        sent(DESCRIBED)


@pytest.mark.parametrize("name", [".env", "conf/.env"])
def test_the_description_decides_about_a_hidden_file(name, wording):
    """A listed folder does not decide. Nobody is asked about the files of tools."""
    for file in (name, "conf/plain", ".gitignore"):
        write(file)
    server = 'start = "python3 main.py"\n'
    describe(server + 'files = ["conf"]')
    with wording.raises(UsageError, f'files = ["{name}"]', "local_files"):
        Snapshots(print).of(DESCRIBED)

    for key, is_sent in (("local_files", False), ("files", True)):
        describe(f'{server}{key} = ["{name}"]')
        said = []
        snapshot = Snapshots(said.append).of(DESCRIBED)
        assert (os.fsencode(os.path.abspath(name)) in snapshot.delivery) is is_sent
        assert gives(said, name) is not is_sent
