"""Judges a history: checking.py runs the checkers, decision.py decides, and the annotators explain.

This is the one file of harness/run/ that knows the catalogues, so no other one imports it. The run loop gets
`Criteria` from its subject.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.checkers import COMPILED
from kingslayer.checkers.by_contract import checked_by_contract
from kingslayer.checkers.circumstances import with_circumstances
from kingslayer.checkers.every_run.server_ends import interference
from kingslayer.checkers.every_run.stats import OK_MIN, Stats, errors_without_fault
from kingslayer.checkers.evidence.accounts import Accounts
from kingslayer.checkers.restores import checked_by_era
from kingslayer.checkers.ttl_limit import with_ttl_limit
from kingslayer.contract.freedoms import freedoms_of, under_contract
from kingslayer.contract.terms import Contract
from kingslayer.harness.annotators.evidence import evidence_of
from kingslayer.harness.annotators.store_notes import with_store_notes
from kingslayer.harness.run.checking import Checked, check_all
from kingslayer.harness.run.decision import decide
from kingslayer.harness.run.signals.deadline import unlimited
from kingslayer.history.causes import Problem
from kingslayer.history.history import History
from kingslayer.history.lines import without_collections
from kingslayer.history.verdict import Anomaly, Seconds, Summary, Verdict, merge

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker

SLOW_S: Final = 10.0
"""If reading and checking a history takes longer than this, warn that the Cython extensions are not compiled."""


COMPILE: Final = (
    "Compiled kernels are up to 50 times faster: install a C compiler, then install kingslayer again "
    "(in a clone of the repository: make setup)"
)


class Criteria(NamedTuple):
    """The checkers and thresholds for a run's history. See `judge` for the other fields."""

    checkers: Callable[[], Sequence[Checker]]
    stats: Stats | None = None
    remarks: Sequence[str] = ()
    promises: dict[str, str] | None = None
    design: Contract | None = None
    own_promises: dict[str, str] | None = None

    def judge(
        self,
        history: History,
        *,
        errors: Sequence[Problem],
        interrupted: bool,
        parse_s: float,
        seed: int,
        store: Path,
        warn: Callable[[str], None],
    ) -> Summary:
        """Judge the history of a run by these criteria."""
        return judge(
            history,
            self.checkers(),
            errors=errors,
            remarks=self.remarks,
            promises=self.promises,
            own_promises=self.own_promises,
            design=self.design,
            interrupted=interrupted,
            stats=self.stats,
            parse_s=parse_s,
            seed=seed,
            store=store,
            warn=warn,
        )


def judge(
    history: History,
    checkers: Sequence[Checker],
    *,
    errors: Sequence[Problem | str] = (),
    remarks: Sequence[str] = (),
    promises: dict[str, str] | None = None,
    own_promises: dict[str, str] | None = None,
    design: Contract | None = None,
    interrupted: bool = False,
    of_run: bool = True,
    min_ok: int = OK_MIN,
    stats: Stats | None = None,
    parse_s: float = 0.0,
    seed: int | None = None,
    store: Path | None = None,
    warn: Callable[[str], None] = lambda text: None,
) -> Summary:
    """Check a history, and decide whether the run can be judged at all.

    The verdict follows from a list of checks, to which each checker adds at least one. An anomaly makes the verdict
    "invalid", whatever else went wrong. Otherwise the verdict is "error" if a fault was not verified, or if too few
    operations succeeded.

    Args:
        errors: other reasons why the run cannot be judged.
        remarks: notes to show with the verdict. They do not change it.
        promises, own_promises: as in Expected, for the summary.
        design: the contract; only for a user's system, which may withdraw promises.
        interrupted: a signal has ended the run early.
        of_run: whether a run recorded the history. If not, no minimum of successful operations applies.
        min_ok: how many operations of a run must succeed.
        stats: decides whether enough operations of a run succeeded, in place of `min_ok`.
        parse_s: how long it took to read the history, in seconds.
        warn: receives the traceback of a checker that crashed, and a warning about a slow check.
    """
    start = time.perf_counter()
    history = under_contract(history, design)
    checked = check_all(
        checkers, history, warn, store, of_run=of_run, by_contract=_checked_as_declared, is_of_nodes=_is_of_nodes
    )
    check_s = time.perf_counter() - start
    took_s = parse_s + check_s
    if took_s > SLOW_S and not COMPILED:
        warn(f"the check took {took_s:.0f} s. {COMPILE}")

    # Evidence counts only if all checkers finished. An unfinished checker might have found an answer to be wrong.
    evidence = {}
    accounts = Accounts(history, checked.verdict)
    if promises and checked.have_all_finished:
        with without_collections():
            evidence = evidence_of(history, unlimited(checkers), promises, accounts)
    if doubt := accounts.verdict():
        checked = checked._replace(verdict=merge([checked.verdict, doubt]))

    summary = decide(
        history,
        checked,
        errors=errors,
        interference=interference(history),
        shortfall=(stats or Stats(min_ok=min_ok)).shortfall(history) if of_run else (),
        unprovoked_errors=errors_without_fault(history) if of_run else (),
        remarks=remarks,
        is_stopped=interrupted,
        of_run=of_run,
    )

    anomalies = _with_circumstances(checked, history, checkers) if of_run else summary.anomalies
    summary = replace(
        summary,
        anomalies=accounts.with_broken_promises(anomalies),
        seconds=Seconds(parse=round(parse_s, 3), check=round(check_s, 3)),
        seed=seed,
        store=None if store is None else str(store),
        promises=promises or UNSET,
        own_promises=own_promises or UNSET,
        evidence=evidence if promises else UNSET,
        contradictions=accounts.contradictions() or UNSET,
    )
    if design is None:
        return summary

    # The check of an imported history need not wait for the import of all fault families.
    from kingslayer.harness.annotators.withdrawals import with_contract

    return with_contract(summary, freedoms_of(history))


def _checked_as_declared(name: str, check: Callable[[History], Verdict], history: History) -> Verdict:
    """Run a check under the freedoms that the user has declared: those of the contract, and the test's restores."""
    return checked_by_contract(name, partial(checked_by_era, name, check), history)


def _with_circumstances(checked: Checked, history: History, checkers: Sequence[Checker]) -> tuple[Anomaly, ...]:
    """Return a run's anomalies with their circumstances, such as the state of a lock, by which bugs are told apart.

    For that, the checkers read the history once more.
    """
    if not checked.have_all_finished:
        checkers = ()  # that reading may be what crashed, or what took too long
    anomalies = with_ttl_limit(with_circumstances(checked.verdict, history, checkers), history, checkers)
    return with_store_notes(anomalies, history)


def _is_of_nodes(anomaly: Anomaly, history: History) -> bool:
    from kingslayer.checkers.every_run.nodes import is_of_nodes  # slow to import, and `check` needs it nowhere else

    return is_of_nodes(anomaly, history)
