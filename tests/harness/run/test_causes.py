"""A run that is not judged says why as data, and a system's facts are read in one place."""

import json
import sys
from types import MappingProxyType

import msgspec
import pytest

from kingslayer import Cause, ClusterError, Summary, SystemInfo, check, judge
from kingslayer.api.errors import UsageError
from kingslayer.api.system_info import info_of, misspellings, require_facts_in_info
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cli import main
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.run.observer import Quiet
from kingslayer.options.config import RunConfig
from tests.harness.run.test_judge import INVALID, UNKNOWN, VALID, Crashes, history
from tests.wording import gives


@pytest.mark.parametrize(
    ("drawn", "checker", "cause"),
    [
        ({}, VALID, None),
        ({"ok": 3}, INVALID, None),
        ({}, UNKNOWN, Cause.UNDECIDED),
        ({"ok": 3}, VALID, Cause.TOO_FEW_OPERATIONS),
        ({"faults": [("info", "ok")]}, VALID, Cause.FAULT_UNVERIFIED),
        ({"faults": [("fail", "")]}, VALID, Cause.FAULT_MISSED),
        ({}, Crashes(IndexError()), Cause.CHECKER_CRASHED),
        ({"ok": 3}, Crashes(IndexError()), Cause.CHECKER_CRASHED),
        ({"ok": 3, "faults": [("info", "ok")]}, VALID, Cause.FAULT_UNVERIFIED),
    ],
)
def test_the_gravest_cause_counts(drawn, checker, cause):
    """Too few operations never hide a crashed checker or a fault that did not work."""
    summary = judge(history(**drawn), [checker])
    assert summary.cause is cause
    assert msgspec.json.decode(msgspec.json.encode(summary), type=Summary) == summary


class NeverBoots(Memory):
    """A system whose servers do not come up."""

    async def boot(self, nodes):
        raise ClusterError("n1 did not start")


class Broken(Memory):
    """A system with a mistake in its code."""

    async def boot(self, nodes):
        raise KeyError("port")


@pytest.mark.parametrize(
    ("system", "cause"),
    [(f"{__name__}:NeverBoots", "boot-failed"), (f"{__name__}:Broken", "contract-broken"), ("nothing", "refused")],
)
def test_a_run_without_a_history_has_its_cause_in_the_json(system, cause, tmp_path, monkeypatch, capsys):
    """The command prints it in place of a verdict."""
    monkeypatch.setattr(sys, "argv", ["kingslayer", "run", system, "--json", "--store", str(tmp_path)])
    main.run_command()
    assert json.loads(capsys.readouterr().out)["cause"] == cause


def test_a_stored_run_keeps_the_cause_of_its_failure(tmp_path, monkeypatch):
    """A later check finds it in the history."""

    async def finish(*_):
        raise ZeroDivisionError

    monkeypatch.setattr(ClusterSubject, "finish", finish)
    with pytest.raises(ZeroDivisionError):
        testbeds.run(RunConfig(system="memory", time_limit_s=1), tmp_path, has_report=False)
    assert check(tmp_path / "latest", "", None, print)[0].cause is Cause.HARNESS_FAILED


def test_a_cause_of_a_later_release_is_read():
    """Its results still open."""
    assert msgspec.json.decode(b'{"verdict": "error", "cause": "new"}', type=Summary).cause is Cause.UNDECIDED


class Misspelt(Memory):
    """A system with an attribute that looks like a fact."""

    failover_sec = 3


def test_a_misspelt_fact_is_not_ignored_in_silence(tmp_path):
    """In SystemInfo it is an error. As an attribute it gets a warning."""
    with pytest.raises(TypeError, match="failover_sec"):
        SystemInfo(failover_sec=3)
    warnings = []
    testbeds.Testbed.open(RunConfig(system=f"{__name__}:Misspelt"), Quiet(warnings.append))
    assert [("failover_sec" in each, "failover_s=" in each) for each in warnings] == [(True, True)]
    assert misspellings(Memory()) == {}


@pytest.mark.parametrize(
    ("info", "meant"),
    [
        ({"failover_s": 3}, {"info": "failover_s"}),
        ({"owner": "me", "failover": 3}, {"info": "failover_s"}),
        ({"owner": "me", 1: 2}, {}),
        ("a cache", {}),
        (lambda _: {"failover_s": 3}, {}),
    ],
)
def test_a_dict_in_place_of_system_info_is_a_misspelling(info, meant):
    """An attribute or a method `info` that means something else is not."""
    system = type("Mine", (), {"info": info})()
    assert (misspellings(system), info_of(system)) == (meant, SystemInfo())


@pytest.mark.parametrize(
    ("name", "value"), [("extends", "checks.py"), ("survives", ("kill",)), ("options", {"a": ()}), ("failover_s", 2)]
)
def test_a_fact_outside_of_info_is_refused(name, value):
    """It is not if `info` repeats it, and neither is a method of that name."""
    with pytest.raises(UsageError, match=name):
        require_facts_in_info(type("Mine", (), {name: value})())
    require_facts_in_info(type("Mine", (), {name: value, "info": SystemInfo(**{name: value})})())
    require_facts_in_info(type("Mine", (), {name: lambda self: value})())


class KeepsOptions(Memory):
    def __init__(self, version="", options=None):
        super().__init__(version, options)
        self.options = {"port": 7000}


class SetsFailover(KeepsOptions):
    def __init__(self, version="", options=None):
        super().__init__(version, options)
        self.failover_s = 3


class HasOptions(Memory):
    options = MappingProxyType({"mode": ("a", "b")})
    failover_s = 3


def test_the_refusal_comes_before_that_of_an_option_and_keeps_the_inherited_facts():
    with pytest.raises(UsageError) as caught:
        testbeds.Testbed.open(RunConfig(system=f"{__name__}:HasOptions", options={"mode": "a"}), Quiet(pytest.fail))
    assert gives(caught.value.hint, "replace(Memory.info,", "options=", "failover_s=")


def test_an_instance_may_keep_its_options_but_no_fact():
    testbeds.Testbed.open(RunConfig(system=f"{__name__}:KeepsOptions"), Quiet(pytest.fail))
    with pytest.raises(UsageError, match="failover_s"):
        testbeds.Testbed.open(RunConfig(system=f"{__name__}:SetsFailover"), Quiet(pytest.fail))
