"""Caches admission decisions and read responses until a record that they depend on changes."""

from __future__ import annotations

import hashlib
from collections.abc import Hashable, Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from holdfast.cluster.raft.consensus import LARGE_RECORD_BYTES
from holdfast.core.audit.trail import AuditContext
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Route, parse_parameters
from holdfast.core.namespaces import NamespacePath
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.plugin.contract import inline, no_password, nobody, nothing_allowed
from holdfast.core.request import Operation, Request, Response, StoredJson
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction


class CachedDecision(NamedTuple):
    """An admission decision without request-specific data.

    operation: the effective operation.
    defaults: the parameter values of a request that sends none; None if some are required.
    """

    admitted: Admitted
    operation: Operation
    namespace_path: NamespacePath
    audit_context: AuditContext
    defaults: Mapping[str, Any] | None

    def for_sibling(self, name: str) -> CachedDecision:
        """Return this decision for a sibling path whose last segment is `name`."""
        token, route, context = self.admitted.known, self.admitted.route, self.admitted.context
        rest = list(route.fields)[-1]
        fields = {**route.fields, rest: _sibling(route.fields[rest], name)}
        path, object_key = _sibling(route.path, name), _sibling(route.object_key, name)
        namespace_path = msgspec.structs.replace(self.namespace_path, path=_sibling(self.namespace_path.path, name))
        admitted = Admitted(
            token,
            msgspec.structs.replace(route, path=path, fields=fields, object_key=object_key),
            msgspec.structs.replace(context, path=path, fields=fields),
        )
        return CachedDecision(
            admitted,
            self.operation,
            namespace_path,
            self.audit_context._replace(namespace_path=namespace_path),
            self.defaults,
        )

    def __repr__(self) -> str:
        return "<CachedDecision>"


class CachedResponse(NamedTuple):
    """A response without its stored field, which is read from the physical `key` on every hit (see StoredMember)."""

    response: Response
    member: str
    key: bytes
    audit_context: AuditContext
    mount_type: str
    ends: datetime

    def with_member(self, stored: bytes) -> Response:
        """Return the cached response with its stored field, which is read again on every cache hit, filled in."""
        assert self.response.data is not None, "a cached response has data"
        data = self.response.data.copy()  # faster than {**data, ...}
        data[self.member] = StoredJson(stored)
        return msgspec.structs.replace(self.response, data=data)

    def __repr__(self) -> str:
        return "<CachedResponse>"


