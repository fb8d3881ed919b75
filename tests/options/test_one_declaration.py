"""Each option of a run is declared once, and every way to start a run has it."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from msgspec.structs import replace

import kingslayer
from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.cli import run
from kingslayer.harness.cluster.configure import read_options
from kingslayer.harness.session.sources.night_file import NightFile, series_of
from kingslayer.options.config import OPTIONS, RunConfig
from tests.regression_cases import written

VALUES = {"nodes": 3, "time_limit": 7.5, "concurrency": 6, "rate": 40.0, "op_timeout": 8.0, "client_processes": 2}
VALUES |= {"stretch": 2}
VALUES |= {"backend": "simulated", "facets": {"lock": "team"}, "options": {"bug": "lock-double-grant"}}
CONFIG = RunConfig(
    system="memory", version="1", workload="lock", interval_s=3, **{OPTIONS[key].field: VALUES[key] for key in VALUES}
)


@pytest.mark.parametrize(("command", "lacks"), [(run.run, set()), (run.campaign, {"--schedule"})])
def test_commands_have_every_flag(command: click.Command, lacks: set[str]) -> None:
    """A campaign plans the faults of each row, so it takes no schedule."""
    flags = {flag for each in command.params for flag in each.opts}
    assert {option.flag for option in OPTIONS.values()} - flags == lacks


def test_a_night_means_what_the_flags_mean() -> None:
    """A night's run also has the default interval of the workload."""
    table = {"systems": ["memory"], "workloads": ["lock"], "faults": ["none"], **VALUES}
    (series,) = series_of(NightFile(runs=(table,)), Path("night.toml"))
    assert series.config == CONFIG


@pytest.mark.parametrize("config", [CONFIG, replace(CONFIG, backend="ssh", hosts="a,b,c", rate=0.0, adapts=("rate",))])
def test_a_case_loses_no_option(config, tmp_path, monkeypatch) -> None:
    """A case is read back as it was written, with itself as the schedule."""
    monkeypatch.chdir(tmp_path)
    case = read_case(written(config))
    assert case.config == replace(config, schedule=str(case.path))


def test_pytest_injects_as_many_faults_as_the_command(run_workload, tmp_path: Path, request, monkeypatch) -> None:
    """Where leases expire, a fault comes every 3 s."""
    monkeypatch.setattr(request.config.option, "cluster_store", str(tmp_path))
    result = run_workload("lock", system="memory", backend="simulated", nemesis="kill", time_limit=30, rate=5, seed=1)
    assert (result.record.config.interval_s, len(result.summary.faults)) == (3, 9)


@pytest.mark.parametrize(
    ("given", "facts"),
    [
        ({"rat": 1}, ["rat"]),
        ({"nodes": 2.5}, ["nodes=2.5"]),
        ({"nodes": True}, ["nodes=True"]),
        ({"backend": 3}, ["backend=3"]),
        ({"options": 3}, ["options=3", "NAME=VALUE"]),
        ({"rate": -1}, ["rate=-1"]),
        ({"concurrency": 10**6}, []),
    ],
)
def test_a_wrong_value_is_refused(given: dict[str, object], facts, wording) -> None:
    """The message names the option."""
    with wording.raises(UsageError, *facts):
        read_options(given)


def test_a_list_of_faults_may_have_spaces() -> None:
    """There is one parser for such lists."""
    assert read_options({"nemesis": "partition, kill,none"}) == {"nemesis": ("partition", "kill")}


def test_the_value_of_an_option_may_have_commas() -> None:
    """pytest joins repeated options with commas, too."""
    options = read_options({"options": "undo=a,b,a,keys=2, conditions=paused"})["options"]
    assert options == {"undo": "a,b,a", "keys": "2", "conditions": "paused"}


def test_a_program_is_held_to_the_ranges_of_counts(tmp_path: Path, wording) -> None:
    """Nothing is stored."""
    with wording.raises(UsageError, "concurrency=0"):
        kingslayer.run(RunConfig(system="memory", concurrency=0, nemesis="kill, pause"), tmp_path)
    assert [*tmp_path.iterdir()] == []


def test_a_misspelt_backend_does_not_skip_the_test(run_workload, wording) -> None:
    """A skipped test would leave CI green."""
    with wording.raises((UsageError, pytest.skip.Exception), "simulatd"):
        run_workload(system="memory", backend="simulatd")
