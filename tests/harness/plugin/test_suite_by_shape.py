"""The suite follows the shape of the system."""

import os

import pytest

from tests import inner
from tests.support.real.ordinary_user import edit, new_system

ELECTOR = """
exclusive_s = 2
[services.db]
start = "python3 server.py"
ready = 5000
survives = ["kill"]
[server]
start = "python3 server.py {ip} {db}"
ready = 7000
[status]
request = "GET :7000/role"
role = "/role"
"""

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.netns


def listed(pytester, description, *words):
    """Return the ids of the tests that a session would run, as one string."""
    pytester.makepyfile(server="")
    pytester.makefile(".toml", kingslayer=description)
    result = inner.run_pytest(pytester, "--cluster=3", "--cluster-seed=1", "--collect-only", "-q", *words)
    assert result.ret == 0
    return "\n".join(line for line in result.outlines if "::test_" in line)


def test_an_elector_over_a_database_gets_the_database_scenarios(pytester):
    """They replace the scenarios about votes and disks, and those that hit queries by chance."""
    tests = listed(pytester, "stateless = true" + ELECTOR)
    for name in ("replica-loses-database", "database-restarts", "statement-fails", "statement-hangs", "stays-dead"):
        assert name in tests
    assert "leases-under-pauses" in tests
    for name in ("vote", "blackout", "commit-answer-lost"):
        assert name not in tests


def test_nodes_with_their_own_data_keep_the_scenarios_of_consensus(pytester):
    """A shared service alone does not make them stateless."""
    assert "vote" in listed(pytester, ELECTOR, "--cluster-full")


def test_nodes_that_get_no_faults_at_statements_lose_no_scenario(pytester):
    """A `survives` from before those faults existed rules them out."""
    survives = 'survives = ["kill", "pause", "partition", "clock"]'
    assert "leader-wakes-alone" in listed(pytester, survives + ELECTOR, "--cluster-full")


WRITES_IN_BATCHES = "database.set_trace_callback(lambda _: database.total_changes > 20 and open('batch', 'w'))"
WRITES_AT_EXIT = "import signal; signal.signal(signal.SIGTERM, lambda *_: open('dump', 'w') and sys.exit())"


@pytest.mark.parametrize(
    ("database", "addition", "is_stateless"),
    [
        pytest.param("data.sqlite", "", False, id="at once"),
        pytest.param(":memory:", WRITES_IN_BATCHES, False, id="in batches"),
        pytest.param(":memory:", WRITES_AT_EXIT, False, id="at exit"),
        pytest.param(":memory:", "", True, id="never"),
    ],
)
def test_a_boot_shows_whether_nodes_beside_a_service_keep_data(pytester, database, addition, is_stateless):
    """The power failure stays in both cases, because its promise needs evidence."""
    folder = new_system(pytester.path, "--kind=lock")
    edit(folder / "mine_server.py", "{FOLDER}/data.sqlite", database)
    edit(folder / "mine_server.py", "OPERATIONS = ", f"{addition}\nOPERATIONS = ")
    description = (folder / "kingslayer.toml").read_text().replace("mine_server.py", "mine/mine_server.py")
    description = description.replace("{first}", "{ip}").replace("not_leader = 421", "")
    traces = '[services.traces]\nstart = "python3 -m http.server 4318 --bind {ip}"\nready = 4318\n'

    tests = listed(pytester, description + traces, "--cluster-full")
    assert ("quorum-walk" not in tests) is is_stateless
    assert "blackout" in tests or os.getuid() != 0
