"""Mistakes in a user's whole workload are clear errors, and never a pass."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

import kingslayer
from kingslayer import Anomaly, Verdict
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.bugs.replay.repeating import case_of_run
from kingslayer.harness.cluster.configure import configure
from kingslayer.history.causes import Cause
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.promises.row import own_row
from kingslayer.promises.standing import own_situations
from tests.support.simulated.own_system import Agreeable, Settings
from tests.wording import gives

ANOMALY = Anomaly(checker="fixed", kind="old value", summary="a read returned an old value")
PASS = Verdict(status="valid", situations={"reads": 1})


class Named(Memory):
    """Each test gives it a workload."""


def returning(verdict, *others):
    class Fixed(Settings):
        def checkers(self):
            return [SimpleNamespace(name="fixed", check=lambda _: verdict), *others]

    return Fixed


@pytest.fixture
def run(tmp_path, monkeypatch):
    def run(workload, without=(), **options):
        monkeypatch.setattr(Named, "info", replace(Memory.info, extends=[ClassPrimitive(workload)], without=without))
        values = {"nodes": 1, "seed": 1, "rate": 50.0, "time_limit": 1.0, "workload": "settings", "options": options}
        return kingslayer.run(configure(f"{__name__}:Named", values), tmp_path, has_report=False).summary

    return run


def test_an_anomaly_outweighs_the_status(run):
    """Counted situations do not make a run with an anomaly valid."""
    assert run(returning(Verdict(status="valid", anomalies=(ANOMALY,), situations={"reads": 1}))).verdict == "invalid"


@pytest.mark.parametrize(
    "verdict",
    [
        Verdict(status="ok"),
        Verdict(status="invalid"),
        Verdict(status="invalid", anomalies=("wrong",)),
        Verdict(status="invalid", anomalies=(Anomaly(checker="fixed", kind="", summary="", witness=("read",)),)),
        Verdict(status="valid", situations={"reads": 1}, unreported=(ANOMALY,)),
        Verdict(status="valid", situations={"reads": -1}),
        Verdict(status="valid", situations={"reads": "0"}),
        Verdict(status="valid", situations=3),
    ],
)
def test_a_malformed_verdict_is_an_error(run, verdict):
    """The error blames the checker, and not the server."""
    summary = run(returning(verdict))
    assert (summary.verdict, summary.cause) == ("error", Cause.CONTRACT_BROKEN)


def test_counts_are_stored_with_what_was_missed(run, tmp_path):
    """A count may come from numpy, and a further situation that never occurred is named."""
    summary = run(returning(Verdict(status="valid", situations={"reads": np.int64(2), "rollbacks": 0})))
    assert summary.verdict == "valid"
    assert gives((tmp_path / "latest" / "verdict.json").read_text(), "rollbacks")


def test_a_case_may_name_the_kind_of_a_users_anomaly(run, tmp_path):
    """`replay` can read the case that it makes of a run."""
    summary = run(returning(Verdict(status="invalid", anomalies=(ANOMALY,))))
    bug = case_of_run(Path(summary.store), "", tmp_path, print).bug
    assert (bug.promises, bug.kinds) == (("settings.fixed",), (ANOMALY.kind,))


@pytest.mark.parametrize(("without", "times"), [((), 0), (("settings.fixed",), 4)])
def test_the_situations_beside_an_excused_anomaly_are_counted(run, without, times):
    """Otherwise a promise that is withdrawn under the only fault could never be tested."""
    summary = run(returning(Verdict(status="invalid", anomalies=(ANOMALY,), situations={"reads": 5})), without)
    assert own_situations(own_row("settings.fixed", ""), summary) == times


def test_an_option_adds_no_checker(run):
    """That checker would have no promise, and so need no evidence."""

    class Optional(returning(PASS)):
        def __init__(self, options):
            super().__init__(options)
            self.options = {"strict": ()}
            self._further = [Agreeable()] if "strict" in options else []

        def checkers(self):
            return [*super().checkers(), *self._further]

    with pytest.raises(kingslayer.ContractError) as raised:
        run(Optional, strict="yes")
    assert gives(str(raised.value), "agreeable")


@pytest.mark.parametrize(("name", "value"), [("facets", "register"), ("options", None)])
def test_a_wrong_attribute_is_refused(name, value):
    """The error comes when the class is loaded."""

    class Wrong(Settings):
        def __init__(self, options):
            super().__init__(options)
            setattr(self, name, value)

    with pytest.raises(kingslayer.ContractError):
        ClassPrimitive(Wrong)


def test_a_class_has_the_row_of_liveness_only_with_its_checker(run):
    """A run does not claim to have tried a promise that none of its checkers judges."""
    assert "cluster.liveness" not in run(returning(PASS)).promises
    assert "cluster.liveness" in run(returning(PASS, Liveness(["read"], 10))).promises
