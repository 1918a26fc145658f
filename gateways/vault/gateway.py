"""Vault's HTTP API over ASGI: parses a request, passes it through the interceptor to core, and responds as Vault does.

All paths go to core's router. Statuses, phrases and fields depend on the resolved route. Only the node's own paths,
which are streamed or bypass the request limit, are recognized by their exact text: no namespace has them.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import msgspec

from holdfast.common import json_worker
from holdfast.core.mounts import read_forms
from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.pipeline.preconditions import uncheckable
from holdfast.core.reads.cache_check import CACHE_CHECK
from holdfast.core.request import URI_HEADER, Consistency, Operation, Request, Response
from holdfast.gateways.asgi import Receive, Scope, Send, wants_upgrade
from holdfast.gateways.common.accounts import CallAccount
from holdfast.gateways.common.bodies import Authenticate, BodyParser, is_large, receive_body
from holdfast.gateways.common.call import AUDITED_HEADERS, Call, address_of, request_of
from holdfast.gateways.common.elections import Elections
from holdfast.gateways.common.encoding import is_expensive
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.gateways.common.limits import RECEIVED_BYTES_MAX, UNAUTHENTICATED_BYTES_MAX
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.common.stray_slashes import TOLERANT_WRITES, Resolve, resolve_built_in
from holdfast.gateways.vault import proxy_cache
from holdfast.gateways.vault.adaptations import adapt_response, adapt_revocation_for_java
from holdfast.gateways.vault.conditional import ServedBodies, is_conditional
from holdfast.gateways.vault.differences import (
    adapt_fields,
    explain_unsupported,
    versioned_path_hint,
    with_token,
)
from holdfast.gateways.vault.disabled_features import with_disabled_features
from holdfast.gateways.vault.errors import error_response
from holdfast.gateways.vault.events import SUBSCRIBE, SUBSCRIBE_ENTRY, EventStreams, close_with
from holdfast.gateways.vault.health import health_response
from holdfast.gateways.vault.monitor import MONITOR_ENTRY, MONITOR_PATH, stream_log
from holdfast.gateways.vault.preconditions import parse_precondition, with_precondition
from holdfast.gateways.vault.requests import (
    WITH_BODY,
    VaultRequest,
    call_of,
    clean_path,
    headers_of,
    parse_request,
    path_of,
    user_agent,
    with_basic,
)
from holdfast.gateways.vault.responses import VaultResponse, build_response, encoded, sort_keys
from holdfast.gateways.vault.snapshots import SNAPSHOT_ENTRY, SNAPSHOT_PATHS, DownloadAborted, serve_snapshot
from holdfast.gateways.vault.websocket import WebSocket
from holdfast.gateways.vault.wrapping import UNWRAP, with_wrapping_token
from holdfast.proto.errors import (
    NO_ROUTE,
    HoldfastError,
    NotFound,
    ShareRejected,
    Unimplemented,
)

NO_STORE = (b"cache-control", b"no-store")

HEALTH_PATH = "sys/health"
UNSEAL_PATH, SEAL_STATUS_PATH = "sys/unseal", "sys/seal-status"
HELP_PATH = "sys/internal/help/"

_READING = ("GET", "HEAD", "LIST", "SCAN")
_LEASE_REVOCATIONS = Routes(
    "sys: leases/revoke leases/revoke/{lease...} leases/revoke-prefix/{prefix...} leases/revoke-force/{prefix...}",
    "sys: revoke revoke/{lease...} revoke-prefix/{prefix...} revoke-force/{prefix...}",
)
_LOGIN = Routes("auth/*: login")
_ACME_NONCE = Routes("pki: acme/new-nonce {directory...}/acme/new-nonce")

_UNCOUNTED = frozenset((HEALTH_PATH, SEAL_STATUS_PATH, UNSEAL_PATH, "sys/leader", "sys/init"))
"""The paths that must reach an overloaded node: its status, and what an operator needs to initialize or unseal it."""


_PROBE_BYTES_MAX = 8 * 1024
"""The largest body for the status and unseal paths, which need no token and bypass the request limit."""

_BODY_BYTES_MAX = {**dict.fromkeys(_UNCOUNTED, _PROBE_BYTES_MAX), "sys/init": UNAUTHENTICATED_BYTES_MAX}
"""The paths with a lower limit than RECEIVED_BYTES_MAX. `sys/init` takes an OpenPGP key for each share."""


async def _knows_no_token(_token: str, _remote_address: str) -> bool:
    return False


class VaultGateway:
    """The ASGI application for paths under `/v1/`.

    handle: `Core.handle`. leader_address: returns the leader's API URL; empty if it is unknown or this node leads.
    resolve: `Inspector.resolve`. The default knows only the built-in mounts.
    events: None in a worker, which relays subscriptions.
    has_unlimited_uses: `Inspector.has_unlimited_uses`.
    """

    def __init__(
        self,
        interceptor: Interceptor,
        handle: Callable[[Request], Awaitable[Response]],
        authenticate: Authenticate,
        snapshots: SnapshotStreams,
        leader_address: Callable[[], str],
        resolve: Resolve = resolve_built_in,
        events: EventStreams | None = None,
        has_unlimited_uses: Callable[[str, str], Awaitable[bool]] = _knows_no_token,
    ) -> None:
        self._has_unlimited_uses = has_unlimited_uses
        self._events = events
        self._resolve = resolve
        self._interceptor = interceptor
        self._handle = handle
        self._bodies = BodyParser(authenticate)
        self._elections = Elections(handle)
        self._snapshots = snapshots
        self._served = ServedBodies()
        self._leader_address = leader_address

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        headers = headers_of(scope["headers"])
        route = ResolvedRoute()
        with CallAccount(self._interceptor.budget, scope) as account:
            try:
                path = path_of(scope["raw_path"])
                is_stale = headers.get("consistency") == Consistency.STALE
                consistency = Consistency.STALE if is_stale else Consistency.LINEARIZABLE
                route = await self._resolve(headers.get("namespace", ""), path, consistency)
                reply = await self._serve(scope, headers, path, route, receive, send, account)
                if reply is not None:
                    await account.hold_response(len(reply.body))
            except DownloadAborted:
                raise  # the server aborts the stream, which signals the failure to the client
            except HoldfastError as error:
                may_be_check = proxy_cache.is_check(scope, headers)
                reported = proxy_cache.as_denial(error, account.request) if may_be_check else error
                reply = error_response(reported, await self._resolve_again(route), scope["method"])
            if reply is None:
                return
            if reply.status == 204 and scope["method"] == "HEAD" and route in _ACME_NONCE:
                reply = reply._replace(status=200)  # RFC 8555, 7.2
            if reply.status == 200 and is_conditional(route):
                since = headers.get("modified_since", "")
                reply = self._served.apply(route, reply, since, self._interceptor.wall_clock())
            body = b"" if scope["method"] == "HEAD" else reply.body
            start = {"type": "http.response.start", "status": reply.status, "headers": response_headers(reply)}
            await send(start)
            await send({"type": "http.response.body", "body": body})

    async def _resolve_again(self, route: ResolvedRoute) -> ResolvedRoute:
        """Return a served request's route. A secondary may have received its mount from the primary meanwhile."""
        return route if route.engine else await self._resolve(route.namespace, route.path, Consistency.STALE)

    async def _serve(
        self,
        scope: Scope,
        headers: Mapping[str, str],
        path: str,
        route: ResolvedRoute,
        receive: Receive,
        send: Send,
        account: CallAccount,
    ) -> VaultResponse | None:
        """Return the response, or None if it was already streamed."""
        method = scope["method"]
        source = (scope, headers)
        if (clean := clean_path(scope["raw_path"], path)) and await self._is_redirected(method, headers, clean):
            return VaultResponse(307, headers=((b"location", _with_query(clean, scope)),))
        if scope["query_string"] or headers.get("content_type") == "application/ocsp-request":  # as in Vault
            uri = _location("", scope).decode("latin-1")
            AUDITED_HEADERS.set((*AUDITED_HEADERS.get(), (URI_HEADER, uri, True)))
        if "precondition" in headers and (method in _READING or path in SNAPSHOT_PATHS):
            raise uncheckable("the request is a read, or transfers a snapshot")
        if path in SNAPSHOT_PATHS:
            stream = partial(serve_snapshot, self._snapshots, method, path, receive, query=scope["query_string"])
            return await self._interceptor.serve(SNAPSHOT_ENTRY, call_from, source, stream, send)
        body = await receive_body(receive, account, _BODY_BYTES_MAX.get(path, RECEIVED_BYTES_MAX))
        deferred = method in WITH_BODY and path not in _UNCOUNTED and is_large(body)
        parsed = _parse(scope, headers, path, route, b"" if deferred else body)
        if path == MONITOR_PATH and method == "GET" and parsed.operation is Operation.READ and not parsed.help:
            follow = partial(stream_log, self._handle, parsed.data, receive)
            await self._interceptor.serve(MONITOR_ENTRY, call_from, source, follow, send)
            return None
        if route.engine == "sys" and self._events is not None and route in SUBSCRIBE and wants_upgrade(scope):
            await self._subscribe(self._events, parsed, source, WebSocket(scope, receive, send))
            return None
        if _wants_redirect(headers) and (leader := self._leader_address()) and not _is_downgrade(leader, scope):
            return VaultResponse(307, headers=((b"location", _location(leader, scope)),))
        if deferred:
            reply = partial(self._serve_large, body, partial(_parse, scope, headers, path, route))
            return await self._interceptor.serve(_entry(parsed), call_from, source, reply, parsed)
        return await self._interceptor.serve(_entry(parsed), call_from, source, self._serve_request, parsed)

    async def _is_redirected(self, method: str, headers: Mapping[str, str], clean: bytes) -> bool:
        """Return whether a request may be repeated at its clean path.

        An empty segment is often an unset variable, so a change at the clean path could affect another object.
        """
        if method in _READING:
            return True
        return await self._resolve(headers.get("namespace", ""), path_of(clean), Consistency.STALE) in TOLERANT_WRITES

    async def _subscribe(
        self, events: EventStreams, parsed: VaultRequest, source: tuple[Scope, Mapping[str, str]], socket: WebSocket
    ) -> None:
        try:
            await self._interceptor.serve(SUBSCRIBE_ENTRY, call_from, source, partial(events.serve, parsed), socket)
        except HoldfastError as error:
            if not socket.is_accepted:
                raise
            await close_with(socket, error)
        else:
            await socket.close()

    async def _serve_large(
        self, body: bytes, parse: Callable[[bytes], VaultRequest], head: VaultRequest, call: Call
    ) -> VaultResponse:
        """Serve a request with a large body. head: the request without its body."""
        return await self._serve_request(*await self._bodies.parse(call, head.operation, head.path, body, parse))

    async def _serve_request(self, parsed: VaultRequest, call: Call) -> VaultResponse:
        if parsed.help:
            call = msgspec.structs.replace(call, namespace=parsed.route.namespace)
            help_response = await self._handle(request_of(call, Operation.READ, HELP_PATH + parsed.route.path, {}))
            return VaultResponse(
                200,
                encoded({"help": "" if help_response.data is None else help_response.data["help"], "see_also": None}),
            )
        if parsed.path == HEALTH_PATH and parsed.operation is Operation.READ:
            health = await self._handle(request_of(call, Operation.READ, HEALTH_PATH))
            return health_response(adapt_fields(parsed.route, health.data or {}), parsed.data)
        as_stored = parsed.operation is Operation.READ and not parsed.observed
        parsed, call = with_wrapping_token(parsed, call)
        request = request_of(
            call,
            parsed.operation,
            parsed.path,
            parsed.data,
            needs=parsed.read_form,
            vault_api=True,
            as_stored=as_stored,
        )
        if parsed.never_waits:
            request = msgspec.structs.replace(request, never_waits=True)
        if parsed.has_final_slash or parsed.precondition:
            request = msgspec.structs.replace(
                request, has_final_slash=parsed.has_final_slash, precondition=parsed.precondition
            )
        read = await self._find_wrapped_read(parsed, call) if parsed.observed and parsed.operation.writes else request
        try:
            # The proxy's check waits for a leader itself. A retry could reach the deadline, which is a denial.
            if parsed.path in _UNCOUNTED or request.needs == CACHE_CHECK:
                response = await self._handle(request)
            else:
                response = await self._elections.serve(request)
        except NotFound as error:
            if error.details == NO_ROUTE:
                return _explain_unrouted(parsed, await self._resolve_again(parsed.route), call, error)
            raise
        except ShareRejected as error:
            if error.details.get("kind") != "repeated" or parsed.path != UNSEAL_PATH:
                raise
            status = await self._handle(request_of(call, Operation.READ, SEAL_STATUS_PATH))
            return build_response(status, Operation.READ, parsed.route, call.id)  # a repeated share is not an error
        if not parsed.route.engine:
            parsed = msgspec.structs.replace(parsed, route=await self._resolve_again(parsed.route))
        unadapted, response = response, adapt_response(response, parsed.operation, parsed.route)
        if parsed.is_java_revocation:
            response = adapt_revocation_for_java(response)
        if (
            parsed.may_be_cached
            and response.mount_type == "kv"
            and not await self._is_cacheable(parsed, call, response)
        ):
            response = msgspec.structs.replace(response, mount_type="")
        if is_expensive(response):
            reply = await json_worker.run(_encode, response, parsed, call)
        else:
            reply = _encode(response, parsed, call)
        if parsed.observed:
            observe = partial(with_precondition, reply, read, unadapted)
            return await json_worker.run_if(is_expensive(response), observe, parsed.observed)
        return reply

    async def _find_wrapped_read(self, unwrapping: VaultRequest, call: Call) -> Request:
        """Return the read whose response a request unwraps, without its parameters."""
        token = unwrapping.data.get("token") or call.token
        lookup = request_of(call, Operation.UPDATE, "sys/wrapping/lookup", {"token": token})
        return request_of(call, Operation.READ, ((await self._elections.serve(lookup)).data or {})["creation_path"])

    async def _is_cacheable(self, parsed: VaultRequest, call: Call, response: Response) -> bool:
        if not proxy_cache.is_checkable(parsed, call, response):
            return False
        if not await self._has_unlimited_uses(call.token, call.remote_address):
            return False
        return await proxy_cache.allows_other_versions(self._handle, parsed, call, response)


