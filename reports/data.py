"""All content of a report as plain data. The HTML template only arranges it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from kingslayer.history.checks import Check, CheckResult
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import CLIENT, INITIAL, JOBS
from kingslayer.history.tickets import Ticket
from kingslayer.history.unexpected import Raised, exceptions
from kingslayer.history.verdict import Summary
from kingslayer.options.config import CLUSTER, RunConfig, RunRecord
from kingslayer.reports import text, words
from kingslayer.reports.anomalies import AnomalyView, views
from kingslayer.reports.applied import Applied, applied
from kingslayer.reports.clocks import Offsets, offsets
from kingslayer.reports.failure import ADVICE, main_anomaly, shrink_command
from kingslayer.reports.faults import evidence_text, params_text
from kingslayer.reports.foreign_faults import faults_of
from kingslayer.reports.known import known_lines
from kingslayer.reports.lanes import Lane, Mark, lanes
from kingslayer.reports.logs import Line, Logs, merge
from kingslayer.reports.messages import Diagram, draw_messages, figures
from kingslayer.reports.series import Series, series
from kingslayer.reports.steps import StepView, steps
from kingslayer.reports.terms import LeaderTerm, terms
from kingslayer.reports.vocabulary import Vocabulary, has_only_polls, vocabulary
from kingslayer.text.time_format import TimeUnit
from kingslayer.units import SECOND_NS

TINTS: Final = 6
"""Number of colours for kinds of faults. With more kinds, colours repeat."""

_FIXED_TINTS: Final = (Effect.CUTS_LINKS, Effect.PAUSES, Effect.KILLS, Effect.SKEWS_CLOCKS)
"""The first kind of fault with one of these effects has the same colour in every report."""


@dataclass(frozen=True, slots=True)
class Headline:
    """The verdict.

    Attributes:
        status: valid, invalid, unknown or error.
        lead: the verdict in a few words.
        sentence: what was checked, and what the verdict means.
        remarks: reasons, errors and notes.
        tiles: the main numbers, each as (name, number, note).
        checks: the checks from which the verdict follows, the worst first.
        checked: the same in one line.
        known: which anomalies are known bugs, with their tickets.
        next_command: shrinks the first anomaly that is not known; empty if no stored run has one.
        repeated_by: repeats the test that directed the run, if one did.
    """

    status: str
    lead: str
    sentence: str
    remarks: tuple[str, ...]
    tiles: tuple[tuple[str, str, str], ...]
    checks: tuple[Check, ...] = ()
    checked: str = ""
    known: tuple[str, ...] = ()
    next_command: str = ""
    repeated_by: str = ""


@dataclass(frozen=True, slots=True)
class FaultView:
    """A row in the table of faults."""

    number: int
    kind: str
    tint: int
    params: str
    nodes: str
    window: FaultWindow
    status: str
    detail: str


@dataclass(frozen=True, slots=True)
class CoverageView:
    """The table of coverage: titles of the columns, and for each kind of fault its colour and its counts."""

    titles: tuple[str, ...]
    rows: tuple[tuple[str, int, tuple[int, ...]], ...]


@dataclass(frozen=True, slots=True)
class RunView:
    """The configuration of the run, the addresses of its nodes, the versions, and the command that replays it."""

    facts: tuple[tuple[str, str], ...]
    nodes: tuple[tuple[str, str], ...]
    versions: tuple[tuple[str, str], ...]
    command: str


@dataclass(frozen=True, slots=True)
class ReportData:
    """The content of a report, in the order of the page. `clock` is that of the history.

    Plots count from `origin_ns`, and `plotted` is the history in their time. Sentences keep the times of the history.
    """

    title: str
    subtitle: str
    nouns: Vocabulary
    clock: TimeUnit
    origin_ns: int
    plotted: History
    headline: Headline
    anomalies: tuple[AnomalyView, ...]
    series: Series
    latency_caption: str
    steps: tuple[StepView, ...]
    lanes: tuple[Lane, ...]
    applied: Applied | None
    clocks: tuple[Offsets, ...]
    messages: Diagram | None
    terms: tuple[LeaderTerm, ...]
    faults: tuple[FaultView, ...]
    faults_text: str
    coverage: CoverageView
    exceptions: tuple[Raised, ...]
    run: RunView
    logs: list[Line]


def build(
    record: RunRecord | None,
    history: History,
    summary: Summary,
    logs: Logs,
    command: str = "",
    *,
    tickets: Sequence[Ticket] = (),
) -> ReportData:
    """Return the content of a report.

    Args:
        record: the record of the run; None for a history file.
        summary: the verdict.
        command: the command that checks a history file again.
        tickets: the anomalies that are known bugs.

    Raises:
        HistoryError: an invocation or a completion in the history has no partner.
    """
    injected = faults_of(history)
    tints = tints_of(injected)
    seen_nodes = {op.node for op in (history.non_client_events if record else history.events) if op.node}
    nodes = list(
        dict.fromkeys([*(record.nodes if record else ()), *sorted(seen_nodes, key=lambda node: (len(node), node))])
    )

    origin_ns, plotted = (0, history) if record else _from_zero(history)
    plots = series(plotted)
    log_lines = merge(logs, record.epoch_ns if record else 0, plots.duration_s)
    anomaly_views = views(summary.anomalies, history, injected, tints, log_lines, tickets=tickets)
    alarms = [
        Mark(anomaly.spans[0].node, anomaly.spans[0].start_ns - origin_ns, anomaly.summary, is_anomaly=True)
        for anomaly in anomaly_views
        if anomaly.is_alarm
    ]

    return ReportData(
        title=(record.test or record.name) if record else history.source,
        subtitle=_subtitle(record, plotted),
        nouns=vocabulary(history),
        clock=history.clock,
        origin_ns=origin_ns,
        plotted=plotted,
        headline=_headline(summary, history, plots.duration_s if history.clock.unit else 0.0, tickets),
        anomalies=anomaly_views,
        series=plots,
        latency_caption=_latency_caption(plots),
        steps=steps(plotted),
        lanes=lanes(plotted, nodes, faults_of(plotted), alarms),
        applied=applied(plotted, summary.anomalies),
        clocks=offsets(plotted, nodes, round(plots.duration_s * SECOND_NS)),
        messages=draw_messages(summary.statistics.first_messages if summary.statistics else ()),
        terms=terms(history),
        faults=tuple(_fault(fault, tints, nodes, measured=bool(history.faults)) for fault in injected),
        faults_text=text.faults(summary, history),
        coverage=CoverageView(
            titles=tuple(text.COVERAGE.values()),
            rows=tuple(
                (row.kind, tints[row.kind], tuple(getattr(row, name) for name in text.COVERAGE))
                for row in summary.coverage
            ),
        ),
        exceptions=exceptions(history),
        run=_run(record, history, summary, command),
        logs=log_lines,
    )


def _from_zero(history: History) -> tuple[int, History]:
    """Return the plots' origin in ns, and the history with its times counted from that origin.

    The origin is 0 if the first event lies in the first half of the time from 0 to the last event. Otherwise, as with
    Unix times, the origin is the first event.
    """
    first_ns = next((op.time for op in history.events if op.process != INITIAL), 0)
    if not first_ns or 0 < 2 * first_ns <= history.events[-1].time:
        return 0, history
    return first_ns, history.rewritten([replace(op, time=max(0, op.time - first_ns)) for op in history.events])


def tints_of(faults: Iterable[FaultWindow]) -> dict[str, int]:
    """Return the number of the colour of each kind of fault.

    Each effect in _FIXED_TINTS reserves a colour for the first kind that has the effect. Other kinds share the rest.
    """
    fault_by_kind = {fault.kind: fault for fault in faults}
    tints: dict[str, int] = {}
    for tint, effect in enumerate(_FIXED_TINTS):
        if first_kind := next((kind for kind, fault in fault_by_kind.items() if fault.has(effect)), None):
            tints.setdefault(first_kind, tint)
    others = [kind for kind in fault_by_kind if kind not in tints]
    return tints | {kind: number % TINTS for number, kind in enumerate(others, len(_FIXED_TINTS))}


def _subtitle(record: RunRecord | None, history: History) -> str:
    """Return the line below the title: the run's set-up, or the duration of a history file, which has no record."""
    if record is None:
        (length,) = history.clock.texts(max((op.time for op in history.events), default=0))
        return f"a history of {length}" if length else "a history without times"
    config = record.config
    options = (f"{name}={value}" for name, value in config.options.items())
    system = words.cut(" ".join([config.system, config.version, *options]).strip(), 200)
    backend = f" on {config.backend}" if config.backend else ""
    node_count = len(record.nodes.keys() - {CLIENT}) or config.nodes
    nodes = words.amount(node_count, vocabulary(history).place)
    return f"{system} · {nodes}{backend} · workload {config.workload} · seed {config.seed} · started {_when(record)}"


