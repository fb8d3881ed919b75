"""One row of the table of promises, and the rows that apply to one service."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from kingslayer.history.kinds import Freedom, plain_name
from kingslayer.promises.code import Code
from kingslayer.promises.rule import BuiltInRule, JudgedBy

if TYPE_CHECKING:
    from kingslayer.primitives.rules import Rule


class Condition(NamedTuple):
    """A fact without which a promise cannot be tested, and the one change that supplies the fact."""

    fact: str
    change: str


@dataclass(frozen=True, kw_only=True, eq=False)
class Promise:
    """Something that a user expects of a service.

    Attributes:
        name: identifies the row in stored results, such as "lock.release".
        sentence: the promise, as a user would say it.
        workloads: the workloads that test it. By default those of its primitive; without a primitive, all.
        rules: what finds its violations.
        reading: a function that gets its primitive's reading of a run. It yields each answer that agrees with
            the sentence, or that contradicts it.
        needs: the facts about a service without which it does not make the promise; see facts.py.
        testable_with: what a test needs besides.
        situation: the situation in which a wrong server answers differently.
        count: the name under which a passed check counts that situation. Without it, the agreeing answers are
            counted for each fault.
        also_counted: other names of such counts.
        checks: the checks that judge it, unless the workload's own do. All their anomalies break it.
        fault: the only fault family that tests it.
        scenario: the scenario that brings the situation about. The short suite prefers it.
        is_about_faults: a run without faults does not test it.
        broken_by: the kinds of anomalies that break it. An anomaly may also name its promise itself.
        is_discovered: only a run shows whether the service makes it. Without the situation, it does not apply.
        is_often_waived: many services do without it, so its loss may be a design even if it looks like a race.
        is_own: a user has added it.
        rules_out: a service has this freedom where it withdraws all its promises that rule the freedom out.
    """

    name: str
    sentence: str
    workloads: tuple[str, ...] = ()
    rules: tuple[BuiltInRule | JudgedBy | Rule, ...] = ()
    reading: Code | None = None
    needs: tuple[str, ...] = ()
    testable_with: tuple[Condition, ...] = ()
    situation: str
    count: str = ""
    also_counted: tuple[str, ...] = ()
    checks: tuple[str, ...] = ()
    fault: str = ""
    scenario: str = ""
    is_about_faults: bool = False
    broken_by: tuple[str, ...] = ()
    is_discovered: bool = False
    is_often_waived: bool = False
    is_own: bool = False
    rules_out: Freedom | None = None

    def is_tested_by(self, workload: str) -> bool:
        """Return whether runs of a workload can test it."""
        return not self.workloads or workload in self.workloads


@dataclass(frozen=True)
class Promised:
    """A resolved description. `promise in promised` tests whether the service makes a promise.

    Attributes:
        not_for: by fact, the requests of which it is not true.
    """

    facts: frozenset[str]
    rows: tuple[Promise, ...]
    not_for: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @classmethod
    def among(
        cls, rows: Iterable[Promise], facts: frozenset[str], not_for: Mapping[str, Sequence[str]] = {}
    ) -> Promised:
        """Return those of the rows that a service with these facts promises."""
        return cls(facts, tuple(row for row in rows if facts.issuperset(row.needs)), not_for)

    def __contains__(self, promise: Promise) -> bool:
        return promise in self.rows

    def covers(self, promise: Promise, request: str) -> bool:
        """Return whether the service makes a promise about one kind of request."""
        return promise in self and all(self.is_true_of(fact, request) for fact in promise.needs)

    def is_true_of(self, fact: str, request: str) -> bool:
        """Return whether a fact is true of the service, and one kind of request is no exception."""
        return fact in self.facts and request not in self.not_for.get(fact, ())

    def prerequisite(self, promise: Promise) -> str:
        """Return the change without which a promise cannot be tested; an empty string if it needs none."""
        for condition in promise.testable_with:
            if condition.fact not in self.facts:
                return condition.change
        return ""

    def can_test(self, promise: Promise) -> bool:
        """Return whether the service makes a promise, and a run can test it."""
        return promise in self and not self.prerequisite(promise)


def own_row(name: str, sentence: str, *rules: Rule) -> Promise:
    """Return the row of a user's promise, such as "ids.unique". A run stores only the two strings."""
    workload = name.partition(".")[0]
    situation = "an answer that its function could have rejected"
    return Promise(
        name=name,
        sentence=sentence,
        workloads=(workload,),
        rules=rules,
        situation=situation,
        broken_by=(f"{name} broken",),
        is_own=True,
    )


OWN_TEST: Final = Promise(
    name="test.assertions",
    sentence="What the test asserts is true",
    situation="",
    broken_by=("failed test", "failed check"),
)
"""No table lists it, because it is the promise of a test, and not of a service."""


def row_broken_by(rows: Sequence[Promise], kind: str, checker: str = "", named: str = "") -> Promise:
    """Return the first row that an anomaly names, or else that lists its checker or its kind, or else a new one."""
    kind = plain_name(kind)
    rows_by_name = [row for row in rows if row.name == named]
    rows_by_checker = [row for row in rows if checker in row.checks]
    rows_by_kind = [row for row in (*rows, OWN_TEST) if kind in row.broken_by]

    fallback = Promise(name=f"other.{kind}", sentence=f'No run shows the anomaly "{kind}"', situation="")
    return next(iter(rows_by_name + rows_by_checker + rows_by_kind), fallback)
