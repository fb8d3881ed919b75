"""The web server: its socket, its routes, and how errors become pages."""

from __future__ import annotations

import asyncio
import hashlib
import os
import secrets
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Mount

from kingslayer.addons.serve import run_routes, store_routes
from kingslayer.addons.serve.guard import Guard, is_loopback
from kingslayer.addons.serve.index import Index
from kingslayer.addons.serve.listing import Listed
from kingslayer.addons.serve.responses import page
from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.clusters.cache import cache_folder
from kingslayer.harness.run.store import HISTORY


def serve(store: Path, host: str, port: int, tell: Callable[[str], None]) -> None:
    """Serve the runs of a store until Ctrl-C.

    Args:
        store: the folder of the runs.
        host, port: where to listen. Port 0 is any free one.
        tell: receives the address to open, with the token.

    Raises:
        UsageError: the folder is not a store, or the address cannot be used.
        ClusterError: the cache folder, which holds the index, cannot be used.
    """
    if not store.is_dir():
        raise UsageError(f"{store}: no such folder", "give the folder of your runs, or do a `kingslayer run` first")
    if (store / HISTORY).exists():
        raise UsageError(
            f"{store} is the folder of a single run, but `kingslayer serve` needs the whole store",
            f"give the folder of all runs: {store.resolve().parent.parent}",
        )

    app = _application(store.resolve())
    token = secrets.token_urlsafe(16)
    try:
        listener = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    except (OSError, TypeError) as error:
        raise UsageError(f"cannot listen on {host}:{port}: {error}", "choose another --port or --host") from error

    guard = Guard(app, token, is_local=is_loopback(host))
    server = uvicorn.Server(uvicorn.Config(guard, log_level="error", ws="none", proxy_headers=False))
    app.state.is_ending = lambda: server.should_exit
    with listener, suppress(KeyboardInterrupt):
        url_host = f"[{host}]" if ":" in host else host
        bound_port = listener.getsockname()[1]
        tell(f"http://{url_host}:{bound_port}/?token={token}")
        server.run([listener])


def _application(store: Path) -> Starlette:
    app = Starlette(
        routes=[*store_routes.ROUTES, Mount("/runs/{name}/{started}", routes=run_routes.ROUTES)],
        exception_handlers=dict.fromkeys((HTTPException, HarnessError, OSError, OverflowError), _explain),
        lifespan=_indexing,
    )
    # Each store and each set of columns has an index file of its own.
    name = hashlib.sha256(os.fsencode(f"{store} {Listed._fields}")).hexdigest()[:16]
    app.state.store = store
    app.state.index = Index(store, cache_folder() / f"index-{name}.sqlite")
    return app


@asynccontextmanager
async def _indexing(app: Starlette) -> AsyncIterator[None]:
    """Read the runs of a large store in the background, so that no page waits for all of them."""

    async def read() -> None:
        await asyncio.to_thread(app.state.index.refresh)
        while True:
            unread = await asyncio.to_thread(app.state.index.read_more)
            await asyncio.sleep(0.01 if unread else 1)

    task = asyncio.create_task(read())
    yield
    task.cancel()


def _explain(_: Request, error: Exception) -> Response:
    """Return the error page for an exception that a route has raised."""
    if isinstance(error, HTTPException):
        return page("message.html", error.status_code, title=HTTPStatus(error.status_code).phrase, text=error.detail)
    return page("message.html", 422, title="This run cannot be read", text=str(error))
