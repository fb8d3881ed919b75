"""Attributes each anomaly of a run to a known bug, and groups the other anomalies into new bugs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, HistoryError
from kingslayer.checkers.circumstances import CircumstanceReader
from kingslayer.checkers.every_run.crashes import Crash, cause_in
from kingslayer.checkers.every_run.log_patterns import LoggedLine
from kingslayer.checkers.every_run.nodes import is_of_nodes
from kingslayer.checkers.every_run.recovery import Recovery, Silence
from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.life_cycles import is_of_cycle
from kingslayer.checkers.locks.kept import is_kept
from kingslayer.checkers.words import how_ended
from kingslayer.contract.blame import Charge, Explanation, advice, explanations
from kingslayer.contract.terms import Contract
from kingslayer.harness.bugs import published
from kingslayer.harness.bugs.bug import LOST_STATE, AnomalyTraits, Bug
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.subjects import criteria_of
from kingslayer.history.history import History
from kingslayer.history.kinds import Freedom, about
from kingslayer.history.onset import after_first_crashes
from kingslayer.history.op import ENDED, LOG, READY
from kingslayer.history.timeline import CLOCK, POWER, RESTART
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.migrations.marks import message_of_exit, message_of_line
from kingslayer.migrations.verdicts import upgraded_anomalies
from kingslayer.options.config import RunConfig, RunRecord
from kingslayer.primitives.registry import promise_table
from kingslayer.promises import cluster
from kingslayer.promises.standing import PromiseRun, promise_broken_by


class BugSighting(NamedTuple):
    """One anomaly of one run.

    Attributes:
        number: its position in the run's report, from 1.
        known: the known bug that excuses it.
        follows_crash: its node had crashed before, which may be its cause.
        too_wide: a mark that fits it, but cannot tell it from a new bug, and so does not excuse it.
    """

    config: RunConfig
    summary: Summary
    number: int
    traits: AnomalyTraits
    known: Known | None = None
    follows_crash: bool = False
    too_wide: Known | None = None

    @property
    def anomaly(self) -> Anomaly:
        """The anomaly as the verdict has it."""
        return self.summary.anomalies[self.number - 1]

    @property
    def charge(self) -> Charge:
        """The anomaly in the form that blame needs."""
        return Charge(self.traits.promise, self.anomaly, Contract(self.config.workload, self.summary.promises or ()))

    @property
    def run(self) -> tuple[str, int]:
        """A key that identifies the run."""
        return self.summary.store or self.config.command(), self.config.seed

    @property
    def why_unexcused(self) -> str:
        """A sentence about the mark that is too wide for it; empty if it is known, or there is no such mark."""
        if self.known or not self.too_wide:
            return ""
        return (
            f"The mark in {self.too_wide.source} is too wide to tell its bug from a new one, so it excuses nothing. "
            "Let `kingslayer triage` write a narrow mark, and then remove the wide one."
        )

    def as_bug_of(self, open_case: Known | None) -> BugSighting:
        """Return the sighting as one of the bug of a case. No mark excuses the bug of a closed case."""
        if open_case and open_case.is_too_wide_for(self.traits):
            return self._replace(too_wide=open_case)
        return self._replace(known=open_case)

    def shows(self, bug: Bug) -> bool:
        """Return whether the anomaly reproduces a case's `bug`, rather than a known bug with a script of its own."""
        if not bug.explains(self.traits):
            return False
        known_bug = self.known.bug if self.known else None
        if not known_bug or not bug.promises:
            return True
        case_has_script = bool(bug.requests or bug.life_cycle)
        known_has_script = bool(known_bug.requests or known_bug.life_cycle)
        return case_has_script or not known_has_script


