"""Decides who may ask the server. Any web page that the user has open can send requests to a local port."""

from __future__ import annotations

import ipaddress
import secrets
from typing import Final
from urllib.parse import quote, urlencode

from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

_ASK: Final = (
    "This page needs an access token. Open the URL with ?token=… that `kingslayer serve` printed when it started."
)


def is_loopback(host: str) -> bool:
    """Return whether a host is localhost or a loopback address."""
    try:
        return host == "localhost" or ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


class Guard:
    """Refuses requests of other sites, and asks for the token where it is needed.

    Reading needs no token if the server listens on loopback and the request names a loopback host. Any other name may
    be that of an attacker, whose DNS points it at this machine.

    Args:
        app: gets the requests that pass.
        token: the secret. It comes in the URL once, and in a cookie from then on.
        is_local: the server listens on loopback only.
    """

    def __init__(self, app: ASGIApp, token: str, *, is_local: bool) -> None:
        self._app = app
        self._token = token
        self._is_local = is_local

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        guard_response = self._answer(Request(scope)) if scope["type"] == "http" else None
        handler = guard_response or self._app  # a Response is an ASGI app, too
        await handler(scope, receive, send)

    def _answer(self, request: Request) -> Response | None:
        """Return the guard's own answer, or None if the request may pass."""
        host = request.headers.get("host", "")
        origin = request.headers.get("origin")
        if origin not in (None, f"http://{host}", f"https://{host}"):
            return PlainTextResponse("This server refuses requests that come from other websites.", 403)

        server_port = request.scope["server"][1]
        cookie_name = f"kingslayer-{server_port}"  # browsers share cookies between the ports of a host
        if self._is_token(request.query_params.get("token", "")):
            # Move the token into a cookie, and redirect to the same URL without it.
            query = urlencode([pair for pair in request.query_params.multi_items() if pair[0] != "token"])
            url_without_token = f"/{quote(request.scope['path'].lstrip('/'))}?{query}".removesuffix("?")
            response = RedirectResponse(url_without_token, 303)
            response.set_cookie(cookie_name, self._token, httponly=True, samesite="lax")
            return response

        name, _, port = host.rpartition(":")
        is_local_read = (
            self._is_local and request.method in ("GET", "HEAD") and is_loopback(name if port.isdigit() else host)
        )
        may_pass = is_local_read or self._is_token(request.cookies.get(cookie_name, ""))
        return None if may_pass else PlainTextResponse(_ASK, 403)

    def _is_token(self, given: str) -> bool:
        return secrets.compare_digest(given.encode(errors="replace"), self._token.encode())