class DecisionCache:
    """The cache of decisions and responses. batch: identifies the keys that decrypt batch tokens."""

    def __init__(self, batch: BatchTokens) -> None:
        self._batch = batch

    def put(
        self, call: Call, txn: Transaction, admitted: Admitted, operation: Operation, *, same_for_siblings: bool
    ) -> None:
        """Cache a decision that depends only on the token, path and operation.

        Whether a write is a create or an update is checked on every hit. same_for_siblings: the decision is the same
        for all sibling paths, so one entry covers the folder.
        """
        request, route, entry = call.request, admitted.route, admitted.known.entry
        if request.wrap_ttl_s or (route.spec.writes and not request.operation.writes):
            return
        if call.settled is not None:  # a resumed request has no token, so its decision must not be reusable
            return
        if call.guarded or route.mount is None or entry.num_uses or entry.bound_cidrs:
            return
        blank = msgspec.structs.replace(
            admitted.context,
            data={},
            remote_address="",
            certificates=(),
            compute=inline,
            allows=nothing_allowed,
            check_effect=None,
            make_password=no_password,
            elsewhere=nobody,
        )
        admitted = Admitted(admitted.known, msgspec.structs.replace(route, data={}, ignored=()), blank)
        defaults = route.data if not request.data else _defaults(request, route)
        path = _folder(request.path) if same_for_siblings else request.path
        txn.cache_put(
            _decision_key(self.token_key(request.token), request, operation, path),
            CachedDecision(admitted, operation, call.namespace_path, call.trail.audit_context(), defaults),
        )

    def find(
        self, request: Request, txn: Transaction, token: Hashable, now: datetime, operation: Operation = Operation.READ
    ) -> CachedDecision | None:
        """Return the cached decision for an equal request, if it is still valid.

        token: the result of `token_key`. operation: the effective operation.
        """
        if request.wrap_ttl_s:
            return None
        cached: CachedDecision | None = None
        if operation is not Operation.LIST:
            cached = txn.cache_get(_decision_key(token, request, operation, _folder(request.path)))
        if cached is None:
            cached = txn.cache_get(_decision_key(token, request, operation, request.path))
        elif cached.admitted.known.ends > now:
            try:
                cached = cached.for_sibling(split(request.path, request.operation)[-1])
            except InvalidArgument:
                return None
        return None if cached is None or cached.admitted.known.ends <= now else cached

    def put_response(
        self,
        request: Request,
        txn: Transaction,
        token: Hashable,
        cached: CachedDecision,
        response: Response,
        since: int,
    ) -> None:
        """Cache the response to a read without parameters, if the engine marked it as cacheable.

        since: the number of cached values that the transaction had used before this request.
        """
        stored, known, route = response.stored, cached.admitted.known, cached.admitted.route
        if stored is None or response.data is None:
            return
        member = response.data[stored.name]
        if isinstance(member, StoredJson) and len(member.text) > LARGE_RECORD_BYTES:
            return  # cache hits are served without yielding
        blank = msgspec.structs.replace(response, data={**response.data, stored.name: None}, stored=None)
        ends = known.ends if stored.ends is None else min(known.ends, stored.ends)
        key = txn.physical(f"{txn.view(route.view_prefix).prefix}/{stored.path}")
        entry = CachedResponse(blank, stored.name, key, cached.audit_context, route.mount_type, ends)
        txn.cache_put_result(_response_key(token, request), entry, since)

    def find_responses(
        self, requests: Sequence[Request], txn: Transaction, now: datetime
    ) -> Sequence[CachedResponse | None]:
        """Return the cached response for each request, or None on a miss."""
        results: list[CachedResponse | None] = []
        token, name = None, None
        for request in requests:
            cached: CachedResponse | None = None
            if _is_cacheable(request):
                if request.token != token:
                    token, name = request.token, self.token_key(request.token)
                cached = txn.cache_get(_response_key(name, request))
            results.append(None if cached is None or cached.ends <= now else cached)
        return results

    def response_key(self, request: Request) -> Hashable:
        """Return the response cache key of a read, or None if the read is not cacheable."""
        return _response_key(self.token_key(request.token), request) if _is_cacheable(request) else None

    def token_key(self, token: str) -> Hashable:
        """Return a token's cache key: its hash and, for a batch token, the identity of the keys that decrypt it."""
        name = hashlib.sha256(token.encode(errors="surrogatepass")).digest()
        return (name, self._batch.fence) if token.startswith(BATCH_PREFIX) else name


def is_plain_read(request: Request) -> bool:
    """Return whether the request is a read without parameters or a request id."""
    return not request.data and request.request_id is None and request.operation is Operation.READ


def _is_cacheable(request: Request) -> bool:
    return request.as_stored and is_plain_read(request) and not request.wrap_ttl_s


def _defaults(request: Request, route: Route) -> Mapping[str, Any] | None:
    """Return the parameter values of an equal request that sends none, or None if some are required."""
    try:
        bare = msgspec.structs.replace(request, data={})
        return parse_parameters(bare, route.spec.fields, route.endpoint, free_form=route.spec.free_form)[0]
    except InvalidArgument:
        return None


def _decision_key(token: Hashable, request: Request, operation: Operation, path: str) -> Hashable:
    return token, request.operation, operation, request.namespace, path, request.needs


def _folder(path: str) -> str:
    """Return the path up to its last slash.

    Only list paths end in a slash, so the result cannot collide with a path.
    """
    return path[: path.rfind("/") + 1]


def _sibling(path: str, name: str) -> str:
    return _folder(path) + name


def _response_key(token: Hashable, request: Request) -> Hashable:
    return token, request.namespace, request.path, request.needs