def _when(record: RunRecord) -> str:
    """Return the start of a run for people: 20260131T120000.123 is 2026-01-31 12:00:00 UTC."""
    return re.sub(r"^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)\.\d+$", r"\1-\2-\3 \4:\5:\6 UTC", record.started)


def _headline(summary: Summary, history: History, duration_s: float, tickets: Sequence[Ticket]) -> Headline:
    ops = summary.ops
    key_count = len(history.columns.keys)
    verified = sum(fault.verified for fault in summary.faults)
    ok_share = f"{100 * ops.ok / ops.invoke:.1f} % of all" if ops.invoke else "no operation"
    rate = f"{ops.invoke / duration_s:,.0f} per second" if ops.invoke and duration_s else ""
    check_s = summary.seconds.check
    tiles = (
        ("polls of roles" if has_only_polls(history) else "operations", f"{ops.invoke:,}", rate),
        ("ok", f"{ops.ok:,}", ok_share),
        ("fail", f"{ops.fail:,}", "did not happen"),
        ("info", f"{ops.info:,}", "may have happened"),
        ("keys", f"{key_count:,}", ""),
        *([("faults verified", f"{verified} of {len(summary.faults)}", "")] if summary.store or summary.faults else []),
        ("checked in", f"{check_s:.2f} s" if check_s else "—", words.cut(summary.engine, 40)),
        *(figures(summary.statistics) if summary.statistics else ()),
    )

    known_numbers = {ticket.anomaly for ticket in tickets}
    new_numbers = [number for number in range(1, len(summary.anomalies) + 1) if number not in known_numbers]
    next_command = ""
    if new_numbers and summary.store and not summary.repeated_by:
        next_command = shrink_command(summary.store, main_anomaly(summary, history, new_numbers))

    # Whoever has filed a bug has decided that it is not by design.
    are_all_known = bool(summary.anomalies) and not new_numbers
    remarks = tuple(remark for remark in text.remarks(summary) if not (are_all_known and ADVICE in remark.lower()))
    return Headline(
        status=summary.verdict,
        lead=words.sentence(text.headline(summary)),
        sentence=text.sentence(summary, history),
        remarks=remarks,
        tiles=tiles,
        checks=tuple(sorted(summary.checks, key=lambda check: [*CheckResult].index(check.result))),
        checked=text.checked(summary),
        known=known_lines(summary.anomalies, tickets),
        next_command=next_command,
        repeated_by=summary.repeated_by or "",
    )