class SightedBug(NamedTuple):
    """A bug with its sightings."""

    bug: Bug
    sightings: Sequence[BugSighting]

    @property
    def runs(self) -> set[tuple[str, int]]:
        """The runs in which it appeared."""
        return {sighting.run for sighting in self.sightings}

    @property
    def first_hand(self) -> list[BugSighting]:
        """The sightings that no earlier crash of their node can have caused."""
        return [sighting for sighting in self.sightings if not sighting.follows_crash]

    @property
    def example(self) -> BugSighting:
        """The sighting that is easiest to understand, and to shrink."""

        def difficulty(sighting: BugSighting) -> tuple[float, ...]:
            has_main_kind = sighting.traits.kind == self.bug.name
            families = {fault.kind for fault in sighting.summary.faults}
            config = sighting.config
            return not has_main_kind, sighting.summary.interrupted, len(families), config.nodes, config.time_limit_s

        return min(self.first_hand or self.sightings, key=difficulty)


def sightings_of(
    config: RunConfig, summary: Summary, known: Sequence[Known] = (), *, with_published: bool = False
) -> list[BugSighting]:
    """Return a run's anomalies, each with the known bug that excuses it.

    Args:
        summary: if the run's folder is gone, no signature that needs the history fits.
        with_published: the published bugs of the tested release are known, too.
    """
    if not summary.anomalies:
        return []
    record, history = _stored(summary)
    return sightings_in(history, record, config, summary, known, with_published=with_published)


def sightings_in(
    history: History,
    record: RunRecord | None,
    config: RunConfig,
    summary: Summary,
    known: Sequence[Known],
    *,
    with_published: bool,
) -> list[BugSighting]:
    """Return what `sightings_of` does, for a history that is in memory."""
    # A batch knows the test of a library by its pytest id. Only the record names the library and the workload.
    tested_config = record.config if record and not config.workload else config
    entries = [entry for entry in known if entry.is_about(config) or entry.is_about(tested_config)]
    # If several bugs explain an anomaly, it counts for the narrowest. The others can then be seen to be fixed.
    entries.sort(key=_width)

    sightings = []
    after_crashes = after_first_crashes(summary.anomalies, history)
    anomalies = upgraded_anomalies(summary.anomalies, history, lambda: _reader_of(record, history).described)
    for number, anomaly in enumerate(anomalies, 1):
        assert anomaly.circumstances
        # A crash, for example, shows in all runs on a cluster, and any of their workloads may have caused it.
        neighbours = record.shared_with if record and record.shared_with and is_of_nodes(anomaly, history) else ()
        matches = (published.matching(anomaly, run, history) for run in _suspects(tested_config, neighbours))
        published_bug = next(filter(None, matches), None)
        alarm_line = anomaly.logged or ""
        alarm = message_of_line(alarm_line)
        last_words = "" if alarm else _last_words(anomaly, history)
        promise = promise_broken_by(anomaly, PromiseRun(tested_config.workload, summary)).name
        contract = Contract(tested_config.workload, summary.promises or ())
        traits = AnomalyTraits(
            promise=promise,
            kind=anomaly.kind,
            circumstances=anomaly.circumstances,
            crash=_crash(anomaly, alarm_line, history),
            last_crash=_last_crash(anomaly, history),
            message=alarm or last_words,
            is_plain_exit=bool(last_words),
            is_of_script=is_of_cycle(anomaly.key) or is_kept(anomaly.key),
            contradicts=_also_broken(anomaly, contract),
            durability=_durability(anomaly, PromiseRun(tested_config.workload, summary)),
            place=anomaly.place or "",
            published=published_bug.name if published_bug else "",
            withdrawal="" if summary.withdrawn is UNSET else _withdrawal(Charge(promise, anomaly, contract)),
        )
        suspects = _suspects(config, neighbours)
        marks = () if about(anomaly.kind).is_of_test else entries
        fitting = [entry for entry in marks if any(entry.fits(traits, anomaly, run, history) for run in suspects)]
        excuse = next((entry for entry in fitting if not entry.is_too_wide_for(traits)), None)
        too_wide = next((entry for entry in fitting if entry.is_too_wide_for(traits)), None)
        if excuse is None and with_published and published_bug and published_bug.is_in(tested_config):
            excuse = Known(
                system=config.system, version=config.version, note=published_bug.note, source=published.SOURCE
            )
        sightings.append(BugSighting(config, summary, number, traits, excuse, number - 1 in after_crashes, too_wide))
    return sightings


