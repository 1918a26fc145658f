"""The client of `holdfast-vault`, which sends every request to Vault's HTTP API.

The node therefore gives it the meaning and the rights of a request from Vault's command, with no code of its own, in
every release and behind every proxy. It imports neither gRPC nor protobuf.
"""

import http.client
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, Self
from urllib.parse import parse_qs, quote, urlencode, urljoin, urlsplit

from holdfast.client.cli.differences import VAULT_PROGRAM
from holdfast.client.cli.output.errors import ReplacementOutput
from holdfast.client.cli.vault.address import Address, parse_vault_address
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.logical_response import LogicalResponse
from holdfast.client.transport.proxies import find_route
from holdfast.common import json_codec
from holdfast.proto import errors

if TYPE_CHECKING:
    from holdfast.client.calls.auth import Code

_METHODS = {"read": "GET", "list": "GET", "write": "PUT", "patch": "PATCH", "delete": "DELETE"}
_REDIRECTS = (301, 302, 307, 308)
_BODY_BYTES_MAX = 256 * 1024 * 1024
_CHUNK_BYTES = 256 * 1024
_RETRY_WAIT_S = 1.0
_ERRORS_BY_STATUS = {
    400: errors.InvalidArgument,
    403: errors.PermissionDenied,
    404: errors.NotFound,
    405: errors.Unimplemented,
}
"""For a response without the header that names the error, such as one from a proxy."""

_NOT_APPLIED = (errors.NoLeader, errors.Overloaded)
"""The errors after which even a write can be sent again."""


@dataclass(frozen=True)
class VaultResponse(LogicalResponse):
    """A response of Vault's API."""

    body: dict[str, Any] = field(default_factory=dict, repr=False)
    """The whole JSON object, in which some paths of sys/ have their fields. It is empty for status 204."""


class Request(NamedTuple):
    """A request. `data` is the body of a write or a patch, and otherwise the query."""

    operation: str
    path: str
    data: Mapping[str, Any] | None = None
    body: Mapping[str, Any] | BinaryIO | None = None
    """Replaces the usual body, so that `data` is the query."""
    headers: tuple[tuple[str, str], ...] = ()
    """Headers of the command itself, which may have names that the settings reject."""

    @property
    def is_read(self) -> bool:
        """Whether the method is GET."""
        return self.operation in ("read", "list")


