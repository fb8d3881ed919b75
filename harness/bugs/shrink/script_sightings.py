"""Finds the scripts of a stored run on whose keys a bug has appeared."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.by_contract import checked_by_contract
from kingslayer.checkers.circumstances import CircumstanceReader
from kingslayer.contract.freedoms import under_contract
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.bugs.sightings import BugSighting, sightings_of
from kingslayer.harness.subjects import criteria_of
from kingslayer.history.history import History
from kingslayer.history.scripts import ANY_FAULT, FAULT_BEGINS, FAULT_ENDS, Lines, Played, faults_in, played_scripts
from kingslayer.history.verdict import LATE, Anomaly, Summary, merge
from kingslayer.nemesis.schedule.script_faults import line_of
from kingslayer.options.config import RunRecord
from kingslayer.units import SECOND_NS
from kingslayer.workloads.scripts.script import script


class ScriptSighting(NamedTuple):
    """An anomaly on the key of a script.

    Attributes:
        traits: with only those requests that are steps. The player also gives holds back.
        lines: the script up to the end of the proof, with the faults that it has met.
        is_own_answer: a step after the first one sends the request whose answer was wrong.
        is_whole: the lines have each kind of request of the proof. Otherwise the usual load has done a part of it.
        seconds: how long it took to play those lines.
        needs_other_fault: the proof spans a fault that the script alone would not meet.
    """

    key: str
    traits: AnomalyTraits
    played: Played
    lines: Lines
    is_own_answer: bool
    is_whole: bool
    seconds: float
    needs_other_fault: bool


def script_sightings(record: RunRecord, summary: Summary, history: History, bug: Bug) -> list[ScriptSighting]:
    """Return a bug's anomalies on the keys of scripts. The run is checked again, since a verdict lists only a few."""
    scripts = played_scripts(history)
    if not (scripts and summary.anomalies) or summary.has_crashed:
        return []
    criteria = criteria_of(record)
    checkers = criteria.checkers()
    history = under_contract(history, criteria.design)
    verdict = merge(checked_by_contract(checker.name, checker.check, history) for checker in checkers)
    reader = CircumstanceReader(history, checkers)
    on_scripts = [anomaly for anomaly in (*verdict.anomalies, *verdict.unreported) if str(anomaly.key) in scripts]

    sightings = sightings_of(record.config, replace(summary, anomalies=tuple(map(reader.described, on_scripts))))
    of_bug = [sighting for sighting in sightings if bug.explains(sighting.traits)]
    return [_on_script(sighting, scripts[sighting.anomaly.key], record, history) for sighting in of_bug]


def _on_script(sighting: BugSighting, played: Played, record: RunRecord, history: History) -> ScriptSighting:
    """Relate an anomaly to the script that was played on its key."""
    anomaly = sighting.anomaly
    line_count = _lines_in_proof(played, anomaly)
    # `bounds` has the event at which each line began, and then the event at which the script ended.
    took_ns = history.events[played.bounds[line_count]].time - history.events[played.bounds[0]].time

    circumstances = sighting.traits.circumstances
    sent = {request.f for request in script(*played.lines).requests}
    requests = tuple(name for name in circumstances.requests if name.removeprefix(LATE) in sent)

    script_end_ns = history.events[played.bounds[-1]].time
    proof_end_ns = history.events[max(anomaly.witness, default=0)].time
    proof_begin_ns = history.events[min(anomaly.witness, default=0)].time
    lines = _with_faults(played, line_count, record, history)
    # A proof may also begin on another key, as with an id that was first given before a restart.
    since_ns = script_end_ns if faults_in(lines) else min(proof_begin_ns, script_end_ns)

    wrong_answer = history.events[anomaly.blame.event if anomaly.blame else max(anomaly.witness, default=0)]
    proof = (history.events[event] for event in anomaly.witness)
    return ScriptSighting(
        key=anomaly.key,
        traits=sighting.traits._replace(circumstances=replace(circumstances, requests=requests)),
        played=played,
        lines=lines,
        is_own_answer=any(request.f == wrong_answer.f for request in script(*played.lines).requests[1:]),
        is_whole=sent.issuperset(op.f for op in proof if isinstance(op.process, int)),
        seconds=took_ns / SECOND_NS,
        needs_other_fault=any(since_ns < fault.inject_ns < proof_end_ns for fault in history.faults),
    )


def _lines_in_proof(played: Played, anomaly: Anomaly) -> int:
    """Return how many of a script's first lines are needed to reach the last event of an anomaly's witness."""
    *line_starts, script_end = played.bounds
    witness_end = max(anomaly.witness, default=script_end)
    lines_begun = sum(start <= witness_end for start in line_starts)
    if lines_begun > 0:
        last_line = played.lines[lines_begun - 1]
        if script(last_line).requests:
            return lines_begun

    # The script sent nothing then, so the usual load got the wrong answer. Any line that was played may be needed.
    return len(line_starts)


def _with_faults(played: Played, line_count: int, record: RunRecord, history: History) -> Lines:
    """Return the first lines of a script, with the run's faults in place of those that stand for any fault."""
    steps = {step.fault: step for step in record.schedule.steps}

    def fault_at(position: int) -> list[str]:
        faults = played.faults_at(position, history)
        return [line_of(steps[fault.fault], record.config.nodes) for fault in faults if fault.fault in steps][:1]

    began_in_fault = FAULT_ENDS in played.lines and FAULT_BEGINS not in played.lines and not faults_in(played.lines)
    lines = fault_at(0) if began_in_fault else []
    for position, line in enumerate(played.lines[:line_count]):
        lines += fault_at(position) if line in (ANY_FAULT, FAULT_BEGINS) else [line]
    # If FAULT_ENDS was cut off, it is added again. Otherwise the steps after a fault would wait for its end.
    if any(FAULT_ENDS in line for line in played.lines[line_count:]):
        lines.append(FAULT_ENDS)
    return tuple(lines)
