"""`holdfast login -method=oidc`: the browser login with a local callback listener, and the device flow."""

import secrets
import time
import webbrowser
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import click

from holdfast.client.local_errors import LocalError
from holdfast.client.system.sockets import REUSE_ADDRESS
from holdfast.proto.errors import FailedPrecondition

if TYPE_CHECKING:
    from holdfast.client.cli.app import App
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.results import LogicalResponse

PORT = 8250
"""The default callback port, the same as Vault's. `port=` overrides it."""

WAIT_S = 300.0

_FORM_BYTES_MAX = 128 * 1024

_PAGE = """<!doctype html><meta charset="utf-8"><title>Holdfast</title>
<body style="font: 1.2em sans-serif; margin: 4em"><h1>%s</h1><p>You can close this window.</p></body>"""


class _CallbackServer(HTTPServer):
    """The callback listener. `state` identifies the pending login, and `callback_query` is the query that the browser
    returned.
    """

    allow_reuse_address = REUSE_ADDRESS
    timeout = 1.0
    state = ""
    callback_query: dict[str, str] | None = None

    def handle_error(self, *_: object) -> None:
        """Ignore errors, such as a browser that disconnects."""


class _CallbackHandler(BaseHTTPRequestHandler):
    server: _CallbackServer
    timeout = 10

    def do_GET(self) -> None:
        self._receive(urlsplit(self.path).query)

    def do_POST(self) -> None:
        self._receive(self.rfile.read(min(abs(int(self.headers.get("Content-Length", 0))), _FORM_BYTES_MAX)).decode())

    def _receive(self, form: str) -> None:
        query = {name: values[0] for name, values in parse_qs(form).items()}
        is_callback = urlsplit(self.path).path == "/oidc/callback" and bool(
            query.keys() & {"code", "id_token", "error"}
        )
        is_callback = is_callback and query.get("state") == self.server.state  # any page can redirect the browser here
        if is_callback:
            self.server.callback_query = query
        message = (
            "Not found." if not is_callback else "You are not logged in." if "error" in query else "You are logged in."
        )
        body = (_PAGE % message).encode()
        self.send_response(200 if is_callback else 404)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Log nothing, because the request contains the authorization code."""


def log_in_by_browser(app: App, arguments: dict[str, str], path: str) -> LogicalResponse:
    """Log in through an OIDC provider. `arguments` may have role, port and skip_browser."""
    port = arguments.get("port") or str(PORT)
    if not port.isdecimal() or not 0 < int(port) < 65536:
        raise LocalError("port must be a number from 1 to 65535.", field="port")
    client_nonce = secrets.token_hex(16)
    uri = f"http://localhost:{port}/oidc/callback"
    try:
        server = _CallbackServer(("127.0.0.1", int(port)), _CallbackHandler)
    except OSError as error:
        raise LocalError(f"cannot listen on local port {port}: {error.strerror}. Choose another with port=.") from None
    with server, app.client(token="", wrap_ttl_s=0) as client:
        parameters = {"role": arguments.get("role", ""), "redirect_uri": uri, "client_nonce": client_nonce}
        authorization = client.logical.write(f"auth/{path.strip('/')}/oidc/auth_url", parameters).data or {}
        url = str(authorization.get("auth_url"))
        if "poll_interval" in authorization:
            return _log_in_by_device_code(client, path, {**authorization, "client_nonce": client_nonce})
        server.state = parse_qs(urlsplit(url).query).get("state", [""])[0]
        if not url.startswith(("https://", "http://")) or not server.state:
            raise LocalError("the server returned no valid authorization URL. Check `holdfast read auth/PATH/config`.")
        click.echo(f"Complete the login in your browser:\n\n    {url}\n\nWaiting for the login ...", err=True)
        if arguments.get("skip_browser", "").lower() not in ("true", "1"):
            webbrowser.open(url)
        end = time.monotonic() + WAIT_S
        while server.callback_query is None:
            if time.monotonic() > end:
                raise LocalError(f"the login was not completed within {WAIT_S / 60:.0f} minutes.")
            server.handle_request()
        callback_query = server.callback_query
        if "error" in callback_query:
            raise LocalError(
                "the OIDC provider rejected the login: "
                f"{callback_query.get('error_description') or callback_query['error']}."
            )
        callback = {
            "state": callback_query.get("state", ""),
            "code": callback_query.get("code", ""),
            "client_nonce": client_nonce,
        }
        if "id_token" in callback_query:  # it is sent in a body, because URLs are logged
            client.logical.write(
                f"auth/{path.strip('/')}/oidc/callback", callback | {"id_token": callback_query["id_token"]}
            )
        return client.logical.read(f"auth/{path.strip('/')}/oidc/callback", callback)


def _log_in_by_device_code(client: ApiClient, path: str, authorization: dict[str, Any]) -> LogicalResponse:
    """Poll until the user has entered the code on another device."""
    click.echo(
        f"Log in on any device, at:\n\n    {authorization['auth_url']}\n\nwith the code {authorization['user_code']}",
        err=True,
    )
    parameters = {name: authorization[name] for name in ("state", "client_nonce")}
    pause_s, end = max(1.0, float(authorization["poll_interval"])), time.monotonic() + WAIT_S
    while time.monotonic() < end:
        time.sleep(pause_s)
        try:
            return client.logical.write(f"auth/{path.strip('/')}/oidc/poll", parameters)
        except FailedPrecondition as error:
            if "slow_down" in error.message:
                pause_s += 5  # RFC 8628, 3.5
            elif "authorization_pending" not in error.message:
                raise
    raise LocalError(f"the login was not completed within {WAIT_S / 60:.0f} minutes.")
