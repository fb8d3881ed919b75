"""The pages and the data of one run."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import BinaryIO, Final
from urllib.parse import quote

import msgspec
from starlette.requests import Request
from starlette.responses import JSONResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Route

from kingslayer.addons.serve import reading
from kingslayer.addons.serve.listing import is_running
from kingslayer.addons.serve.live import LiveRun
from kingslayer.addons.serve.responses import folder_of, html, number, page
from kingslayer.api.errors import HarnessError
from kingslayer.harness.run.store import HISTORY, RUN, RunFolder
from kingslayer.reports.operations import pack

LIVE_S: Final = 0.5
_CHUNKS_MAX: Final = 40
"""This many parts of the history are read for one update. The page of a long run fills step by step."""
_PIECE_BYTES: Final = 1 << 20


def _investigate(request: Request) -> Response:
    """Show a run's report, or redirect to the live page while the run is in progress."""
    folder = folder_of(request)
    return RedirectResponse("live", 303) if is_running(folder) else html(reading.report(folder), is_report=True)


def _export(request: Request) -> Response:
    """Send a run's report as a download."""
    folder = folder_of(request)
    headers = {"Content-Disposition": f"attachment; filename={quote('-'.join(folder.path.parts[-2:]))}.html"}
    return Response(reading.report(folder), headers=headers, media_type="application/octet-stream")


def _operations(request: Request) -> Response:
    """Send all rows of a run's table of operations in packed form."""
    return _in_pieces(pack(reading.table(folder_of(request)), slice(None)))


def _logs(request: Request) -> Response:
    return _in_pieces(reading.log_lines(folder_of(request)))


def _in_pieces(data: bytes) -> Response:
    """Stream a large response in chunks. Sent whole, the data would be copied several times."""
    pieces = (data[offset : offset + _PIECE_BYTES] for offset in range(0, len(data), _PIECE_BYTES))
    return StreamingResponse(
        pieces, headers={"X-Content-Type-Options": "nosniff"}, media_type="application/octet-stream"
    )


def _texts(request: Request) -> Response:
    """Send the descriptions of the operations that the query lists, as in `?rows=3,4`."""
    rows = [number(text) for text in request.query_params.get("rows", "").split(",")]
    return JSONResponse(reading.texts(folder_of(request), rows))


def _live(request: Request) -> Response:
    return page("live.html", name=folder_of(request).path.parent.name)


def _events(request: Request) -> Response:
    return StreamingResponse(_updates(folder_of(request), request.app.state.is_ending), media_type="text/event-stream")


async def _updates(folder: RunFolder, is_ending: Callable[[], bool]) -> AsyncIterator[bytes]:
    """Yield the state of a run as server-sent events, until the run or the server ends."""
    while is_running(folder) and not (folder.path / RUN).exists() and not is_ending():
        await asyncio.sleep(LIVE_S)  # the cluster boots

    error_text = ""
    try:
        if record := folder.record():
            live = LiveRun(record)
            expects_events = True
            with folder.open(HISTORY) as file:
                while expects_events and not is_ending():
                    expects_events = is_running(folder)  # asked first, so that the last events are read
                    has_more = await asyncio.to_thread(_catch_up, live, file)
                    yield b"data: %s\n\n" % msgspec.json.encode(live.state())
                    await asyncio.sleep(LIVE_S if expects_events and not has_more else 0)
                    expects_events |= has_more
    except (OSError, HarnessError) as error:
        error_text = f"This run cannot be read: {error}"
    if not is_ending():
        yield b"event: end\ndata: %s\n\n" % msgspec.json.encode(error_text)


def _catch_up(live: LiveRun, file: BinaryIO) -> bool:
    """Read new events. Return whether the file may have many more."""
    for _ in range(_CHUNKS_MAX):
        if not (events := reading.next_events(file)):
            return False
        live.add(op for _, op in events)
    return True


ROUTES: Final = (
    Route("/", _investigate),
    Route("/export", _export),
    Route("/operations", _operations),
    Route("/texts", _texts),
    Route("/logs", _logs),
    Route("/live", _live),
    Route("/events", _events),
)
