"""What the runs of a session excused, and what they left unchecked."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.history.checks import Check, CheckResult
from kingslayer.options.limits import cut
from kingslayer.reports.results import Gap
from kingslayer.reports.words import amount

Missing = tuple[str, str, str]
"""Something that was not tested: its kind, such as "workload", the reason, and its name."""

_SEEN: Final = {
    "server ends": "a server exited",
    "log patterns": "a server logged a panic, or its worker crashed",
    "single leader": "a node's term went back",
    "catch-up": "a replica stayed behind",
    "divergence": "a replica differed or gave no digest",
    "recovery": "a node did not serve",
    "delivery": "a task was missing",
}
"""What each check has seen if it is excused. Any other check gives an example, because its name tells nothing."""
EXAMPLE_CHARS_MAX: Final = 200


def excuses_of(outcomes: Iterable[Outcome]) -> dict[str, list[tuple[Outcome, Check]]]:
    """Return each excused check with its run, by the name of the check."""
    by_check: dict[str, list[tuple[Outcome, Check]]] = {}
    for outcome in outcomes:
        for check in (check for check in outcome.summary.checks if check.result is CheckResult.EXCUSED):
            by_check.setdefault(check.name, []).append((outcome, check))
    return by_check


def excused(outcomes: Iterable[Outcome]) -> str:
    """Return a phrase such as "a server exited (3 times), a replica stayed behind (1 time)"."""
    phrases = []
    for name, used in excuses_of(outcomes).items():
        if name in _SEEN:
            phrases.append(f"{_SEEN[name]} ({amount(len(used), 'time')})")
        else:
            _, example = used[0]
            more = f" (and {len(used) - 1:,} more of this kind)" if used[1:] else ""
            phrases.append(f"{cut(example.why, EXAMPLE_CHARS_MAX)}{more}")
    return ", ".join(phrases)


def missing_checks(outcomes: Iterable[Outcome]) -> Iterator[Missing]:
    """Yield each check that a judged run could not perform."""
    reasons: dict[tuple[str, str], dict[int, str]] = defaultdict(dict)
    for number, outcome in enumerate(filter(is_judged, outcomes)):
        for check in outcome.summary.checks:
            if check.result is CheckResult.NOT_CHECKED:
                result = str(check.result) if check.required else "not fully checked"
                reasons[check.name, result].setdefault(number, check.why)

    for (name, result), reason_by_run in reasons.items():
        (commonest, _), *other_reasons = Counter(reason_by_run.values()).most_common()
        example = ", for example" if other_reasons else ""
        yield "check", f"{result} in {amount(len(reason_by_run), 'run')}{example}: {commonest}", name


def gaps_of(missing: Iterable[Missing]) -> list[Gap]:
    """Group what was not tested by kind and reason."""
    gaps: dict[tuple[str, str], Gap] = {}
    for kind, why, name in dict.fromkeys(missing):
        gaps.setdefault((kind, why), Gap(kind, why, [])).names.append(name)
    return [*gaps.values()]