def _latency_caption(plots: Series) -> str:
    drawn = sum(len(points.time_s) for points in plots.points)
    total = sum(points.total for points in plots.points)
    parts = ["Time from call to reply, on a logarithmic scale. The lines cover all operations that were ok."]
    if drawn < total:
        parts.append(f"The plot has {drawn:,} of {total:,} points; the others would be hidden behind them.")
    if plots.unfinished:
        parts.append(f"{words.amount(plots.unfinished, 'operation')} had no reply when the history ended.")
    return " ".join(parts)


def _fault(fault: FaultWindow, tints: Mapping[str, int], nodes: list[str], *, measured: bool) -> FaultView:
    """Return a fault's row in the table. `measured` is False for a fault that another tool recorded."""
    evidence = evidence_text(fault)
    if not measured:
        status = "recorded"
        detail = "by another tool; whether it took effect is not known"
    elif fault.outcome.is_done:
        status = "done"
        detail = f"whether it took effect is not known: {fault.why_unproven}"
    elif fault.verified:
        status = "verified"
        detail = evidence or "measured to take effect and to end"
    elif fault.error:
        status = "not verified"
        detail = fault.error
    elif fault.active_ns is None:
        status = "not verified"
        detail = "the history ends before it was measured to take effect"
    else:
        status = "not verified"
        detail = "the history ends before it was measured to end"
    return FaultView(
        number=fault.fault,
        kind=fault.kind,
        tint=tints[fault.kind],
        params=params_text(fault),
        nodes=" ".join(fault.nodes_hit(nodes)),
        window=fault,
        status=status,
        detail=detail,
    )


def _run(record: RunRecord | None, history: History, summary: Summary, command: str) -> RunView:
    """Return the report's section on how the run was set up. A history file has no record, and shows only its path."""
    if record is None:
        return RunView((("history", history.source),), (), (), command)
    of_workers = vocabulary(history).of_workers
    facts = [*(_arguments(record) if of_workers else settings(record.config)), ("started", record.started)]
    if summary.store:
        facts.append(("store", summary.store))
    return RunView(
        facts=tuple(facts),
        nodes=() if of_workers else tuple(record.nodes.items()),
        versions=(*record.versions.items(), *([("commit", record.commit)] if record.commit else [])),
        command=record.config.command(),
    )


def _arguments(record: RunRecord) -> list[tuple[str, str]]:
    """Return the settings of a library's run as (name, value)."""
    config = record.config
    return [
        ("library", config.system),
        ("check", config.workload),
        ("workers", f"{len(record.nodes.keys() - {CLIENT})} {config.backend or _processes_or_threads(config)}"),
        *((name.replace("_", " "), words.plain(value) or "none") for name, value in record.settings.items()),
        ("faults", ", ".join(config.nemesis) or "none"),
        ("seed", str(config.seed)),
    ]


def settings(config: RunConfig) -> tuple[tuple[str, str], ...]:
    """Return the settings of a run as (name, value)."""
    options = ", ".join(f"{name} = {value}" for name, value in config.options.items())
    return (
        ("system", f"{config.system} {config.version}".strip()),
        ("backend", config.backend or ("the first that works" if config.subject == CLUSTER else "none")),
        ("workload", config.workload),
        *((f"facet {name}", variety) for name, variety in config.facets.items()),
        ("options", options or "none"),
        ("nemesis", ", ".join(config.nemesis) or "none"),
        ("seed", str(config.seed)),
        ("time limit", f"{config.time_limit_s:g} s"),
        ("concurrency", words.amount(config.concurrency, "client")),
        ("rate", f"{config.rate:g} operations per second" if config.rate else "no limit"),
        ("operation timeout", f"{config.op_timeout_s:g} s"),
        ("interval of faults", f"{config.interval_s:g} s on average" if config.nemesis else "—"),
        ("schedule", config.schedule or "planned from the seed"),
    )


def _processes_or_threads(config: RunConfig) -> str:
    return "processes" if config.subject_options.get("processes", config.subject == JOBS) else "threads"
