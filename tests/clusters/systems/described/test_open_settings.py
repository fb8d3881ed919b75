"""A key that has no effect, and a promise that is left open, get a warning."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from kingslayer import workloads
from kingslayer.clusters.systems.described.description import read_description
from kingslayer.clusters.systems.described.idle_keys import idle_keys
from kingslayer.clusters.systems.described.system import system_class
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import Found, RegressionCase
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.cluster.driving.features import features_of
from kingslayer.options.config import RunConfig

SERVER = '[server]\nstart = "server"\nready = 7000\n'
LOCK = '[client]\nprogram = "client"\nfacets = ["lock"]\n[client.lock]\nends = "ttl"\n'


def written(folder, text):
    path = folder / "kingslayer.toml"
    path.write_text(SERVER + text)
    return str(path)


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ('[options]\nwithout = ["lock.tokens"]', "without"),
        ('[options]\nextends = "checks.py"', "extends"),
        ("[options]\nttl_max_s = 10", "ttl_max_s"),
        ("[options]\nunused = 1", "unused"),
        ("[small]\nfailover_s = 2", "failover_s"),
        ("[server.env]\ntimeout_s = 60", "timeout_s"),
        ('[server.config]\nextends = "checks.py"', "extends"),
        ("[services.db.env]\nnodes_min = 3", "nodes_min"),
        (LOCK, "final_expiry"),
    ],
)
def test_a_key_without_an_effect_is_named(tmp_path, text, key):
    (warning,) = idle_keys(read_description(written(tmp_path, text)))
    assert key in warning


@pytest.mark.parametrize(
    "text",
    [
        'env = { TTL = "{ttl_s}", name = "x" }\n[options]\nttl_s = 3\n[small]\nttl_s = 1',
        LOCK + 'promises = ["final_expiry"]',
        LOCK + 'without = ["final_expiry"]',
        LOCK + "has = []",
    ],
)
def test_keys_with_an_effect_get_no_warning(tmp_path, text):
    assert not [*idle_keys(read_description(written(tmp_path, text)))]


@pytest.mark.parametrize(
    ("line", "any_kind", "is_tested"),
    [("", False, True), ("", True, False), ('without = ["final_expiry"]', False, False)],
)
def test_a_released_case_tests_the_final_expiry_that_is_left_open(tmp_path, line, any_kind, is_tested):
    config = RunConfig(system=written(tmp_path, LOCK + line), workload="lock")
    bug = Bug(promises=("lock.final_expiry",), kinds=("late expiry",), any_kind=any_kind)
    config = Repetition(RegressionCase(Path(), bug, config, Found()), config, luck_max=0.05).config

    system = system_class(config.system)
    cluster = SimpleNamespace(system=system, info=system.info)
    features = asyncio.run(features_of(cluster, config, workloads.make("lock", config.options)))
    assert ("final_expiry" in features) == is_tested
