"""What all routes share: pages as responses, and the values of a request."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path
from typing import Any

import jinja2
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from kingslayer.harness.run.store import RunFolder
from kingslayer.reports import pages


def html(text: str, status: int = 200, *, is_report: bool = False) -> Response:
    """Return a page with the menu of the server.

    A stored report may have come from somebody else. The policy in the header lets no script in it run but ours.
    """
    headers = {"Content-Security-Policy": f"{pages.policy()}; frame-ancestors 'none'", "Cache-Control": "no-cache"}
    return HTMLResponse(text.replace("<!--menu-->", _render("menu.html", is_report=is_report), 1), status, headers)


def page(template: str, status: int = 200, **values: Any) -> Response:
    """Return the page that a template gives for these values."""
    return html(_render(template, **values), status)


def folder_of(request: Request, path: str | None = None) -> RunFolder:
    """Return the run with a path "name/started", or else the one in the URL. No link is followed.

    Raises:
        HTTPException: the store has no such run.
    """
    path = "{name}/{started}".format_map(request.path_params) if path is None else path
    store: Path = request.app.state.store
    folder = store / path
    if not os.path.isdir(folder) or folder.parent.parent != store or folder.resolve() != folder:
        raise HTTPException(404, f"There is no run {path} in {store}. Was it removed?")
    return RunFolder(folder)


def number(text: str) -> int:
    """Parse a whole number from a URL.

    Raises:
        HTTPException: the text is not a number, or is too long.
    """
    if not text.isdecimal() or len(text) > 12:
        raise HTTPException(400, f"{text[:40]!r} in the URL is not a number.")
    return int(text)


def _render(template: str, **values: Any) -> str:
    return _environment().get_template(template).render(**values)


@cache
def _environment() -> jinja2.Environment:
    """Return the server's own templates, together with those of the reports."""
    loaders = [jinja2.PackageLoader(package) for package in ("kingslayer.addons.serve", "kingslayer.reports")]
    return pages.shared_environment().overlay(loader=jinja2.ChoiceLoader(loaders))
