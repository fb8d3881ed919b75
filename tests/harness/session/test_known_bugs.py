"""The search for published bugs: its table, the test of a cause, and its results for a bug of the system memory."""

import io
import re
import tomllib

import pytest
from msgspec.structs import replace

from benchmarks.attacks.known_bugs.__main__ import of_runs
from benchmarks.attacks.known_bugs.examples import anomalies_in, pins_of
from benchmarks.attacks.known_bugs.rows import Fits, Row, read_rows
from benchmarks.attacks.known_bugs.searches import Searches
from kingslayer import workloads
from kingslayer.api.errors import ClusterError
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from tests.source import ROOT

ROW = Row(name="it", upstream="", system="memory", bad="1", fixed="1", trigger="", fits=Fits(kinds=("stale read",)))


@pytest.fixture(scope="module")
def stale(tmp_path_factory):
    """A run on three nodes with stale reads during a partition."""
    usual = {"nodes": 3, "time_limit_s": 1, "rate": 200, "options": {"bug": "stale-reads"}}
    config = RunConfig(system="memory", nemesis=("partition",), **usual)
    summary = testbeds.run(config, tmp_path_factory.mktemp("store"), has_report=False).summary
    return Outcome(config, summary, processor_s=30)


def test_the_rows_name_what_exists():
    """A misspelt name would make a row fit nothing."""
    kinds = {
        kind
        for topic in tomllib.loads((ROOT / "src/kingslayer/history/kinds.toml").read_text()).values()
        for kind in topic
    }
    for row in read_rows():
        fits = row.fits
        assert fits != Fits()
        assert {*fits.kinds} <= kinds
        assert {*fits.workloads} <= {*workloads.WORKLOADS, *workloads.ON_REQUEST}
        assert all(map(re.compile, (fits.says, fits.without, fits.log, fits.no_log, *fits.after)))


@pytest.mark.parametrize(
    ("fields", "fits"),
    [
        ({"kinds": ("stale read",), "nodes": (3,), "after": ("cuts-links",), "without": "restarts"}, True),
        ({"kinds": ("divergence",)}, False),
        ({"nodes": (1,)}, False),
        ({"after": ("cuts-links", "restarts")}, False),
        ({"after": ("cuts-links",), "without": "partition"}, False),
        ({"says": "panic"}, False),
        ({"log": "panic"}, False),
        ({"no_log": "panic"}, True),
        ({"no_log": "^"}, False),
    ],
)
def test_an_anomaly_counts_only_with_the_whole_signature(stale, fields, fits):
    """Another anomaly of the bad version is not the row's bug."""
    assert Fits(**fields).are_in(stale) == fits


def test_a_result_says_how_much_was_searched(stale):
    """The time ends with the first run that fits. Runs that could not be judged make no version clean."""
    valid, error = (replace(stale, summary=Summary(verdict=verdict)) for verdict in ("valid", "error"))
    results = [of_runs(ROW, runs, ("found", "clean")) for runs in ([valid, stale, stale], [valid, error], [error], [])]
    assert [*map(str, results)] == ["found after 1.0 min", "clean in 1.0 min", "not run", "not run"]


def test_an_example_pins_both_versions_of_each_library():
    """Each version has an environment of its own."""
    assert all(len({*pins_of(row).values()}) == 2 for row in read_rows() if row.library)


def test_only_a_verdict_of_an_example_counts():
    """An anomaly counts whether it was expected or not. A test that breaks makes no version clean."""

    def report(*ends):
        cases = "".join(f'<testcase name="t">{end}</testcase>' for end in ends)
        return io.StringIO(f"<all>{cases}</all>")

    expected, missed = '<skipped type="pytest.xfail" message="stuck"/>', '<failure message="Failed: DID NOT RAISE"/>'
    unexpected = '<failure message="kingslayer.api.errors.AnomalyFound: lost job&#10;more"/>'
    skipped = '<skipped type="pytest.skip" message="no server"/>'
    assert anomalies_in(report("", skipped, expected, missed, unexpected)) == ["t: stuck", "t: lost job"]
    for end in ('<failure message="Inconclusive"/>', '<error message="no import"/>', skipped):
        with pytest.raises(ClusterError):
            anomalies_in(report(end))


def test_a_search_goes_on_where_it_stopped(stale, tmp_path, monkeypatch):
    """A search ends with its CPU time. What an earlier call has added beyond that time does not count."""
    monkeypatch.setattr(
        "kingslayer.harness.session.pool.local_executor.LocalExecutor.run",
        lambda _, config: replace(stale, config=config),
    )
    searches = Searches(tmp_path, ExecutorConfig(1), "simulated", 0)

    def seeds(minutes):
        return [each.config.seed for each in searches.search(ROW, "1", minutes)]

    assert seeds(0) == []
    first = seeds(1)
    resumed = seeds(1.5)
    assert (len(first), len({*resumed}), resumed[:2]) == (2, 3, first)
    assert [seeds(1), seeds(0)] == [first, resumed]