def _explain_unrouted(parsed: VaultRequest, route: ResolvedRoute, call: Call, error: NotFound) -> VaultResponse:
    """Respond to an authorized request for a path that no mount declares, with the alternative if one is known.

    A known unsupported path does not get 404, which Vault's clients read as "nothing is stored yet".
    """
    if why := explain_unsupported(route.path):
        raise Unimplemented(why)
    if parsed.read_form == read_forms.FOLDER_WRITE:
        read_forms.check_folder_write(route.engine, route.mount)
    if not route.is_versioned_kv:
        raise error
    hint = Response(warnings=(versioned_path_hint(parsed.operation),))
    return build_response(hint, parsed.operation, route, call.id)._replace(status=404)


def response_headers(reply: VaultResponse) -> list[tuple[bytes, bytes]]:
    """Return all headers of a response."""
    fields = [NO_STORE, *reply.headers]
    if reply.headers and NO_STORE[0] in dict(reply.headers):  # a binary plugin's own choice
        del fields[0]
    if reply.status not in (204, 304):
        fields += [(b"content-type", reply.content_type), (b"content-length", b"%d" % len(reply.body))]
    return fields


def _encode(response: Response, parsed: VaultRequest, call: Call) -> VaultResponse:
    if parsed.operation is Operation.READ:
        response = with_disabled_features(parsed.route, response)
    response = sort_keys(with_token(parsed.route, response, parsed.data, call.token), parsed)
    return build_response(response, parsed.operation, parsed.route, call.id)


