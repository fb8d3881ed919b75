"""The JUnit file of a night or a hunt. pytest writes its own, in which each run has properties."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.record import RecordedRun
from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.views import phrases
from kingslayer.harness.session.views.messages import doubt_of
from kingslayer.harness.session.views.rows import by_row
from kingslayer.text.printable import visible

PROPERTY_PREFIX: Final = "kingslayer."


def junit(result: SessionResult) -> str:
    """Return JUnit XML with one test case for each combination of system, workload and faults.

    The first rule that applies decides a test case:

    - It fails if one of its runs has a new bug.
    - It is an error if the combination was not tested.
    - It is skipped if one of its runs has a known bug.
    - Otherwise it passes.

    A failed or skipped test case shows the first such run, with its command and its folder. A regression case
    gets a test case if its bug is back, or if it could not be judged. So does another bug that only its runs have.
    """
    outcomes = result.of_search
    suite = Element("testsuite", name="kingslayer")
    groups = {" ".join(row): group for row, group in by_row(outcomes).items()}
    case_rows = {test.id for test in result.tests if test.replayed}
    groups_with_untested = dict.fromkeys(result.untested, ()) | groups
    for row, group in groups_with_untested.items():
        system, _, name = visible(row).partition(" ")
        seconds = sum(outcome.seconds for outcome in group)
        case = SubElement(suite, "testcase", classname=system, name=name, time=f"{seconds:.1f}")
        # The runs are reversed so that the earliest run in each state overwrites the later ones.
        first_by_state = {phrases.state_in_night(result, outcome): outcome for outcome in reversed(group)}
        if "new" not in first_by_state and row in result.untested:
            why = next(
                (outcome.line() for outcome in group if not is_judged(outcome)),
                phrases.TOO_FEW if row in case_rows else "the campaign ended before this combination was run",
            )
            SubElement(case, "error", message=visible(why))
        elif example := first_by_state.get("new") or first_by_state.get("known"):
            tag = "failure" if "new" in first_by_state else "skipped"
            element = SubElement(case, tag, message=visible(example.line()))
            element.text = visible(f"{example.config.command()}\n{example.summary.store}")

    for replayed in result.replayed:
        if replayed.answer == "back":
            case = SubElement(suite, "testcase", classname="case", name=visible(replayed.entry.source))
            SubElement(case, "failure", message=visible(f"back: {replayed.entry.bug}"))

    for finding in _only_beside_cases(result, outcomes):
        case = SubElement(suite, "testcase", classname="bug", name=visible(finding.title))
        SubElement(case, "failure", message=visible(finding.line())).text = visible(finding.store)

    for name, path in {"tests": "*", "failures": "*/failure", "errors": "*/error", "skipped": "*/skipped"}.items():
        suite.set(name, str(len(suite.findall(path))))
    indent(suite)
    return tostring(suite, encoding="unicode") + "\n"


def _only_beside_cases(result: SessionResult, outcomes: Sequence[Outcome]) -> list[FoundBug]:
    """Return the new bugs that only the runs of regression cases have shown, and that are not those cases' own."""
    stores = {summary.store or "" for outcome in outcomes for summary in (outcome.summary, *outcome.others)}
    return [finding for finding in result.new if stores.isdisjoint(finding.stores) and not finding.is_back]


def properties(run: RecordedRun) -> list[tuple[str, object]]:
    """Return a run as the properties of a test in pytest's JUnit file."""
    config = run.outcome.config
    summary = run.outcome.summary
    verified = [fault.kind for fault in summary.faults if fault.verified]
    values = {
        "test": run.test,
        "verdict": run.verdict,
        "system": f"{config.system}:{config.version}",
        "backend": config.backend,
        "nodes": config.nodes,
        "workload": config.workload,
        "nemesis": ",".join(config.nemesis) or "none",
        "seed": config.seed,
        "seconds": f"{run.outcome.seconds:.1f}",
        "ok_ops": summary.ops.ok,
        "faults_verified": f"{len(verified)}/{len(summary.faults)}",
        "store": summary.store or "",
        "injected": ",".join(sorted({fault.kind for fault in summary.faults})),
        "doubt": doubt_of(summary),
        "verified": ",".join(verified),
        "cause": summary.cause or "",
        "error": "" if summary.store else visible(summary.error or "").partition("\n")[0],
    }
    return [(PROPERTY_PREFIX + name, str(value)) for name, value in values.items()]
