"""Whole runs of the templates' servers, from compose files and through client programs."""

import json
import sqlite3
from contextlib import closing

import pytest

from kingslayer.clusters.packages.images import node_tag
from tests import inner
from tests.support.real.judged import COMMAND, latest
from tests.support.real.ordinary_user import as_user, edit, new_system
from tests.support.real.probe_image import compose_2
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.docker, pytest.mark.netns]

RUN = ("run", "--nemesis=none", "--time-limit=4", "--rate=50", "--seed=1", "--json")
SERVER = {
    "image": node_tag(),
    "command": "python3 /server.py 0.0.0.0 0.0.0.0 /data none",
    "volumes": ["./mine_server.py:/server.py:ro", "./state:/data"],
}


@pytest.fixture(autouse=True)
def _tools(monkeypatch):
    monkeypatch.setenv("PATH", compose_2()[1])


def composed(tmp_path, kind, keys="", *options, **services):
    """Write a template whose servers come from a compose file, and return its folder."""
    folder = new_system(tmp_path, f"--kind={kind}", *options)
    (folder / "compose.yaml").write_text(json.dumps({"services": services}))
    edit(folder / "kingslayer.toml", "start = ", f'compose = "compose.yaml"\n{keys}\n# ')
    return folder


def summary_of(folder, *words):
    done = inner.run([COMMAND, *RUN, *words], cwd=folder, capture_output=True, text=True)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize(("keys", "verdict"), [("", "unknown"), ('ignore = ["sweeper"]', "invalid")])
def test_a_missing_reaper_accuses_nobody_until_the_description_decides(keys, verdict, tmp_path):
    """Nothing ends an abandoned claim of this queue."""
    sweeper = {"image": node_tag(), "command": "sleep 999"}
    folder = composed(tmp_path, "tasks", f'services = ["api"]\n{keys}', "--program", api=SERVER, sweeper=sweeper)
    edit(folder / "mine_server.py", "WHERE expiry <= ? ORDER", "WHERE token IS NULL AND ? ORDER")
    summary = summary_of(folder, "--concurrency=8")
    assert summary["verdict"] == verdict, summary
    assert ("[services.sweeper]" in str(summary["reasons"])) == (verdict == "unknown")


def test_old_jobs_in_a_mounted_folder_are_no_phantoms(tmp_path):
    """The boot completes the old jobs in the node's copy, so a correct queue is valid and the folder is unchanged."""
    folder = composed(tmp_path, "tasks", api=SERVER)
    (folder / "state").mkdir()
    with closing(sqlite3.connect(folder / "state/data.sqlite")) as database, database:
        database.execute("CREATE TABLE tasks (id INTEGER PRIMARY KEY, payload, token, expiry DEFAULT 0)")
        database.executemany("INSERT INTO tasks (payload) VALUES (?)", [["mail-1"], ["mail-2"], ["mail-3"]])
    before = (folder / "state/data.sqlite").read_bytes()
    summary = summary_of(folder)
    assert summary["verdict"] == "valid", summary
    assert (folder / "state/data.sqlite").read_bytes() == before


def test_a_job_that_appears_after_the_boot_is_undecided(tmp_path):
    """The job may be an old one that was delayed, or a phantom, so the verdict names the folder."""
    folder = composed(tmp_path, "tasks", api=SERVER)
    (folder / "state").mkdir()
    with closing(sqlite3.connect(folder / "state/data.sqlite")) as database, database:
        database.execute("CREATE TABLE tasks (id INTEGER PRIMARY KEY, payload, token, expiry DEFAULT 0)")
        database.execute(
            "CREATE TRIGGER late AFTER INSERT ON tasks WHEN new.payload = 't1' "
            "BEGIN INSERT INTO tasks (payload) VALUES ('mail-1'); END"
        )
    summary = summary_of(folder)
    assert summary["verdict"] == "unknown", summary
    assert gives(str(summary["reasons"]), str(folder / "state"))


def test_each_node_has_its_port_and_waits_for_no_interval(tmp_path):
    """The health check passes only if it is repeated sooner than its interval allows within the boot's limit."""

    def node(name, port):
        command = f"python3 /server.py {name} a /tmp {port}"
        return SERVER | {"command": command, "volumes": SERVER["volumes"][:1]}

    check = {"healthcheck": {"test": "echo >> /tmp/checks; test $$(wc -l < /tmp/checks) -gt 11"}}
    waits = {"depends_on": {"a": {"condition": "service_healthy"}}}
    folder = composed(tmp_path, "lock", a=node("a", 7001) | check, b=node("b", 7002) | waits)
    edit(folder / "mine_server.py", "(IP, 7000)", "(IP, int(BUG))")
    edit(folder / "kingslayer.toml", "= 7000", '= "700{index}"')
    assert summary_of(folder)["verdict"] == "valid"


@pytest.mark.parametrize(("kind", "bug"), [("lock", "anyone-releases"), ("tasks", "no-renewal")])
def test_the_template_of_a_client_program_works(kind, bug, tmp_path):
    """`try` finds no mistake in it, and a run through it finds the stand-in's bug."""
    folder = new_system(tmp_path, f"--kind={kind}", "--program")
    done = as_user(folder, "kingslayer", "try", "--nodes=1", "--backend=netns")
    assert done.returncode == 0, done.stdout
    assert summary_of(folder, "--nodes=1", f"--option=bug={bug}", "--option=cycles=all")["verdict"] == "invalid"


def test_an_image_starts_as_root_for_a_user_who_is_not_root(tmp_path):
    """The entrypoint gives its data away and becomes another user, which only the backend docker allows this user."""
    script = 'chown 1000:1000 /data && exec setpriv --reuid 1000 --regid 1000 --clear-groups "$$@"'
    api = SERVER | {"user": "root", "entrypoint": ["sh", "-c", script, "sh"]}
    folder = composed(tmp_path, "lock", api=api)
    done = as_user(folder, "kingslayer", *RUN)
    assert done.returncode == 0, done.stdout
    assert latest(folder).record().config.backend == "docker"