def _parse(scope: Scope, headers: Mapping[str, str], path: str, route: ResolvedRoute, body: bytes) -> VaultRequest:
    """Parse the request, including the credentials that some logins send in the Authorization header."""
    kind = headers.get("content_type", "")
    accept = headers.get("accept", "")
    parsed = parse_request(scope["method"], path, scope["query_string"], kind, body, accept, route)
    if scope["method"] == "HEAD" or scope["raw_path"].endswith((b"/", b"%2F", b"%2f")):
        parsed = _with_read_form(parsed, scope)
    if scope["method"] == "GET" and proxy_cache.is_from_proxy(scope):
        parsed = msgspec.structs.replace(parsed, may_be_cached=True)
    elif proxy_cache.is_check(scope, headers):
        parsed = proxy_cache.as_check(parsed)
    elif route.engine == "sys" and route in _LEASE_REVOCATIONS and user_agent(scope).startswith(b"Java"):
        parsed = msgspec.structs.replace(parsed, is_java_revocation=True)
    if headers.get("approval") == "never":
        parsed = msgspec.structs.replace(parsed, never_waits=True)
    if "observed" in headers and (parsed.operation is Operation.READ or route in UNWRAP):
        parsed = msgspec.structs.replace(parsed, observed=headers["observed"])
    if "precondition" in headers and parsed.operation.writes:
        parsed = msgspec.structs.replace(parsed, precondition=parse_precondition(headers["precondition"], parsed.path))
    authorization = headers.get("authorization", "")
    if parsed.data.get("authorization") == "Negotiate" and route in _LOGIN:
        # A browser sends its ticket only by repeating a request that got the challenge, which a read returns.
        del parsed.data["authorization"]
        if not authorization:
            return msgspec.structs.replace(parsed, operation=Operation.READ)
    if authorization[:10].lower() == "negotiate " and route in _LOGIN:
        parsed.data.setdefault("authorization", authorization)  # a Kerberos ticket
    return with_basic(parsed, authorization) if authorization[:6].lower() == "basic " else parsed


def _with_read_form(parsed: VaultRequest, scope: Scope) -> VaultRequest:
    """Mark a request that has the method HEAD or a trailing slash."""
    if parsed.path in _UNCOUNTED:
        return parsed
    form = read_forms.form_of(parsed.operation, parsed.route, has_slash=True, is_head=scope["method"] == "HEAD")
    return msgspec.structs.replace(parsed, read_form=form, has_final_slash=parsed.operation.writes)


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
