"""The suite follows the shape of the system."""

import pytest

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
    result = pytester.runpytest_subprocess("--cluster=3", "--cluster-seed=1", "--collect-only", "-q", *words)
    assert result.ret == 0
    return "\n".join(line for line in result.outlines if "::test_" in line)


def test_an_elector_over_a_database_gets_the_database_scenarios(pytester):
    """They replace the scenarios about votes and disks, and those that hit queries by chance."""
    tests = listed(pytester, ELECTOR)
    for name in ("replica-loses-database", "database-restarts", "statement-fails", "statement-hangs", "stays-dead"):
        assert name in tests
    assert "leases-under-pauses" in tests
    for name in ("vote", "blackout", "commit-answer-lost"):
        assert name not in tests


def test_nodes_with_their_own_data_keep_the_scenarios_of_consensus(pytester):
    """A description says so by promising to survive power failures."""
    survives = 'survives = ["power", "kill", "pause", "partition", "packets"]'
    assert "vote" in listed(pytester, survives + ELECTOR, "--cluster-full")


def test_nodes_that_get_no_faults_at_statements_lose_no_scenario(pytester):
    """A `survives` from before those faults existed rules them out."""
    survives = 'survives = ["kill", "pause", "partition", "clock"]'
    assert "leader-wakes-alone" in listed(pytester, survives + ELECTOR, "--cluster-full")
