"""Write docs/anomalies/, one page with a picture for each kind of anomaly: python -m benchmarks.manual.anomalies

The real checkers judge a small history of each kind, and the code of the report draws what they find. The histories are
the smallest examples in the tests of the models, and those of workloads in anomalies.jsonl.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from kingslayer import workloads
from kingslayer.addons.libraries.checkers.renewals import Renewal
from kingslayer.addons.libraries.checkers.shared import AtMostHolders, ReadersOrWriter
from kingslayer.addons.libraries.job_checkers.losses import AtLeastOnce
from kingslayer.addons.libraries.job_checkers.periods import EveryPeriod, OncePerPeriod
from kingslayer.addons.libraries.job_checkers.repeats import AtMostOnce, NeverAtTheSameTime
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.workloads import WORKLOADS, checkers_for
from kingslayer.api.protocols import Checker
from kingslayer.checkers import of_every_run
from kingslayer.checkers.elections.exclusive import ExclusiveLeader
from kingslayer.checkers.elections.fencing import Fencing
from kingslayer.checkers.elections.succession import Succession
from kingslayer.checkers.elections.work import SingleWorker
from kingslayer.checkers.every_run.availability import Availability
from kingslayer.checkers.every_run.errors import NoErrors
from kingslayer.checkers.every_run.own_assertions import OwnAssertions, OwnChecks
from kingslayer.checkers.facet_rule import FacetRule
from kingslayer.history.history import History
from kingslayer.history.kinds import kinds, plain_name
from kingslayer.history.op import Op
from kingslayer.options.config import OwnCheck, OwnFinding
from kingslayer.reports import pages
from kingslayer.reports.anomalies import AnomalyView, views
from kingslayer.reports.data import tints_of
from kingslayer.text.time_format import UNTIMED
from tests.checkers.models import test_examples_of_the_page as models
from tests.source import ROOT

FOLDER = ROOT / "docs" / "anomalies"
MADE = "<!-- Written by benchmarks/manual/anomalies.py, from src/kingslayer/history/kinds.toml. -->\n"
CHECKERS = {
    "jobs": [AtLeastOnce(10, ["w1"]), AtMostOnce(), NeverAtTheSameTime()],
    "periodic": [OncePerPeriod(1), EveryPeriod(1, wait_s=1)],
    "library": [Renewal(1, checks_owner=True), AtMostHolders(2)],
    "available": [Availability(["n1", "n2", "n3"], failover_s=0.5, is_promised=True)],
    "leadership": [ExclusiveLeader(1), Succession(["n1", "n2", "n3"], failover_s=0.5)],
    "work": [SingleWorker(), Fencing()],
    "test": [OwnAssertions()],
    "own checks": [OwnChecks([OwnCheck("reads_are_quick", (OwnFinding("a read took over 5 s", (0, 1)),))])],
    "no errors": [NoErrors()],
    "life cycles": workloads.make("lock", {"cycles": "some"}).checkers(),
    "read-write": [ReadersOrWriter()],
}


def _histories() -> Iterator[tuple[str, Sequence[Checker], History]]:
    lines = Path(__file__).with_suffix(".jsonl").read_bytes()
    for kind, workload, events in msgspec.json.Decoder(tuple[str, str, list[Op]]).decode_lines(lines):
        if workload in CHECKERS:
            checkers = CHECKERS[workload]
        elif workload in WORKLOADS:
            checkers = checkers_for(Options.parse({"bin": "", "workload": workload, "availability": "total"}))
        else:
            checkers = workloads.find(workload)({}).checkers() if workload else of_every_run()
        yield kind, [each for each in checkers if not isinstance(each, FacetRule)], History(events)
    for name, kind, example in models.EXAMPLES:
        yield kind, [models.checker_of(name)], History(models.history(example).events, timing=UNTIMED)


def examples() -> dict[str, AnomalyView]:
    """Return an example of each kind."""
    found: dict[str, AnomalyView] = {}
    for kind, checkers, history in _histories():
        same = [
            each for checker in checkers for each in checker.check(history.upgraded()).anomalies if each.kind == kind
        ]
        assert same, f"the example does not show: {kind}"
        found.setdefault(plain_name(kind), views(same, history, history.faults, tints_of(history.faults))[0])
    return found


def _picture(anomaly: AnomalyView) -> str:
    """Return the drawing as a file of its own, with the rules of style that it uses, in the light theme."""
    head, _, body = pages.page("witness.html", anomaly=anomaly).strip().partition(">")
    body = pages.page("fills.html") + body if re.search("bar (fail|info)", body) else body
    used = {"witness", *" ".join(re.findall('class="(.*?)"', body)).split()}
    rules = re.findall(r"(\.[^{}]*)(\{[^{}]*\})", pages.asset("witness.css"))
    style = "".join(names + rule for names, rule in rules if {*re.findall(r"\.([\w-]+)", names)} <= used)
    style += "svg { font: 12px var(--mono); background: #fff; }"
    theme = dict(reversed(re.findall(r"(--[\w-]+): (.*?);", pages.asset("theme.css"))))
    style = re.sub(r"var\((.*?)\)", lambda found: theme.get(found[1], found[0]), style)
    return f'{head} xmlns="http://www.w3.org/2000/svg" class="witness"><style>{style}</style>{body}\n'


def _page(name: str, file: str, anomaly: AnomalyView) -> str:
    def fill(text: str, indent: str = "") -> str:
        return textwrap.fill(text.replace("[", "\\["), 120, subsequent_indent=indent, break_on_hyphens=False)

    parts = [
        f"# {name.capitalize()}",
        fill(f"**The rule:** {kinds()[name].rule}"),
        fill(f"**An example:** {anomaly.summary}"),
        f"![The operations of the example on a time axis]({file}.svg)",
        "\n".join(fill(f"- {reason}", "  ") for reason in anomaly.circle),
        fill(f"**A usual cause:** {kinds()[name].cause}"),
        "[I got INVALID, now what?](../guides/verdicts.md#i-got-invalid) · [All anomalies](README.md)",
    ]
    return "\n\n".join([*filter(None, parts), MADE])


def files() -> dict[str, str]:
    """Return the text of each file, by its name."""
    shown = examples()
    found: dict[str, str] = {}
    topics: dict[str, str] = {}
    for name, kind in kinds().items():
        file = name.replace(" ", "-")
        found |= {f"{file}.md": _page(name, file, shown[name]), f"{file}.svg": _picture(shown[name])}
        topics[kind.topic] = topics.get(kind.topic, "") + f"| [{name}]({file}.md) | {kind.rule} |\n"
    tables = (
        f"## {topic}\n\n| anomaly | the rule that it breaks |\n|---|---|\n{rows}" for topic, rows in topics.items()
    )
    head = "# Anomalies\n\nEach page shows a small example with its picture, and names a usual cause.\n"
    return found | {"README.md": "\n".join([head, *tables, MADE])}


if __name__ == "__main__":
    for file_name, content in files().items():
        (FOLDER / file_name).write_text(content, encoding="utf-8")
