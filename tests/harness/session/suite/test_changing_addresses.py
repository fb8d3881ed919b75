"""Only a description with `addresses_change` gets faults of names and addresses without asking for them."""

import pytest

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.plan import SuiteOptions, plan_suite
from kingslayer.harness.session.suite.scope import CHANGING_ADDRESSES, scope_of
from tests.support.generated.replicated import FOLDER

pytestmark = pytest.mark.netns

OF_NAMES = {"dns", "move"}


def found(system, **options):
    config = configure(system, {"backend": "netns", "nodes": 3, "seed": 1, "options": options})
    testbed = testbeds.Testbed.find(config)
    return testbed, testbed.fill(config)


@pytest.mark.parametrize(("file", "has_line"), [("by_name.toml", True), ("register.toml", False)])
def test_one_line_brings_the_scenario_and_the_faults_or_else_is_suggested(file, has_line):
    testbed, config = found(str(FOLDER / file))
    catalog = Catalog(testbed, config)
    short = plan_suite(catalog, SuiteOptions(RunDefaults(config), has_own_state=True)).short
    scope = scope_of(testbed.system, catalog.impossible, 3)

    assert ("pods-restart" in {test.scenario for test in short}) == has_line
    assert OF_NAMES & {*testbed.possible(config)} == (OF_NAMES if has_line else set())
    assert {not scope.families[name] for name in OF_NAMES} == {has_line}
    assert (CHANGING_ADDRESSES in scope.additions) != has_line
    assert OF_NAMES.isdisjoint(catalog.impossible)  # a test may always ask for them


@pytest.mark.parametrize("system", ["etcd", "zookeeper", "redis"])
def test_a_built_in_system_has_the_faults_only_by_name(system):
    testbed, config = found(system)
    assert all("by_name=on" in testbed.impossible(config)[name] for name in OF_NAMES)

    testbed, config = found(system, by_name="on")
    assert {*testbed.possible(config)} >= OF_NAMES
