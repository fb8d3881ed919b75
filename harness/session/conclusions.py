"""Says what one run means for the test that has asked for it. The plugin only raises what these functions return."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.bugs.sightings import BugSighting, sightings_of
from kingslayer.harness.run.observer import Result
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.views.messages import near, stopped_text, verdict_text
from kingslayer.history.causes import Cause
from kingslayer.history.kinds import about
from kingslayer.history.verdict import Summary
from kingslayer.text.printable import visible
from kingslayer.text.quoting import command_line

STOPPED: Final = "not run: the session was interrupted"


class Meaning(Enum):
    """How a test ends after its run."""

    PASSED = auto()
    SKIPPED = auto()
    KNOWN = auto()
    """Marks cover all anomalies, so the test is an expected failure."""
    ANOMALY = auto()
    INCONCLUSIVE = auto()
    MISTAKE = auto()
    """The user's set-up is wrong."""
    FAILED = auto()
    """The run is valid, but too weak for `--cluster-strict`."""


class Conclusion(NamedTuple):
    """What a test makes of its run.

    Attributes:
        cause: why the run has no verdict.
        excuse: the marks that cover its anomalies, in words.
        is_of_test: only the test's own checks or assertions have found the anomalies.
        stop: why the session must stop, if a signal has ended the run.
    """

    meaning: Meaning
    message: str = ""
    cause: Cause | None = None
    excuse: str = ""
    is_of_test: bool = False
    stop: str = ""

    @property
    def is_failure(self) -> bool:
        """Whether the test fails."""
        return self.meaning not in (Meaning.PASSED, Meaning.SKIPPED, Meaning.KNOWN)


def sightings_for_test(
    result: Result, marks: Sequence[Known], *, with_published: bool, has_test_failed: bool = False
) -> list[BugSighting]:
    """Return a run's anomalies, each with its mark. Return none if no mark may excuse the run.

    Args:
        has_test_failed: the test has failed during the run. That is an error of the run, which must not void the marks.
    """
    summary = result.summary
    # After Ctrl-C or a checker's crash, the known anomalies may not be all that the history has.
    may_have_more = summary.interrupted or (summary.has_crashed and not has_test_failed)
    if may_have_more or not summary.anomalies:
        return []
    return sightings_of(result.record.config, summary, marks, with_published=with_published)


def conclude(result: Result, sightings: Sequence[BugSighting], replay: str, advice: Sequence[str] = ()) -> Conclusion:
    """Return what a stored run means.

    Args:
        replay: the command that repeats the test, or "".
        advice: further lines for the message about an anomaly.
    """
    summary = result.summary
    stop = stopped_text(result) if summary.interrupted else ""
    if excuse := _excuse(summary, sightings):
        return Conclusion(Meaning.KNOWN, verdict_text(result, replay), excuse=excuse)

    if summary.anomalies:
        new = [sighting for sighting in sightings if not sighting.known]
        lines = [verdict_text(result, replay, [sighting.number for sighting in new])]
        lines += dict.fromkeys(sighting.why_unexcused for sighting in new if sighting.why_unexcused)
        unexcused = [sighting.anomaly for sighting in new] or summary.anomalies
        is_of_test = not stop and all(about(found.kind).is_of_test for found in unexcused)
        return Conclusion(Meaning.ANOMALY, visible("\n".join([*lines, *advice])), is_of_test=is_of_test, stop=stop)

    if stop:
        return Conclusion(Meaning.SKIPPED, stop, stop=stop)
    if summary.verdict != "valid":
        return Conclusion(Meaning.INCONCLUSIVE, verdict_text(result, replay), summary.cause)
    return Conclusion(Meaning.PASSED)


def conclude_case(repetition: Repetition, *, is_stopped: bool) -> Conclusion:
    """Return what the runs of a regression case mean. Its bug fails it, unless the case itself marks that as known."""
    case = repetition.case
    if unexcused := [sighting for sighting in repetition.sightings if not sighting.known]:
        return Conclusion(Meaning.ANOMALY, _failure_of_case(repetition, unexcused[0]))
    if repetition.hits:
        return Conclusion(Meaning.KNOWN, excuse=visible(f"known: {case.bug}: {case.known}"))
    if is_stopped:
        return Conclusion(Meaning.SKIPPED, STOPPED)
    if repetition.answer == "not judged":
        outcome = repetition.unjudged[0]
        why = f"ERROR: the case cannot be judged: {repetition.why_unjudged(outcome)}"
        return Conclusion(Meaning.INCONCLUSIVE, visible(why), outcome.summary.cause)
    return Conclusion(Meaning.PASSED)


def _failure_of_case(repetition: Repetition, sighting: BugSighting) -> str:
    """Return the verdict on this one anomaly, and say whether it is the case's bug or another."""
    what = "This is another bug than that of the case."
    if sighting not in repetition.others:
        what = f"The bug of this case is back: {repetition.counts()}."
    replay_case = command_line(["kingslayer", "replay", near(repetition.case.path)])
    result = Outcome(sighting.config, replace(sighting.summary, anomalies=(sighting.anomaly,))).result()
    verdict = verdict_text(result, "", next_command=replay_case) if result else visible(sighting.anomaly.summary)
    return f"{verdict}\n{sighting.why_unexcused or what}"


def _excuse(summary: Summary, sightings: Sequence[BugSighting]) -> str:
    """Return the reason for an xfail if all anomalies of a run are known bugs, and otherwise ""."""
    if not sightings:
        return ""

    notes = []
    for sighting in sightings:
        entry = sighting.known
        if entry is None:
            return ""
        notes.append(f"known, see {entry.source}: {sighting.anomaly.kind}: {entry.note}".removesuffix(": "))
    if missing := dict.fromkeys(check.name for check in summary.checks if check.is_missing):
        notes.append(f"not checked in this run: {', '.join(missing)}")
    return "; ".join(dict.fromkeys(notes))