class VaultClient:
    """Has the part of `Client` that the commands shared with Vault use. Each request has its own connection.

    intercept: is called before a request is sent, and may raise ReplacementOutput instead.
    wrapped: returns the output that replaces the command's after a wrapped response.
    """

    def __init__(
        self,
        config: ClientConfig,
        address: Address,
        *,
        verifies: bool,
        follows_redirects: bool,
        intercept: Callable[[Request], None],
        wrapped: Callable[[VaultResponse], ReplacementOutput],
    ) -> None:
        self._config = config
        self._address = address
        self._verifies = verifies
        self._follows_redirects = follows_redirects
        self._intercept = intercept
        self._wrapped = wrapped
        self._tls: ssl.SSLContext | None = None
        self.logical = self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        """There is nothing to close."""

    def read(self, path: str, data: Mapping[str, Any] | None = None) -> VaultResponse:
        """Read a path. Raises NotFound."""
        return self.send(Request("read", path, data))

    def list(self, path: str, data: Mapping[str, Any] | None = None) -> VaultResponse:
        """List the keys under a path. Raises NotFound if there are none."""
        return self.send(Request("list", path, data))

    def write(self, path: str, data: Mapping[str, Any] | None = None, **_options: bool) -> VaultResponse:
        """Write to a path. Vault's API always ignores unknown parameters."""
        return self.send(Request("write", path, data))

    def patch(self, path: str, data: Mapping[str, Any] | None = None, **_options: bool) -> VaultResponse:
        """Update part of the data at a path."""
        return self.send(Request("patch", path, data))

    def delete(self, path: str, data: Mapping[str, Any] | None = None) -> VaultResponse:
        """Delete a path."""
        return self.send(Request("delete", path, data))

    def login_userpass(self, username: str, password: str, *, mount: str, **_options: object) -> VaultResponse:
        """Log in with a password. The response may still need `logged_in`, as may those of the other logins."""
        return self.write(f"auth/{mount}/login/{username}", {"password": password})

    def login_approle(self, role_id: str, secret_id: str, *, mount: str, **_options: object) -> VaultResponse:
        """Log in with an AppRole."""
        return self.write(f"auth/{mount}/login", {"role_id": role_id, "secret_id": secret_id})

    def login_jwt(self, jwt: str, role: str, *, mount: str, **_options: object) -> VaultResponse:
        """Log in with a JWT."""
        return self.write(f"auth/{mount}/login", {"role": role, "jwt": jwt.strip()})

    def logged_in(self, login: LogicalResponse, code: Code) -> LogicalResponse:
        """Validate the MFA that a login requires."""
        from holdfast.client.calls import auth
        from holdfast.client.cli.requests.translation import request_of

        keys = {}
        for method, call in auth.enrolments(login, code).items():
            enrollment = request_of(call)
            keys[method] = str((self.write(enrollment.path, enrollment.data).data or {}).get("url"))
        if (more := auth.mfa_validation_call(login, code, keys)) is None:
            return login
        validation = request_of(more)
        return self.write(validation.path, validation.data)

    def send(self, request: Request) -> VaultResponse:
        """Send a request whose response is JSON. Raises the `wrapped` output for a wrapped response."""
        with self._open(request) as (response, url):
            content = _read_all(response)
        body = _parse_object(content)
        has_result = bool(body and (body.get("data") or body.get("warnings")))  # such as a deleted version
        if _has_failed(request, response) and not (response.status == 404 and has_result and request.is_read):
            raise _error_of(request, url, response, content)
        if body is None:
            raise errors.HoldfastError("the response is not a JSON object. To print it, use `read -format=raw`.")
        result = _to_response(body)
        if result.wrap_info is not None:
            raise self._wrapped(result)
        return result

    def download(self, request: Request, write: Callable[[bytes], object]) -> None:
        """Send a request, and pass the body of its response to `write`, in parts."""
        with self._open(request) as (response, url):
            if _has_failed(request, response):
                raise _error_of(request, url, response, _read_all(response))
            while part := _read(response, _CHUNK_BYTES):
                write(part)

    @contextmanager
    def _open(self, request: Request) -> Iterator[tuple[http.client.HTTPResponse, str]]:
        """Yield the final response and its URL, after retries and at most one redirect."""
        self._intercept(request)
        address = self._address
        target = address.prefix + _target(request)
        may_redirect = self._follows_redirects
        retries = 0
        while True:
            try:
                connection = self._connect(address)
            except _Unreachable:
                if retries == self._config.max_retries:
                    raise
            else:
                with closing(connection):
                    response = self._exchange(connection, request, target)
                    if response.status in _REDIRECTS and may_redirect:
                        address, target = _follow(address, target, response.getheader("location", ""))
                        self._require_in_context(address)
                        may_redirect = False
                        continue
                    if retries == self._config.max_retries or not _is_retryable(request, response):
                        yield response, address.origin + target
                        return
            retries += 1
            time.sleep(_RETRY_WAIT_S * retries)

    def _require_in_context(self, address: Address) -> None:
        """Raise Unavailable if a redirect would take a context's token to an address outside the context."""
        config = self._config
        if config.context and ClientConfig(address.origin).addresses[0] not in config.context_addresses:
            raise errors.Unavailable(
                f"the server redirected the request to {address.origin}, which is not an address of the context"
                f" {config.context}, so it was not sent. If that is a node of the cluster, add it to the context."
            )

    def _connect(self, address: Address) -> http.client.HTTPConnection:
        uses_tls = address.origin.startswith("https:")
        connection = http.client.HTTPConnection(urlsplit(address.origin).netloc, blocksize=_CHUNK_BYTES)
        connection.auto_open = 0  # it would reconnect without TLS
        connection.default_port = 443 if uses_tls else 80
        if uses_tls and self._tls is None:
            from holdfast.client.transport.http_tls import tls_context

            self._tls = tls_context(self._config, verify=self._verifies)
        try:
            connection.sock = self._open_socket(address)
        except (OSError, UnicodeError) as problem:
            reason = getattr(problem, "strerror", None) or problem
            route = find_route(address.origin, self._config.proxy_url).describe()
            message = f"cannot connect to {address.socket_path or address.origin}: {reason}. {route}".rstrip()
            raise (errors.Unavailable if isinstance(problem, ssl.SSLError) else _Unreachable)(message) from None
        connection.sock.settimeout(self._config.timeout_s)
        return connection

    def _open_socket(self, address: Address) -> socket.socket:
        if address.socket_path:
            with socket.socket(getattr(socket, "AF_UNIX", -1)) as local:
                local.settimeout(self._config.timeout_s)
                local.connect(address.socket_path)
                return local.dup()
        route = find_route(address.origin, self._config.proxy_url)
        name = self._config.tls_server_name
        if route.server is None:
            url = urlsplit(address.origin)
            host = url.hostname or ""
            stream = socket.create_connection((host, url.port or 0), self._config.timeout_s)
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._tls is None:
                return stream
            return self._tls.wrap_socket(stream, server_hostname=name or host.rstrip("."))
        from holdfast.common.http import Connection  # importing it would take a third of a command's time

        with Connection(address.origin, tls=self._tls, server_name=name, proxy=route.proxy, tunnel=True) as connection:
            connection.connect(self._config.timeout_s)
            return connection.detach()

    def _exchange(
        self, connection: http.client.HTTPConnection, request: Request, target: str
    ) -> http.client.HTTPResponse:
        body: Any = request.body
        if body is None and request.operation in ("write", "patch"):
            body = request.data or {}
        headers = self._headers() | dict(request.headers)
        if isinstance(body, Mapping):
            body = _encode(body)
            headers["Content-Type"] = f"application/{'merge-patch+json' if request.operation == 'patch' else 'json'}"
        elif body is not None:
            headers["Content-Length"] = str(body.seek(0, 2))
            body.seek(0)
        try:
            with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):  # a rejected upload has a response
                connection.request(_METHODS[request.operation], target, body, headers)
            return connection.getresponse()
        except (OSError, http.client.HTTPException) as problem:
            cause = "the request timed out" if isinstance(problem, TimeoutError) else "the connection was closed"
            if request.is_read:
                raise errors.Unavailable(f"{cause} without a response.") from None
            raise errors.OutcomeUnknown(f"{cause} without a response, so the request may have been applied.") from None

    def _headers(self) -> dict[str, str]:
        config = self._config
        optional = {
            "X-Vault-Token": config.token,
            "X-Vault-Namespace": config.namespace,
            "X-Vault-Wrap-TTL": f"{int(config.wrap_ttl_s)}s" if config.wrap_ttl_s else "",
            "X-Vault-MFA": config.mfa,
        }
        headers = {"User-Agent": VAULT_PROGRAM, "X-Vault-Request": "true", **dict(config.headers)}
        return headers | {name: value for name, value in optional.items() if value}