def _suspects(config: RunConfig, neighbours: Sequence[str]) -> list[RunConfig]:
    """Return a run, and the runs of these workloads on its cluster."""
    return [config, *(replace(config, workload=workload) for workload in neighbours)]


def _withdrawal(charge: Charge) -> str:
    is_certain = not any(found.suspects for found in explanations([charge]))
    return advice([charge]) if is_certain else ""


def _also_broken(anomaly: Anomaly, contract: Contract) -> tuple[str, ...]:
    is_lost_hold = is_kept(anomaly.key) and anomaly.kind == LOST_STATE
    return tuple(contract.ruling_out(Freedom.ENDS_EARLY)) if is_lost_hold else ()


def _durability(anomaly: Anomaly, run: PromiseRun) -> str:
    """Return the promise of durability for a lost canary or kept hold; else an empty string."""
    is_end_of_kept_hold = is_kept(anomaly.key) and Freedom.ENDS_EARLY in about(anomaly.kind).freedoms
    if anomaly.ttl_limit_s or not (is_end_of_kept_hold or anomaly.kind == LOST_STATE):
        return ""
    return cluster.POWER.name if POWER in run.faults else cluster.CRASH.name


def _width(entry: Known) -> tuple[bool, bool]:
    """Return a sort key that puts known bugs with narrow conditions first."""
    bug = entry.bug or Bug()
    return not (bug.requests or bug.life_cycle), not bug.trigger


def grouped(sightings: Sequence[BugSighting]) -> list[SightedBug]:
    """Return a bug for each freedom, other broken promise, crash and published bug, the most frequent first.

    A bug that has only followed other crashes comes last.
    """
    groups: list[SightedBug] = []
    # The narrow bugs come first, because a promise's bug would take their anomalies.
    ungrouped = sorted(
        sightings,
        key=lambda sighting: (
            not sighting.traits.published,
            not sighting.traits.place,
            -len(sighting.traits.crash.trace),
            not sighting.traits.crash.position,
            not sighting.traits.message,
        ),
    )
    of_freedoms = [*_bugs_of_freedoms(sightings)]
    while ungrouped:
        first = ungrouped[0].traits
        bug = next((bug for bug in of_freedoms if not first.published and bug.explains(first)), Bug.of(first))
        bug = _with_failed_boots(bug, ungrouped)
        explained = [sighting for sighting in ungrouped if bug.explains(sighting.traits)]
        ungrouped = [sighting for sighting in ungrouped if not bug.explains(sighting.traits)]
        groups.append(SightedBug(replace(bug, kinds=_kinds_of(bug, explained)), explained))
    return sorted(groups, key=lambda group: (not group.first_hand, -len(group.runs)))


def _with_failed_boots(bug: Bug, sightings: Sequence[BugSighting]) -> Bug:
    """Return the bug of a crash with the promise of recovery, if that crash has kept a server from starting again."""
    if not bug.cause or bug.published:
        return bug
    for traits in (sighting.traits for sighting in sightings if sighting.traits.last_crash.cause):
        wider = replace(bug, promises=(*bug.promises, traits.promise))
        if wider.explains(traits):
            return wider
    return bug


def _bugs_of_freedoms(sightings: Sequence[BugSighting]) -> Iterator[Bug]:
    """Yield a bug for each freedom that a user's service takes at a wrong clock or a restart.

    Its mark covers all ways to notice that freedom, and nothing on another occasion. So the occasion must be certain:
    some anomaly has met no other kind of fault.
    """
    of_users = (sighting for sighting in sightings if sighting.summary.withdrawn is not UNSET)
    charges = [
        sighting.charge for sighting in of_users if sighting.anomaly.premise and not sighting.anomaly.ttl_limit_s
    ]
    for found in explanations(charges):
        circumstances = (charge.anomaly.circumstances for charge in found.charges)
        is_certain = any(seen and len(seen.faults) == 1 for seen in circumstances)
        if isinstance(found.weakness, Freedom) and found.occasion in (CLOCK, POWER, RESTART) and is_certain:
            yield Bug(promises=_promises_of(found), any_kind=True, under=found.occasion)


