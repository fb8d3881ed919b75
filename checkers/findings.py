"""Findings of checkers, and the verdict that follows from them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, Literal, NamedTuple, Protocol

from msgspec import UNSET

from kingslayer.history.causes import gravest
from kingslayer.history.checks import Check, CheckResult
from kingslayer.history.op import Op, freeze
from kingslayer.history.verdict import Anomaly, Blame, Held, Link, Premise, Verdict
from kingslayer.promises.row import Promise

MAX_REPORTED: Final = 10
"""A verdict reports this many anomalies. More would tell a reader nothing new."""
MAX_UNREPORTED: Final = 5000
"""The number of further anomalies that are searched for a second bug. That takes about a second."""


class Finding(NamedTuple):
    """An anomaly and the events that prove it.

    Attributes:
        kind, summary, key: as in kingslayer.history.verdict.Anomaly.
        events: the few events that prove it, in any order.
        cycle, holds, logged, place: as in kingslayer.history.verdict.Anomaly.
        wrong: the operation whose answer is wrong, or one of its events. None: the one that ended last.
        why: what is wrong with that answer, as a short sentence.
        promise: the promise that it breaks, where its kind does not tell.
        premise: by default, that its kind's freedoms were not used between its first and its last event.
        crash: what identifies it, if it is a crash. Each different crash is reported.
    """

    kind: str
    summary: str
    events: Sequence[Op]
    key: Any = None
    cycle: tuple[Link, ...] = ()
    wrong: FromEvents | Op | None = None
    why: str = ""
    holds: tuple[Held, ...] = ()
    logged: str = ""
    place: str = ""
    promise: Promise | None = None
    premise: Premise | None = None
    crash: Hashable = None

    @property
    def seen_ns(self) -> int:
        """When the last of the events happened. Completions of unknown outcome do not count: they tell nothing."""
        return max((event.time for event in self.events if event.type != "info"), default=0)


class FromEvents(Protocol):
    """Anything that was read from events, such as a RecordedOperation."""

    @property
    def events(self) -> Sequence[Op]: ...


def events_of(*evidence: FromEvents) -> tuple[Op, ...]:
    """Return the events of some operations, for a Finding."""
    return tuple(event for operation in evidence for event in operation.events)


def first_of_each(findings: Iterable[Finding], *names: str) -> list[Finding]:
    """Return the findings without those that tell a reader nothing new.

    Args:
        findings: in any order.
        names: attribute names, such as "key" and "kind". Of findings that agree in all these, only the first is kept.
    """
    first: dict[Any, Finding] = {}
    for finding in sorted(findings, key=attrgetter("seen_ns")):
        first.setdefault(freeze([getattr(finding, name) for name in names]), finding)
    return list(first.values())


def verdict_of(
    checker: str,
    findings: Iterable[Finding],
    *,
    engine: str = "",
    proved: str = "",
    reasons: Iterable[str] = (),
    checks: Sequence[Check] = (),
    situations: Mapping[str, int] | None = None,
    one_for_each: Sequence[str] = (),
) -> Verdict:
    """Return a checker's verdict: invalid if there is any finding, unknown if a check is missing, else valid.

    The anomalies are in the order in which they were seen. If there are more than MAX_REPORTED, the first of each kind
    and of each crash is always among those reported, and a reason says how many are not.

    Args:
        checker: the checker's name.
        findings: everything that it found.
        engine: the algorithm that decided.
        proved: what holds for every operation if there is no finding, as a sentence.
        reasons: what else a reader should know.
        checks: what was checked, excused or left out. Beside a finding, only the excuses and the missing checks are
            kept. They matter if the finding is known, or by design.
        situations: as in Verdict.
        one_for_each: of the findings that agree in these attributes, only the first is reported.
    """
    all_findings = sorted(findings, key=attrgetter("seen_ns"))
    distinct = first_of_each(all_findings, *one_for_each) if one_for_each else all_findings
    reported = _to_report(distinct)
    reported_ids = {id(finding) for finding in reported}
    unreported = _sample([finding for finding in all_findings if id(finding) not in reported_ids])
    left_out = len(distinct) - len(reported)
    more = [f"{left_out} more {'anomaly was' if left_out == 1 else 'anomalies were'} found"] if left_out else []

    missing_checks = [] if distinct else [check for check in checks if check.is_missing]
    status: Literal["valid", "invalid", "unknown"] = "valid"
    if distinct:
        status = "invalid"
    elif missing_checks:
        status = "unknown"
    return Verdict(
        status=status,
        anomalies=tuple(_anomaly(checker, finding) for finding in reported),
        engine=engine,
        proved=(proved,) if proved and not (distinct or missing_checks) else (),
        reasons=(*(check.why for check in missing_checks[:1]), *reasons, *more),
        cause=gravest(check.cause for check in missing_checks),
        checks=tuple(
            check for check in checks if not distinct or check.is_missing or check.result is CheckResult.EXCUSED
        ),
        situations=dict(situations or {}),
        unreported=tuple(_anomaly(checker, finding) for finding in unreported),
    )


def _to_report(findings: Sequence[Finding]) -> list[Finding]:
    """Return the first finding of each kind and crash, so that no rare one is hidden, and more up to MAX_REPORTED."""
    first_of_kind: dict[Hashable, Finding] = {}
    others = []
    for finding in findings:
        kind = finding.kind, finding.crash
        if kind in first_of_kind:
            others.append(finding)
        else:
            first_of_kind[kind] = finding
    room = max(0, MAX_REPORTED - len(first_of_kind))
    return sorted([*first_of_kind.values(), *others[:room]], key=attrgetter("seen_ns"))


def _sample(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return at most MAX_UNREPORTED findings, from the whole run. A frequent bug must not fill all places early on."""
    if len(findings) <= MAX_UNREPORTED:
        return findings

    by_kind: dict[Hashable, list[Finding]] = defaultdict(list)
    for finding in findings:
        by_kind[finding.kind, finding.promise and finding.promise.name, finding.place].append(finding)

    # The rare kinds come first, and leave their unused places to the frequent ones.
    sample: list[Finding] = []
    for done_count, alike in enumerate(sorted(by_kind.values(), key=len)):
        count = min(len(alike), max(1, (MAX_UNREPORTED - len(sample)) // (len(by_kind) - done_count)))
        sample += (alike[number * len(alike) // count] for number in range(count))
    return sorted(sample, key=attrgetter("seen_ns"))


def _anomaly(checker: str, finding: Finding) -> Anomaly:
    """Return a finding in the form that is stored: events become their indexes, and empty fields are left out."""
    witness = tuple(sorted({event.index for event in finding.events}))
    wrong_event = finding.wrong if finding.wrong is None or isinstance(finding.wrong, Op) else finding.wrong.events[0]
    return Anomaly(
        checker=checker,
        kind=finding.kind,
        summary=finding.summary,
        witness=witness,
        key=finding.key,
        cycle=finding.cycle or UNSET,
        blame=Blame(wrong_event.index, why=finding.why) if wrong_event else UNSET,
        holds=finding.holds or UNSET,
        logged=finding.logged or UNSET,
        place=finding.place or UNSET,
        promise=finding.promise.name if finding.promise else UNSET,
        premise=finding.premise or UNSET,
    )
