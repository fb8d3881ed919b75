"""How a thread that sleeps through an election chooses its function."""

from __future__ import annotations

import re
from collections import Counter

from kingslayer.nemesis.families.oversleep import OUTSIDE_STANDARD_LIBRARY, next_function
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig

OWN = {"db.(*Node).propose", "db.(*Pipe).send", *(f"db.helper{number}" for number in range(20))}
LOOKS = [OWN | {"db.(*Pipe).flush", "db.compact"}, OWN | {"db.(*Pipe).flush"}]
FOLLOWERS = {"db.(*Pipe).flush", "db.(*Node).follow", "db.(*Node).accept", "db.receive"}


def test_a_sweep_takes_each_function_of_the_leader_once():
    """A sweep leaves out rare work, and what followers run too."""
    hits = Counter()
    for seed in range(len(OWN)):
        hits[next_function(LOOKS, FOLLOWERS, hits, seed)] += 1
    assert hits == Counter(OWN)
    assert next_function([FOLLOWERS], FOLLOWERS, {}, 1) == ""


def test_a_type_that_has_both_roles_usually_comes_first():
    """Other seeds begin elsewhere, so that many short runs cover all functions."""
    first = Counter(next_function(LOOKS, FOLLOWERS, {}, seed) for seed in range(1000))
    assert first["db.(*Node).propose"] > 500
    assert first.keys() == OWN


def test_libraries_are_watched():
    """Modules without a domain are watched too, but not Go's own packages."""
    watched = ["github.com/a/raft.run", "logdb/raft.run", "main.run"]
    assert [
        name for name in (*watched, "net/http.Get", "log.Print") if re.search(OUTSIDE_STANDARD_LIBRARY, name)
    ] == watched


def test_the_seed_of_a_run_reaches_the_choice():
    """Otherwise every run of the scenario would try the same few functions."""
    configs = (RunConfig(system="etcd", nemesis=("leader-thread-sleeps",), seed=seed) for seed in (1, 2))
    assert len({plan_run(config).steps[0].params["seed"] for config in configs}) == 2