def _promises_of(found: Explanation) -> tuple[str, ...]:
    """Return the promises that a freedom has broken, and then those that it breaks in other tests."""
    seen = {charge.promise for charge in found.charges}
    promises = [*(row.name for row in promise_table() if row.name in seen), *sorted(seen)]
    for charge in found.charges:
        promises += charge.contract.ruling_out(found.weakness)
        if Freedom.ENDS_EARLY in charge.freedoms:
            promises += charge.contract.ruling_out(Freedom.ENDS_EARLY)
    # A lost kept hold also breaks the promises of its own facet. Durability would cover the data of all others.
    of_data = [] if found.weakness is Freedom.LOSES_STATE else [row.name for row in cluster.DURABILITY]
    return tuple(name for name in dict.fromkeys(promises) if name not in of_data)


def _kinds_of(bug: Bug, sightings: Sequence[BugSighting]) -> tuple[str, ...]:
    """Return the kinds of a bug's anomalies, in the order in which its promise lists them.

    The first kind names the bug, so the order must not depend on chance.
    """
    seen = [sighting.traits.kind for sighting in sightings]
    listed = [kind for row in promise_table() if row.name == bug.promises[0] for kind in row.broken_by]
    return tuple(dict.fromkeys(kind for kind in listed + seen if kind in seen))


def _stored(summary: Summary) -> tuple[RunRecord | None, History]:
    """Return a run's record and history; None and an empty history if its folder cannot be read."""
    if summary.store:
        folder = RunFolder(Path(summary.store))
        with suppress(HistoryError):
            return folder.record(), folder.history()
    return None, History([])


def _crash(anomaly: Anomaly, alarm_line: str, history: History) -> Crash:
    """Return what identifies an anomaly's crash; an empty value if the anomaly is no crash."""
    for op in (history.events[index] for index in anomaly.witness if 0 <= index < len(history.events)):
        if (op.f, op.type) == (ENDED, "ok"):
            return history.value(op, EndedEvent).crash
        if op.f == LOG and isinstance(op.value, dict):
            return history.value(op, LoggedLine).crash
    return Crash(cause_in(alarm_line))


def _last_crash(anomaly: Anomaly, history: History) -> Crash:
    """Return the last crash of a server that never recovered and is dead; an empty value for any other anomaly."""
    if anomaly.checker != Recovery.name:
        return Crash()
    events = history.non_client_events
    failed_looks = (op for op in events if (op.f, op.type) == (READY, "fail") and op.index in anomaly.witness)
    dead = {op.node for op in failed_looks if history.value(op, Silence).state == "dead"}
    ends = [op for op in events if (op.f, op.type) == (ENDED, "ok") and op.node in dead]
    return history.value(ends[-1], EndedEvent).crash if ends else Crash()


def _reader_of(record: RunRecord | None, history: History) -> CircumstanceReader:
    if record:
        with suppress(HarnessError):  # the workload may be a user's class that is not here
            return CircumstanceReader(history, criteria_of(record).checkers())
    return CircumstanceReader(history, ())


def _last_words(anomaly: Anomaly, history: History) -> str:
    """Return the `message` of a plain exit; an empty string for any other anomaly."""
    events = (history.events[index] for index in anomaly.witness if 0 <= index < len(history.events))
    exits = [history.value(op, EndedEvent) for op in events if (op.f, op.type) == (ENDED, "ok")]
    return message_of_exit(how_ended(exits[0].code), exits[0].log) if exits else ""
