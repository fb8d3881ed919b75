"""A mark and `without` have the same words for what a fault did."""

import pytest

from kingslayer import RunConfig
from kingslayer.harness.bugs import chances
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.sightings import sightings_of
from tests.contract.behaviours import early_ends, judged, struck, take

CUT = ["cuts-links", "loses-service"]
AT_STORE = {"group": "db", "services": ["db1"]}
FAULTS = {
    "service-cut": struck("service-cut", 2, effects=CUT),
    "lost zone": struck("partition", 2, effects=CUT, unheard={"n1": ["n2"]}),
    "partition": struck("partition", 2),
    "paused store": struck("pause", 2, effects=["pauses", "loses-service"], **AT_STORE),
    "killed store": struck("kill", 2, effects=["restarts", "kills", "loses-service"], **AT_STORE),
    "kill": struck("kill", 2),
    "pause": struck("pause", 2),
}
CONFIG = RunConfig(system="mine", workload="lock")


def double_grant(fault, without=()):
    return judged("lock", [take("lock", 1, 1), FAULTS[fault], take("lock", 2, 8)], without)


def traits(fault):
    (sighting,) = sightings_of(CONFIG, double_grant(fault))
    return sighting.traits


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("word", ["service-cut", "service-kill", "partition", "pause", "kill"])
def test_a_mark_covers_the_faults_that_without_covers(word, fault):
    is_withdrawn = not double_grant(fault, early_ends("lock", word)).anomalies
    mark = Bug(promises=("lock.exclusion",), faults=(word,))
    assert mark.explains(traits(fault)) == is_withdrawn
    assert chances.tests(Bug(promises=("other.x",), faults=(word,)), CONFIG, double_grant(fault)) == is_withdrawn


def test_a_new_mark_names_what_the_nodes_have_lost():
    assert Bug().narrowed([traits("killed store")]).faults == ("service-kill",)


@pytest.mark.parametrize(("params", "word"), [('group = "db"', "service-kill"), ('target = "one"', "kill")])
def test_a_released_case_keeps_its_kill_of_a_store(tmp_path, params, word):
    path = tmp_path / "old.case.toml"
    fault = f'[[fault]]\nkind = "kill"\nat = 1\nlasts = 1\nparams = {{ {params} }}\n'
    path.write_text(f'[bug]\nfaults = ["kill"]\n[run]\nsystem = "memory"\n{fault}')
    assert read_case(path).bug.faults == (word,)
