"""A server in Docker sees its build and its toolchain, and nothing else of the user's."""

import asyncio
import os
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends.host_view import HostView
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.packages.visible_files import OpenFiles, VisibleFiles
from kingslayer.harness.cluster.cluster import Cluster
from tests.clusters.systems.described.described import described
from tests.clusters.systems.described.test_starts import server

PRIVATE = (
    "note", ".ssh/key", ".git/config", ".cargo/credentials.toml", ".local/share/keyrings/login", ".local/bin/token",
    "Documents/taxes.py", "src/other/.env", "conda/.condarc", "run/agent", ".cache/kingslayer/runs/other",
)  # fmt: skip
MISSES = ("open {}/note: ENOENT", "No such file: '{}/app/../note'", "sh: {}/note: not found")


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    """Work in a home that is a git repository, and has private files."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", "")
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    for name in (*PRIVATE, "app/settings"):
        write(name)
    return tmp_path


def write(name, text="", mode=0o600):
    path = Path(name).absolute()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)
    return path


def program(name, text=""):
    return write(name, f"#!/bin/sh\n{text}", 0o755)


def link(name, target):
    path = Path(name).absolute()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(Path(target).absolute())
    return path


def project(folder="app", **fields):
    return Project(Path(folder).absolute(), "kingslayer.toml", **fields)


def assert_sees_only(project, needed):
    files = VisibleFiles(project, [])
    assert [path for path in needed if files.hides(path)] == []
    assert [name for name in PRIVATE if not files.hides(Path(name).absolute())] == []


@pytest.mark.parametrize("folder", [".", "app", "src/app"])
def test_a_project_does_not_bring_the_folders_around_it(folder):
    assert_sees_only(project(folder), [write(f"{folder}/server.py")])


def test_a_project_brings_its_repository():
    write("src/app/.git")
    write("src/app/tests/kingslayer.toml")
    assert_sees_only(project("src/app/tests"), [write("src/app/.settings")])


def test_a_home_inside_a_visible_folder_stays_hidden(home, monkeypatch):
    monkeypatch.setenv("HOME", f"{home}/app/home")
    key = write("app/home/key")
    files = VisibleFiles(project(), [])
    assert files.hides(key)
    assert not files.hides(home / "app/settings")


def test_the_path_brings_only_programs_and_their_libraries(home):
    folders = (".", "bin", ".local/bin", ".cargo/bin", "run/shell/bin", "conda/bin", "src/other/bin")
    os.environ["PATH"] = os.pathsep.join(str(home / name) for name in folders)
    needed = [write(f"{prefix}/lib/library") for prefix in (".", ".local", "conda", "src/other", ".local/share/node")]
    write("conda/conda-meta/history")
    link("run/shell", ".local/share/node")
    needed += [program(f"{name}/tool{number}") for number, name in enumerate(folders)]
    needed += [link(".local/bin/ruby", program(".local/share/ruby/bin/ruby")), write(".local/share/ruby/lib/set.rb")]
    assert_sees_only(project(programs=[f"tool{number}" for number in range(6)]), needed)


def tool(prefix, name):
    """Install a program with a library, and return its settings."""
    program(f"{prefix}/bin/{name}")
    write(f"{prefix}/lib/library")
    return [write(f"{prefix}/{part}/note") for part in ("conf", "ssl", "share")]


def test_an_unrelated_tool_shows_no_settings(home):
    """It may be on the PATH itself, behind a link or a shim, or in a virtual environment."""
    private = [*tool("tool", "a"), *tool("linked", "b"), *tool(".rbenv/versions/3", "c"), *tool("venv", "d")]
    link("bin/b", "linked/bin/b")
    program(".rbenv/shims/c")
    program("venv/bin/python")
    write("venv/pyvenv.cfg")
    write("venv/lib/python3.12/site-packages/own.pth", f"{home}/src/other")
    private += [write("venv/pip.conf"), home / "src/other/.env"]
    stock = write("tool/conf/security/java.security")
    os.environ["PATH"] = os.pathsep.join(str(home / name) for name in ("tool/bin", "bin", ".rbenv/shims", "venv/bin"))

    program("app/start", "# a is not needed\nexec ./server --b /data/c")
    files = VisibleFiles(project(programs=["./start"]), [])
    assert [path for path in private if not files.hides(path)] == []
    for prefix in ("tool", "linked", ".rbenv/versions/3", "venv"):
        assert not files.hides(home / prefix / "lib/library")
    assert not files.hides(stock)


@pytest.mark.parametrize("folder", ["jdk/bin", "bin", ".jenv/shims"])
@pytest.mark.parametrize(
    "start", ["sh -c 'exec java'", "env A=1 java", "sh {here}/outer.sh", "true {here}/server.py", "env mvn"]
)
def test_a_tool_that_the_server_calls_keeps_its_settings(home, folder, start):
    needed = tool(".jenv/versions/21", "java")
    link("jdk", ".jenv/versions/21")
    link("bin/java", "jdk/bin/java")
    program(".jenv/shims/java")
    program("maven/mvn", 'exec "${JAVA:-java}"')
    os.environ["PATH"] = f"{home / folder}:{home}/maven"

    write("app/outer.sh", '. "$(dirname "$0")/scripts/inner.sh"')
    write("app/scripts/inner.sh", "java -jar server.jar")
    write("app/server.py", "import helper")
    write("app/helper.py", 'subprocess.run(["java", "-jar", "server.jar"])')
    assert_sees_only(described(home / "app", server(f'start = "{start}"')).project, needed)


def test_a_virtual_environment_brings_its_interpreter_and_editable_packages(home):
    """As with uv, a link leads to the interpreter. The home is on Python's path, too."""
    program(".local/share/uv/3.12.1/bin/python")
    base = link(".local/share/uv/3.12", ".local/share/uv/3.12.1")
    write("venv/pyvenv.cfg", f"home = {base}/bin")
    write("venv/lib/python3.12/site-packages/own.pth", f"{home}/src/library\n{home}")
    needed = [link("venv/bin/python", base / "bin/python"), write(base / "lib/os.py"), write("src/library/a.py")]
    write("app/start", f"#!{home}/venv/bin/python", 0o755)
    assert_sees_only(project(programs=["./start"]), needed)
    assert_sees_only(project(listed=[home / "venv"]), needed)

    link("app/.venv", "venv")  # `uv run` finds it by itself
    assert_sees_only(project(), [home / "app/.venv/bin/python", *needed[1:]])


