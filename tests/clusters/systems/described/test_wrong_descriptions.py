"""A newcomer's mistake in the description of a correct server is an error that names the key, and no verdict."""

import subprocess
import sys

import pytest

from tests import inner
from tests.support.real.judged import COMMAND
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

IMPATIENT = """
from kingslayer.clusters.systems.described import first_calls
first_calls.PATIENCE_S = 1.5
from kingslayer.harness.cli.main import main
raise SystemExit(main())
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    parent = tmp_path_factory.mktemp("wrong")
    inner.run([COMMAND, "new", "system", "db", "--toml"], cwd=parent, check=True)
    return parent / "db"


@pytest.mark.parametrize(
    ("right", "wrong", "code", "facts"),
    [
        ('ready = "GET /', 'ready = "/', 2, ["[server] ready", "GET /status"]),
        ("no = 404", "no = [404, 421]", 2, ["[client.register] read", "not_leader"]),
        ("/keys/{key}", "/keys/key", 4, ["register.read", "{key}"]),
        ('value = "{value}"', "value = 1", 4, ["register.read", "{value}"]),
        ('if = "{old}"', 'expected = "{old}"', 4, ["register.cas", "{old}"]),
        ('"{new}", if = "{old}"', '"{old}", if = "{new}"', 4, ["register.cas", "{old}"]),
        ("{ip} {first}", "{ip} {ip}", 4, ["[status] role", "one cluster"]),
    ],
)
def test_a_mistake_accuses_nobody(right, wrong, code, facts, folder):
    """The run ends before its first operation."""
    (folder / "wrong.toml").write_text((folder / "kingslayer.toml").read_text().replace(right, wrong))
    words = ["run", "wrong.toml", "--backend=netns", "--nodes=2", "--nemesis=none", "--time-limit=2", "--seed=1"]
    done = subprocess.run([sys.executable, "-c", IMPATIENT, *words], cwd=folder, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (code, ""), done.stderr
    assert gives(done.stderr, *facts)
