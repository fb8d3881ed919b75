"""The pages about many runs."""

from __future__ import annotations

import time
from typing import Any, Final
from urllib.parse import quote, urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from kingslayer.addons.serve import comparison
from kingslayer.addons.serve.index import CHOICES, Index
from kingslayer.addons.serve.listing import RUNNING
from kingslayer.addons.serve.responses import folder_of, number, page
from kingslayer.reports.results import CellEntry, ResultsPage, grids

RUNS_MAX: Final = 50
TESTS_MAX: Final = 200
RESULTS_MAX: Final = 20


def _filtered(request: Request) -> tuple[Index, dict[str, str], dict[str, Any]]:
    """Return the refreshed index, the filters in the URL, and the values of filters.html."""
    index: Index = request.app.state.index
    pending = index.refresh()
    filters = {name: value for name in (*CHOICES, "anomaly") if (value := request.query_params.get(name))}
    # A chosen value stays among the choices even if no run has it.
    cells = [filters, *(cell for cell, _ in index.cells({}))]
    choices = {name: sorted({cell[name] for cell in cells if name in cell}) for name in CHOICES}
    return index, filters, {"filters": filters, "choices": choices, "pending": pending}


def _runs(request: Request) -> Response:
    """Show one page of the runs that match the filters in the URL."""
    index, filters, form = _filtered(request)
    skip = number(request.query_params.get("skip", "0"))
    runs = index.runs(filters, RUNS_MAX, skip)
    count = sum(count for _, count in index.cells(filters))
    return page("runs.html", runs=runs, count=count, skip=skip, size=RUNS_MAX, now_s=time.time(), **form)


def _tests(request: Request) -> Response:
    """Show the newest runs of each test, that is, of each combination of system, workload and faults."""
    index, filters, form = _filtered(request)
    names = ("system", "workload", "faults")
    # The index has a cell for each verdict of a test. Drop the verdict, and then the duplicates.
    tests = [*dict.fromkeys(tuple((name, cell[name]) for name in names) for cell, _ in index.cells(filters))]
    results = [runs for test in tests[:TESTS_MAX] if (runs := index.runs(dict(test), RESULTS_MAX))]
    return page("tests.html", tests=results, more=len(tests) > TESTS_MAX, **form)


def _campaign(request: Request) -> Response:
    """Show the counts of verdicts as grids. Each count links to the list of its runs."""
    index, filters, form = _filtered(request)
    entries = [
        CellEntry(**cell, text=f"{count:,} {cell['verdict']}", link=f"/?{urlencode(filters | cell)}")
        for cell, count in index.cells(filters)
    ]
    return page("results.html", results=ResultsPage(grids=grids(entries)), **form)


def _compare(request: Request) -> Response:
    paths = request.query_params.getlist("run")
    if len(paths) != 2:
        raise HTTPException(400, f"Go back and pick exactly two runs. You picked {len(paths)}.")
    folders = [folder_of(request, path) for path in paths]
    rows = comparison.compare(*((folder.record(), folder.summary()) for folder in folders))
    return page("compare.html", paths=paths, rows=rows)


def _live(request: Request) -> Response:
    """Redirect to the live page of the only run in progress, or to a list if there are several."""
    index, _, _ = _filtered(request)
    match index.runs({"verdict": RUNNING}, 2):
        case []:
            text = "Start one with “kingslayer run”, and choose Live again."
            return page("message.html", title="No run is in progress", text=text)
        case [run]:
            return RedirectResponse(f"/runs/{quote(run.path)}/live", 303)
    return RedirectResponse(f"/?verdict={RUNNING}", 303)


def _rebuild(request: Request) -> Response:
    request.app.state.index.clear()
    return RedirectResponse("/", 303)


ROUTES: Final = (
    Route("/", _runs),
    Route("/tests", _tests),
    Route("/campaign", _campaign),
    Route("/compare", _compare),
    Route("/live", _live),
    Route("/index", _rebuild, methods=["POST"]),
)