def test_a_start_script_brings_the_toolchain_that_it_chooses(home):
    """Otherwise the shell would run the system's Java without a word."""
    program("app/start", f'PATH="{home}/jdk/bin:$PATH" exec java {home}/note')
    assert_sees_only(project(programs=["./start"]), [program("jdk/bin/java"), write("jdk/lib/modules")])


@pytest.mark.parametrize(
    ("shim", "manager"),
    [
        (".pyenv/shims/python3", ".pyenv/bin/pyenv"),
        (".rbenv/shims/ruby", "bin/rbenv"),
        (".cargo/bin/cargo", ".cargo/bin/rustup"),
    ],
)
def test_a_shim_is_replaced_by_the_version_that_it_chooses(shim, manager):
    chosen = program(f"toolchain/bin/{Path(shim).name}")
    manager = program(manager, f"echo {chosen}")
    os.environ["PATH"] = f"{link(shim, manager).parent}:{manager.parent}"
    mine = project(programs=[chosen.name])
    assert mine.search_path().startswith(f"{chosen.parent}:")
    assert_sees_only(mine, [chosen, write("toolchain/lib/library")])


def test_a_description_brings_what_it_names(home):
    needed = [write(name) for name in ("listed/a", "conf/n2.toml", "my libs/a", "jars/a", "tls/ca", "seed")]
    lines = f"""
        start = "true --config={home}/conf/{{name}}.toml -cp {home}/jars/*:x {home}/{{ip}}"
        first = "true {{here}}/../seed"
        files = ["../listed"]
        env = {{ PYTHONPATH = "/nowhere:{home}/my libs", HOME = "{home}", CARGO_HOME = "{home}/.cargo" }}
        config = {{ conf = "ca: {home}/tls/ca" }}
    """
    assert_sees_only(described(home / "app", server(lines)).project, needed)


def test_a_link_out_of_the_repository_needs_a_line(caplog):
    keys = link("app/conf/keys", ".ssh")
    HostView(project(listed=[keys]), []).warn_of_gaps()
    HostView(project(local=["conf/keys"]), []).warn_of_gaps()
    assert not caplog.text

    assert_sees_only(project(), [])
    HostView(project(), []).warn_of_gaps()
    assert 'files = ["conf/keys"]' in caplog.text


def test_a_project_that_is_the_home_gets_a_warning(home, caplog):
    HostView(project("."), []).warn_of_gaps()
    assert str(home) in caplog.text


def test_an_open_view_has_the_users_files_but_not_the_engines(home):
    files = OpenFiles(project(), [])
    assert not files.hides(home / "note")
    assert any(home.is_relative_to(mount) for mount in files.writable)
    for name in ("/run/docker.sock", "/var/lib/docker", "/var/lib/kingslayer", "/dev", "/proc"):
        assert not any(Path(name).is_relative_to(mount) for mount in files.mounts)
    assert Path("/etc") not in files.writable
    assert VisibleFiles(project(), []).writable == []


def test_the_advice_finds_a_missing_module_beside_the_project(home):
    write("common/helper.py")
    advice = HostView(project(), []).advice_for("ModuleNotFoundError: No module named 'helper'")
    assert f'files = ["{home}/common"]' in advice


def test_only_a_hidden_file_counts_as_missed(home):
    view = HostView(project(), [])
    for line in MISSES:
        assert f'files = ["{home}/note"]' in view.missed_in(line.format(home))
    for line in ("{}/absent: not found", "{}/app/settings: key not found", "{}/note:12: not found", "built in {}/src"):
        assert not view.missed_in(line.format(home))


@pytest.mark.parametrize(("log", "path"), [("{}/note: ENOENT", "{}/note"), ("ImportError", "/path/to/file")])
def test_a_failed_boot_names_the_line_that_grants_more(home, log, path):
    node = Mock(read=AsyncMock(return_value=log.format(home).encode()))
    cluster = Mock(backend=Mock(view=HostView(project(), [])), machines={"n1": node})
    error = ClusterError("n1 ended")
    asyncio.run(Cluster._explain_view(cluster, error))
    assert f'files = ["{path.format(home)}"]' in str(error)