class _Unreachable(errors.Unavailable):
    """No connection was established, so nothing was sent."""


def _target(request: Request) -> str:
    """Return the path and the query. As in Vault's client, empty segments are dropped.

    A change keeps its final slash, so that the node can reject it where it would select another route or object.
    """
    path = quote(re.sub("/+", "/", request.path.strip().strip("/")), safe="/:@$&+,;=", errors="surrogateescape")
    has_data_in_body = request.operation in ("write", "patch") and request.body is None
    query = {} if has_data_in_body else dict(request.data or {})
    if request.path.rstrip().endswith("/") and not request.is_read:
        path += "/"
    if request.operation == "list":
        path += "/"
        query["list"] = True
    pairs = [
        (name, value if isinstance(value, str) else json_codec.dumps(value))
        for name, values in query.items()
        for value in (values if isinstance(values, list) else [values])
    ]
    return f"/v1/{path}?{urlencode(pairs, errors='surrogateescape')}" if pairs else f"/v1/{path}"


def _encode(body: Mapping[str, Any]) -> bytes:
    try:
        return json_codec.dumps(dict(body)).encode()
    except ValueError:
        raise LocalError("the data cannot be sent as JSON: it is not valid Unicode.", field="data") from None


def _follow(address: Address, target: str, location: str) -> tuple[Address, str]:
    """Return the address and the target of a redirect. Raises Unavailable if it would leave TLS."""
    parts = urlsplit(urljoin(address.origin + target, location))
    if parts.scheme not in ("https", urlsplit(address.origin).scheme):
        raise errors.Unavailable("the server redirected the request to an address without TLS, so it was not sent.")
    origin = parse_vault_address(f"{parts.scheme}://{parts.netloc}").origin
    following = address if origin == address.origin else Address(origin)
    return following, f"{parts.path}?{parts.query}" if parts.query else parts.path


