"""Configurations: the command line that replays a run means the same run."""

from __future__ import annotations

import math

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli import run
from kingslayer.options.config import RunConfig, Schedule, Step, When
from kingslayer.text.quoting import command_line
from kingslayer.workloads import WORKLOADS

words = st.text(st.characters(min_codepoint=33, max_codepoint=382, exclude_categories=["Cs", "Cc"]), min_size=1)
names = st.text("abcdefgh-", min_size=1, max_size=8).filter(lambda name: name[0] != "-" and name != "none")
options = st.dictionaries(names, words | st.just("") | st.just("two words $HOME 'quoted'"), max_size=3)
numbers = st.integers(1, 10**8).map(lambda number: number / 100)
configs = st.builds(
    RunConfig,
    system=st.sampled_from(["etcd", "memory", "my.module:System"]),
    version=st.sampled_from(["", "3.5.1", "1"]),
    nodes=st.integers(1, 99),
    backend=st.sampled_from(["", "docker", "netns"]),
    workload=st.sampled_from([*WORKLOADS]),
    nemesis=st.lists(names, unique=True, max_size=3).map(tuple),
    time_limit_s=numbers.filter(lambda value: value >= 0.1),
    concurrency=st.integers(1, 10_000),
    rate=numbers | st.just(0.0),
    op_timeout_s=numbers,
    interval_s=numbers.filter(lambda value: value >= 0.5),
    seed=st.integers(-(2**70), 2**70),
    facets=st.dictionaries(names, words, max_size=2),
    options=options,
    schedule=st.sampled_from(["", "store/a b/schedule.json"]),
)


@given(configs)
def test_the_command_parses_back(config: RunConfig) -> None:
    """Whatever was run, the words of its command ask for exactly that. The line quotes them for a shell."""
    program, command, *arguments = config.words()
    assert config.command() == command_line(config.words())
    assert (program, command) == ("kingslayer", "run")
    flags = run.run.make_context("run", arguments).params
    assert run.config(flags.pop("system"), flags) == config


@given(configs)
def test_the_record_reads_back(config: RunConfig) -> None:
    """run.json holds a configuration as it was."""
    assert msgspec.json.decode(msgspec.json.encode(config), type=RunConfig) == config


@pytest.mark.parametrize("name", ["time_limit_s", "rate", "op_timeout_s", "interval_s"])
@pytest.mark.parametrize("value", [math.inf, math.nan, -1.0])
def test_a_number_without_meaning_is_refused_at_once(name: str, value: float, wording) -> None:
    with wording.raises(UsageError, value):
        RunConfig(system="etcd", **{name: value})  # type: ignore[arg-type]


def test_a_schedule_reads_back() -> None:
    """schedule.json holds the faults as they were planned."""
    when = When(moment="log line", pattern="x", delay_ms=5, lasts_s=1)
    schedule = Schedule(
        (
            Step(fault=0, kind="partition", start_s=1, stop_s=2.5, params={"shape": "one"}),
            Step(fault=1, kind="kill", start_s=0, stop_s=9, when=when),
        )
    )
    assert msgspec.json.decode(msgspec.json.encode(schedule), type=Schedule) == schedule
