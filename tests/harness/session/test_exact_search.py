"""What batches of exact runs plan. No emulator is started."""

from __future__ import annotations

import io
import logging
import sys
import time
from itertools import islice

import pytest
from click.testing import CliRunner

from kingslayer.harness.bugs.shrink import exact_search as search
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.cli import findings
from kingslayer.harness.cli.output import Console
from kingslayer.harness.sandboxes.exact import emulator
from kingslayer.harness.session.pool import local_executor
from kingslayer.options.config import RunConfig, Step
from kingslayer.text import progress
from tests.harness.session.planned import chosen, hunt_of


def test_a_real_failure_is_first_tried_on_a_cluster_that_suits_the_guest():
    """Its fault moves to a node that is left. The form with all nodes follows."""
    pause = Step(fault=0, kind="pause", start_s=0, stop_s=4, params={"target": "one", "nodes": ["n5"]})
    real = Case.repeating(RunConfig(system="etcd", nodes=5, rate=0, backend="docker"), [pause])
    small, whole = search.for_guest(real)
    assert [(each.config.nodes, each.config.rate) for each in (small, whole)] == [(3, 100), (5, 100)]
    assert small.steps[0].params["nodes"][0] in small.config.node_names()
    assert (small.config.exact, small.config.backend, small.tries) == (True, "", real.tries)
    (only,) = search.for_guest(real.changed(nodes=1, rate=20))
    assert (only.config.nodes, only.config.rate) == (1, 20)


def test_the_best_guess_comes_most_often_and_no_seed_twice():
    """A seed chooses the machine, and some machines hide a bug."""
    runs = [*islice(search.in_turn([RunConfig(system=name, seed=7) for name in "abc"]), 9)]
    assert "".join(each.system for each in runs) == "aababcabc"
    assert [each.seed for each in runs] == [*range(7, 16)]


@pytest.mark.parametrize("flags", [["--exact", "--to", "tests"], ["--store", "runs"]])
def test_shrink_refuses_a_folder_that_it_would_not_use(flags):
    """With --exact it writes no test, and without it keeps no run."""
    assert CliRunner().invoke(findings.shrink, ["store/latest", *flags]).exit_code == 2


@pytest.mark.parametrize("faults", [("kill",), ()])
def test_an_exact_hunt_draws_no_run_that_is_too_large(faults):
    """What the user gives stays."""

    def sizes(**values):
        runs = chosen(hunt_of("etcd", ("register",), faults, exact=True, **values), 20)
        return max(each.nodes for each in runs), max(each.rate for each in runs)

    assert (sizes(), sizes(nodes=5, rate=300.0)) == ((3, 100), (5, 300))


@pytest.mark.parametrize(("free_mb", "jobs"), [(64_000, 8), (3500, 2), (700, 1)])
def test_exact_runs_use_the_cpus_that_memory_allows(monkeypatch, free_mb, jobs):
    """One run is always possible."""
    monkeypatch.setattr(local_executor, "cpu_count", lambda: 8)
    monkeypatch.setattr(emulator, "free_mb", lambda: free_mb)
    assert local_executor.usual_jobs([RunConfig(system="etcd", exact=True)]) == jobs


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_long_step_has_a_bar_on_a_terminal_and_lines_elsewhere(monkeypatch, is_terminal):
    """One of four steps is done."""
    monkeypatch.setattr("sys.stderr", io.StringIO())
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    record = logging.makeLogRecord({"msg": "still booting", "since_s": time.monotonic()})
    with progress.steps(4) as advance:
        advance()
        Console.emit(Console.__new__(Console), record)
    shown = sys.stderr.getvalue()
    progress.erase()
    assert (shown.count("#"), shown.count("\n")) == ((progress.BAR_CHARS // 4, 0) if is_terminal else (0, 1))
