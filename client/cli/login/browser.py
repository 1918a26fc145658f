"""`holdfast login -method=oidc`: somebody logs in at a provider in a browser, which then comes back to this command."""

from __future__ import annotations

import secrets
import time
import webbrowser
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import click

from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import FailedPrecondition

if TYPE_CHECKING:
    from holdfast.client import Client
    from holdfast.client.cli.app import App
    from holdfast.client.results import LogicalResponse

PORT = 8250
"""Where the command waits for the browser, as Vault's does; another one by port=."""

WAIT_S = 300.0

_PAGE = """<!doctype html><meta charset="utf-8"><title>Holdfast</title>
<body style="font: 1.2em sans-serif; margin: 4em"><h1>%s</h1><p>You can close this window.</p></body>"""


class _Waiting(HTTPServer):
    """state: of the login that is waited for. brought: the query that the browser comes back with."""

    timeout = 1.0
    state = ""
    brought: dict[str, str] | None = None

    def handle_error(self, *_: object) -> None:
        """A browser that goes away is no news."""


class _Back(BaseHTTPRequestHandler):
    server: _Waiting
    timeout = 10

    def do_GET(self) -> None:
        place = urlsplit(self.path)
        found = {name: values[0] for name, values in parse_qs(place.query).items()}
        came = place.path == "/oidc/callback" and ("code" in found or "error" in found)
        came = came and found.get("state") == self.server.state  # any page can send a browser here
        if came:
            self.server.brought = found
        shown = (
            "Nothing is here." if not came else "You are logged in." if "code" in found else "You are not logged in."
        )
        body = (_PAGE % shown).encode()
        self.send_response(200 if came else 404)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """The code that the provider gives stands in the request: it is shown to nobody."""


def log_in_by_browser(app: App, given: dict[str, str], path: str) -> LogicalResponse:
    """given: role, port, skip_browser."""
    port = given.get("port") or str(PORT)
    if not port.isdecimal() or not 0 < int(port) < 65536:
        raise LocalError("port must be a number up to 65535.", field="port")
    client_nonce = secrets.token_hex(16)
    uri = f"http://localhost:{port}/oidc/callback"
    try:
        server = _Waiting(("127.0.0.1", int(port)), _Back)
    except OSError as error:
        raise LocalError(
            f"port {port} of this machine cannot be used: {error.strerror}. Take another by port=."
        ) from None
    with server, app.client(token="", wrap_ttl_s=0) as client:
        asked = {"role": given.get("role", ""), "redirect_uri": uri, "client_nonce": client_nonce}
        begun = client.logical.write(f"auth/{path.strip('/')}/oidc/auth_url", asked).data or {}
        url = str(begun.get("auth_url"))
        if "poll_interval" in begun:
            return _log_in_elsewhere(client, path, {**begun, "client_nonce": client_nonce})
        server.state = parse_qs(urlsplit(url).query).get("state", [""])[0]
        if not url.startswith(("https://", "http://")) or not server.state:
            raise LocalError("the server names no page to log in at: see `holdfast read auth/PATH/config`.")
        click.echo(f"Log in with your browser, at:\n\n    {url}\n\nWaiting for it ...", err=True)
        if given.get("skip_browser", "").lower() not in ("true", "1"):
            webbrowser.open(url)
        end = time.monotonic() + WAIT_S
        while server.brought is None:
            if time.monotonic() > end:
                raise LocalError(f"nobody logged in within {WAIT_S / 60:.0f} minutes.")
            server.handle_request()
        brought = server.brought
        if "error" in brought:
            raise LocalError(f"the provider refused: {brought.get('error_description') or brought['error']}.")
        shown = {"state": brought.get("state", ""), "code": brought["code"], "client_nonce": client_nonce}
        return client.logical.read(f"auth/{path.strip('/')}/oidc/callback", shown)


def _log_in_elsewhere(client: Client, path: str, begun: dict[str, Any]) -> LogicalResponse:
    """Wait until somebody has typed a code on another device."""
    click.echo(f"Log in on any device, at:\n\n    {begun['auth_url']}\n\nwith the code {begun['user_code']}", err=True)
    shown = {name: begun[name] for name in ("state", "client_nonce")}
    pause_s, end = max(1.0, float(begun["poll_interval"])), time.monotonic() + WAIT_S
    while time.monotonic() < end:
        time.sleep(pause_s)
        try:
            return client.logical.write(f"auth/{path.strip('/')}/oidc/poll", shown)
        except FailedPrecondition as error:
            if "slow_down" in error.message:
                pause_s += 5  # RFC 8628, 3.5
            elif "authorization_pending" not in error.message:
                raise
    raise LocalError(f"nobody logged in within {WAIT_S / 60:.0f} minutes.")