def _has_failed(request: Request, response: http.client.HTTPResponse) -> bool:
    """Return whether the status is that of an error. For sys/health, 429 only reports a standby node."""
    return response.status >= 300 and not (response.status == 429 and request.path.strip("/") == "sys/health")


def _is_retryable(request: Request, response: http.client.HTTPResponse) -> bool:
    kind = _error_class(response)
    if kind is errors.HoldfastError:
        return request.is_read and response.status in (412, 502, 503, 504)
    return issubclass(kind, _NOT_APPLIED) or (request.is_read and kind is errors.Unavailable)


def _error_class(response: http.client.HTTPResponse) -> type[errors.HoldfastError]:
    reason = parse_qs(response.getheader("x-holdfast-error", "")).get("reason", [""])[0]
    return errors.BY_REASON.get(reason) or _ERRORS_BY_STATUS.get(response.status, errors.HoldfastError)


def _error_of(request: Request, url: str, response: http.client.HTTPResponse, content: bytes) -> errors.HoldfastError:
    """Return the error of a response, in the words of Vault's client, whose status line scripts match."""
    messages = (_parse_object(content) or {}).get("errors")
    lines = [
        "Error making API request.",
        "",
        f"URL: {_METHODS[request.operation]} {url}",
        f"Code: {response.status}. {'Errors' if isinstance(messages, list) else 'Raw Message'}:",
        "",
        *([f"* {text}" for text in messages] if isinstance(messages, list) else [content[:4096].decode("latin-1")]),
    ]
    details = {"status": str(response.status)}
    if "approval" in parse_qs(response.getheader("x-holdfast-error", "")):
        details["approval"] = "required"
    return _error_class(response)("\n".join(lines), details=details)


def _read(response: http.client.HTTPResponse, size: int) -> bytes:
    try:
        part = response.read(size)
        if not part and response.length:
            raise http.client.IncompleteRead(part)
    except OSError, http.client.HTTPException:
        raise errors.OutcomeUnknown("the response was interrupted.") from None
    return part


def _read_all(response: http.client.HTTPResponse) -> bytes:
    content = bytearray()
    while part := _read(response, _CHUNK_BYTES):
        content += part
        if len(content) > _BODY_BYTES_MAX:
            raise errors.HoldfastError("the response is larger than 256 MiB.")
    return bytes(content)


def _parse_object(content: bytes) -> dict[str, Any] | None:
    """Return the JSON object of a body, which is empty if the body is. Return None for anything else."""
    try:
        value = json_codec.loads(content or b"{}")
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


def _to_response(body: dict[str, Any]) -> VaultResponse:
    """Convert a body. Without an envelope, as for sys/health, all of it is the data."""
    return VaultResponse(
        data=body.get("data") if "request_id" in body or "data" in body else body or None,
        warnings=tuple(body.get("warnings") or ()),
        request_id=body.get("request_id", ""),
        auth=body.get("auth"),
        lease_id=body.get("lease_id", ""),
        lease_duration_s=body.get("lease_duration", 0),
        renewable=body.get("renewable", False),
        wrap_info=body.get("wrap_info"),
        body=body,
    )
