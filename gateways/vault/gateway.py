"""Vault's HTTP API over ASGI: parses a request, passes it through the interceptor to core, and responds as Vault does.

All paths go to core's router; this module knows no engine.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextvars import copy_context
from functools import partial

import msgspec

from holdfast.common import json_worker
from holdfast.core.mounts import read_forms
from holdfast.core.mounts.table import NO_ROUTE, NOT_IN_MOUNT
from holdfast.core.request import URI_HEADER, Operation, Request, Response
from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.gateways.common.bodies import Authenticate, BodyParser, is_large, receive_body
from holdfast.gateways.common.call import AUDITED_HEADERS, VAULT_MODE, Call, address_of, request_of
from holdfast.gateways.common.elections import Elections
from holdfast.gateways.common.encoding import is_expensive
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.gateways.common.limits import RECEIVED_BYTES_MAX, UNAUTHENTICATED_BYTES_MAX
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.vault.differences import (
    adapt_fields,
    explain_unsupported,
    versioned_path_hint,
    with_token,
)
from holdfast.gateways.vault.disabled_features import with_disabled_features
from holdfast.gateways.vault.errors import error_response
from holdfast.gateways.vault.health import health_response
from holdfast.gateways.vault.monitor import MONITOR_ENTRY, MONITOR_PATH, stream_log
from holdfast.gateways.vault.requests import (
    WITH_BODY,
    VaultRequest,
    call_of,
    clean_path,
    headers_of,
    parse_request,
    path_of,
    with_basic,
)
from holdfast.gateways.vault.responses import VaultResponse, build_response, encoded, sort_keys
from holdfast.gateways.vault.snapshots import SNAPSHOT_ENTRY, SNAPSHOT_PATHS, DownloadAborted, serve_snapshot
from holdfast.gateways.vault.vault_mode import adapt_response
from holdfast.gateways.vault.wrapping import with_wrapping_token
from holdfast.proto.errors import (
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    ShareRejected,
    Unimplemented,
)

NO_STORE = (b"cache-control", b"no-store")

HEALTH_PATH = "sys/health"
UNSEAL_PATH, SEAL_STATUS_PATH = "sys/unseal", "sys/seal-status"
HELP_PATH = "sys/internal/help/"
MOUNTS_PATH = "sys/internal/ui/mounts/"

_UNCOUNTED = frozenset((HEALTH_PATH, SEAL_STATUS_PATH, UNSEAL_PATH, "sys/leader", "sys/init"))
"""The paths that must reach an overloaded node: its status, and what an operator needs to initialize or unseal it."""


_PROBE_BYTES_MAX = 8 * 1024
"""The largest body for the status and unseal paths, which need no token and bypass the request limit."""

_BODY_BYTES_MAX = {**dict.fromkeys(_UNCOUNTED, _PROBE_BYTES_MAX), "sys/init": UNAUTHENTICATED_BYTES_MAX}
"""The paths with a lower limit than RECEIVED_BYTES_MAX. `sys/init` takes an OpenPGP key for each share."""


class VaultGateway:
    """The ASGI application for paths under `/v1/`.

    handle: `Core.handle`. leader_address: returns the leader's API URL; empty if it is unknown or this node leads.
    """

    def __init__(
        self,
        interceptor: Interceptor,
        handle: Callable[[Request], Awaitable[Response]],
        authenticate: Authenticate,
        snapshots: SnapshotStreams,
        leader_address: Callable[[], str],
    ) -> None:
        self._interceptor = interceptor
        self._handle = handle
        self._bodies = BodyParser(authenticate)
        self._elections = Elections(handle)
        self._snapshots = snapshots
        self._leader_address = leader_address

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        headers = headers_of(scope["headers"])
        try:
            reply = await self._serve(scope, headers, receive, send)
            if reply is not None:
                self._interceptor.outflow.check(len(reply.body))
        except DownloadAborted:
            raise  # the server aborts the stream, which signals the failure to the client
        except HoldfastError as error:
            reply = error_response(error, _path_for_errors(scope), scope["method"])
        if reply is None:
            return
        if reply.status == 204 and scope["method"] == "HEAD" and scope["raw_path"].endswith(b"/acme/new-nonce"):
            reply = reply._replace(status=200)  # RFC 8555, 7.2
        body = b"" if scope["method"] == "HEAD" else reply.body
        start = {"type": "http.response.start", "status": reply.status, "headers": response_headers(reply)}
        await self._interceptor.outflow.send(send, len(body), start, {"type": "http.response.body", "body": body})

    async def _serve(
        self, scope: Scope, headers: Mapping[str, str], receive: Receive, send: Send
    ) -> VaultResponse | None:
        """Return the response, or None if it was already streamed."""
        method = scope["method"]
        path = path_of(scope["raw_path"])
        source = (scope, headers)
        if VAULT_MODE.get():
            if clean := clean_path(scope["raw_path"], path):
                return VaultResponse(307, headers=((b"location", _with_query(clean, scope)),))
            if scope["query_string"] or headers.get("content_type") == "application/ocsp-request":  # as in Vault
                uri = _location("", scope).decode("latin-1")
                AUDITED_HEADERS.set((*AUDITED_HEADERS.get(), (URI_HEADER, uri, True)))
        if path in SNAPSHOT_PATHS:
            stream = partial(serve_snapshot, self._snapshots, method, path, receive, query=scope["query_string"])
            return await self._interceptor.serve(SNAPSHOT_ENTRY, call_from, source, stream, send)
        body = await self._body(receive, path)
        deferred = method in WITH_BODY and path not in _UNCOUNTED and is_large(body)
        parsed = _parse(scope, headers, path, b"" if deferred else body)
        if path == MONITOR_PATH and method == "GET" and parsed.operation is Operation.READ and not parsed.help:
            follow = partial(stream_log, self._handle, parsed.data, receive)
            return await self._interceptor.serve(MONITOR_ENTRY, call_from, source, follow, send)
        if _wants_redirect(headers) and (leader := self._leader_address()) and not _is_downgrade(leader, scope):
            return VaultResponse(307, headers=((b"location", _location(leader, scope)),))
        if deferred:
            run: Callable[..., VaultRequest] = copy_context().run  # the JSON thread needs VAULT_MODE
            reply = partial(self._serve_large, body, partial(run, _parse, scope, headers, path))
            return await self._interceptor.serve(_entry(parsed), call_from, source, reply, parsed)
        return await self._interceptor.serve(_entry(parsed), call_from, source, self._serve_request, parsed)

    async def _body(self, receive: Receive, path: str) -> bytes:
        return await receive_body(receive, self._interceptor.intake, _BODY_BYTES_MAX.get(path, RECEIVED_BYTES_MAX))

    async def _serve_large(
        self, body: bytes, parse: Callable[[bytes], VaultRequest], head: VaultRequest, call: Call
    ) -> VaultResponse:
        """Serve a request with a large body. head: the request without its body."""
        return await self._serve_request(*await self._bodies.parse(call, head.operation, head.path, body, parse))

    async def _serve_request(self, parsed: VaultRequest, call: Call) -> VaultResponse:
        if parsed.help:
            help_response = await self._handle(request_of(call, Operation.READ, HELP_PATH + parsed.path, {}))
            return VaultResponse(
                200,
                encoded({"help": "" if help_response.data is None else help_response.data["help"], "see_also": None}),
            )
        if parsed.path == HEALTH_PATH and parsed.operation is Operation.READ:
            health = await self._handle(request_of(call, Operation.READ, HEALTH_PATH))
            return health_response(adapt_fields(HEALTH_PATH, health.data or {}), parsed.data)
        reads = parsed.operation is Operation.READ
        parsed, call = with_wrapping_token(parsed, call)
        request = request_of(
            call, parsed.operation, parsed.path, parsed.data, needs=parsed.read_form, lenient=True, as_stored=reads
        )
        try:
            if parsed.path in _UNCOUNTED:
                response = await self._handle(request)
            else:
                response = await self._elections.serve(request)
        except NotFound as error:
            if error.details == NO_ROUTE:
                return await self._serve_unrouted(parsed, call, error)
            if error.details != read_forms.DELETES_FOLDER:
                raise
            response = Response()
        except ShareRejected as error:
            if error.details.get("kind") != "repeated" or parsed.path != UNSEAL_PATH:
                raise
            status = await self._handle(request_of(call, Operation.READ, SEAL_STATUS_PATH))
            return build_response(status, Operation.READ, SEAL_STATUS_PATH, call.id)  # a repeated share is not an error
        if VAULT_MODE.get():
            response = adapt_response(response, parsed.operation, parsed.path)
        if is_expensive(response):
            return await json_worker.run(_encode, response, parsed, call)
        return _encode(response, parsed, call)

    async def _serve_unrouted(self, parsed: VaultRequest, call: Call, error: NotFound) -> VaultResponse:
        """Respond to a path without a route, with the alternative if one is known.

        A known unsupported path does not get 404, which Vault's clients read as "nothing is stored yet".
        """
        if why := explain_unsupported(parsed.path):
            raise Unimplemented(why)
        if error.message != NOT_IN_MOUNT:  # looking up an absent mount would put a denial into the audit log
            raise error
        try:
            mount = await self._handle(request_of(call, Operation.READ, MOUNTS_PATH + parsed.path))
        except (NotFound, PermissionDenied, Unimplemented):
            raise error from None
        if ((mount.data or {}).get("options") or {}).get("version") != "2":
            raise error
        hint = Response(warnings=(versioned_path_hint(parsed.operation),))
        return build_response(hint, parsed.operation, parsed.path, call.id)._replace(status=404)


def response_headers(reply: VaultResponse) -> list[tuple[bytes, bytes]]:
    """Return all headers of a response."""
    fields = [NO_STORE, *reply.headers]
    if reply.headers and NO_STORE[0] in dict(reply.headers):  # a binary plugin's own choice
        del fields[0]
    if reply.status != 204:
        fields += [(b"content-type", reply.content_type), (b"content-length", b"%d" % len(reply.body))]
    return fields


def _encode(response: Response, parsed: VaultRequest, call: Call) -> VaultResponse:
    if parsed.operation is Operation.READ:
        response = with_disabled_features(parsed.path, response)
    response = sort_keys(with_token(parsed.path, response, parsed.data, call.token), parsed)
    return build_response(response, parsed.operation, parsed.path, call.id)


def _parse(scope: Scope, headers: Mapping[str, str], path: str, body: bytes) -> VaultRequest:
    """Parse the request, including the credentials that some logins send in the Authorization header."""
    kind = headers.get("content_type", "")
    accept = headers.get("accept", "")
    parsed = parse_request(scope["method"], path, scope["query_string"], kind, body, accept)
    if scope["method"] == "HEAD" or scope["raw_path"][-1:] == b"/":
        parsed = _with_read_form(parsed, scope)
    authorization = headers.get("authorization", "")
    if authorization[:10].lower() == "negotiate " and path.endswith("/login"):
        parsed.data.setdefault("authorization", authorization)  # a Kerberos ticket
    return with_basic(parsed, authorization) if authorization[:6].lower() == "basic " else parsed


def _with_read_form(parsed: VaultRequest, scope: Scope) -> VaultRequest:
    """Mark a request that has the method HEAD or a trailing slash."""
    if parsed.operation not in read_forms.OPERATIONS or parsed.path in _UNCOUNTED or not VAULT_MODE.get():
        return parsed
    form = read_forms.form_of(f"{parsed.path}/", is_head=scope["method"] == "HEAD")
    return msgspec.structs.replace(parsed, read_form=form)


def _entry(parsed: VaultRequest) -> Entry:
    """Return the call type under which a request is limited and measured.

    Metrics show only the operation: a path can be as sensitive as a secret.
    """
    return _PROBE if parsed.path in _UNCOUNTED and not parsed.help else ENTRIES[parsed.operation]


ENTRIES = {operation: Entry(name=f"Vault/{operation.value}", wraps=True) for operation in Operation}
_PROBE = Entry(name="Vault/probe", counted=False, wraps=True)


def call_from(request: tuple[Scope, Mapping[str, str]], call_id: str) -> Call:
    """Parse the metadata of a call from its scope and `headers_of`."""
    scope, headers = request
    tls = scope["extensions"].get("tls") or {}
    return call_of(
        call_id,
        headers,
        remote_address=address_of(scope.get("client")),
        certificates=tuple(tls.get("client_cert_chain", ())),
    )


def _path_for_errors(scope: Scope) -> str:
    try:
        return path_of(scope["raw_path"])
    except InvalidArgument:  # the invalid path is the error being reported
        return ""


def _wants_redirect(headers: Mapping[str, str]) -> bool:
    """Return whether the caller wants a redirect to the leader instead of request forwarding."""
    return headers.get("stay", "").lower() in ("1", "t", "true")


def _is_downgrade(url: str, scope: Scope) -> bool:
    """Return whether a redirect to `url` would move a client from TLS to plain HTTP. Such a request is forwarded.

    X-Forwarded-Proto is accepted from any sender, because it can only prevent a redirect.
    """
    return url.startswith("http://") and (
        scope["scheme"] == "https"
        or any(name == b"x-forwarded-proto" and b"https" in value.lower() for name, value in scope["headers"])
    )


def _location(leader: str, scope: Scope) -> bytes:
    path: bytes = scope["raw_path"]
    return _with_query(leader.encode() + path.partition(b"?")[0], scope)


def _with_query(url: bytes, scope: Scope) -> bytes:
    query: bytes = scope["query_string"]
    return url + b"?" + query if query else url
