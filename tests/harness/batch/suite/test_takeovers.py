"""What a session says about an orchestrator before its first run."""

import re

import pytest

from kingslayer.harness.batch.sessions import formats
from kingslayer.harness.batch.sessions.overview import Overview
from kingslayer.harness.batch.sessions.record import SessionRecord
from kingslayer.harness.batch.suite.scope import scope_of
from kingslayer.harness.batch.suite.takeovers import forecast, lacks
from kingslayer.harness.subjects.cluster.registry import find_system
from kingslayer.options.config import RunConfig

DESCRIPTION = """
{top}
[services.db]
system = "redis"
[server]
start = "sleep 1000 {{db}} {peers}"
work_lines = ["working"]
"""
LEASE = 'lease = { key = "leader", ttl_s = 60 }'
WITH_RECORD = 'fencing = true\nlease = { key = "leader", ttl_s = 3, record = { command = "true" } }'


@pytest.fixture
def described(tmp_path):
    def described(top="", peers=""):
        file = tmp_path / f"system{len([*tmp_path.iterdir()])}.toml"
        file.write_text(DESCRIPTION.format(top=top, peers=peers))
        return find_system(str(file))("dev", {})

    return described


def left_out(system):
    return [name for what, change in lacks(system, 2) if "`ttl_s`" in change for name in what.split(", ")]


def test_the_tests_that_need_a_stated_lease_are_named(described):
    assert left_out(described()) == ["renewal-fails"]
    assert {"renewal-fails", "leader-loses-store", "leader-hands-over"} <= {*left_out(described(peers="{peers}"))}
    assert left_out(described(LEASE, peers="{peers}")) == []


def test_fencing_is_untested_without_the_record_of_the_store(described):
    assert "`fencing = true`" in dict(lacks(described(LEASE), 2))["fencing"]
    assert "`fencing = true`" not in dict(lacks(described(f"fencing = true\n{LEASE}"), 2))["fencing"]
    assert "fencing" not in dict(lacks(described(WITH_RECORD), 2))


def test_a_session_leaves_it_to_the_promise_of_fencing_to_say_that_it_is_untested(described):
    assert "fencing" not in scope_of(described(f"fencing = true\n{LEASE}"), {}, 2).untested


def test_a_single_node_lacks_no_takeover(described):
    assert not [*lacks(described(), 1)]


def test_the_page_lists_what_the_description_leaves_untested(described, tmp_path):
    record = SessionRecord(system="mine", header="", scope=scope_of(described(LEASE), {}, 2))
    page = formats.page_of(tmp_path, Overview([record]))
    assert {"fencing", "a failover of db"} <= {what for what, _ in page.untested}


def test_the_forecast_grows_with_the_lease(described):
    def minutes(ttl_s):
        system = described(LEASE.replace("60", str(ttl_s)))
        run = RunConfig(system="any", backend="netns", nodes=2, nemesis=("renewal-fails",), adapts=("time_limit",))
        return [*map(int, re.findall(r"(\d+) min", forecast(system, [run] * 10, {})))]

    assert minutes(3) == []
    assert minutes(60)[0] > minutes(20)[0] > minutes(20)[1]
