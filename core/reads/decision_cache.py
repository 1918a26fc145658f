"""Caches the three parts of an authorized read, each until a record that it depends on changes.

A session belongs to one token. A decision belongs to a path or folder and is shared by all tokens with equal policies.
A response belongs to a path and is shared by all tokens; it is served only after a session and a decision were found.
"""

from __future__ import annotations

import enum
import hashlib
from collections.abc import Callable, Container, Hashable, Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.cluster.raft.consensus import LARGE_RECORD_BYTES
from holdfast.core.audit.entries import AuditCaller
from holdfast.core.audit.hashing import Hasher
from holdfast.core.audit.trail import AuditContext, describe_caller
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.namespaces import NamespacePath
from holdfast.core.pipeline.call import Admitted
from holdfast.core.plugin import OperationSpec
from holdfast.core.request import Operation, Request, Response, StoredJson
from holdfast.core.tokens import NOBODY, AuthenticatedToken
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.store import LONG_AGO, address_allowed
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

_DECISION_BYTES = 2000
"""The approximate size of a cached decision."""

_CACHED_SYSTEM_ROUTES = ("auth/token", "lookup-self"), ("auth/token", "renew-self")
"""The only routes of system mounts whose decisions are cached. Every service uses them."""

CacheLookup = Callable[[Hashable], Any]
"""Returns the valid value that is cached under a name, or None."""

OnAuthorized = Callable[[AuthenticatedToken, datetime], None]
"""Receives the token and the time of each request that the policies allow, including those served from a cache."""


class Tier(enum.Enum):
    """The most complete part of a read that is cached."""

    RESPONSE = enum.auto()
    DECISION = enum.auto()


class Session:
    """The data cached per token: the token, its identity, and the values that its requests derive from both.

    decision_key: equal for tokens that may share authorization decisions.
    """

    __slots__ = ("_audit_caller", "_hasher", "decision_key", "identity_policies", "token")

    def __init__(self, token: AuthenticatedToken, decision_key: Hashable) -> None:
        self.token = token
        self.decision_key = decision_key
        self.identity_policies = () if token.identity is None else token.identity.policies
        self._hasher: Hasher | None = None
        self._audit_caller: AuditCaller | None = None

    def describe(self, hasher: Hasher, token: str) -> AuditCaller:
        """Return the caller part of this token's audit entries."""
        if self._audit_caller is None or self._hasher is not hasher:
            self._audit_caller = describe_caller(
                hasher, token, self.token.entry, self.identity_policies, self.token.scope.id
            )
            self._hasher = hasher
        return self._audit_caller


_NO_SESSION = Session(NOBODY, None)
"""The stand-in for cached token data in a request without a token, which can use only unauthenticated paths."""


class SharedDecision(Redacted, frozen=True):
    """A cached authorization and routing result that all tokens with equal policies share."""

    match: MatchedPath
    namespace_path: NamespacePath
    vault_mode: bool
    auth_mounts: Container[str]
    has_sudo: bool
    audit_context: AuditContext
    for_folder: bool
    """The decision covers all siblings of the matched path."""
    spec: OperationSpec
    defaults: Mapping[str, Any] | None
    """The parameters of a request that sends none, if the request that caused the decision was one."""
    mount: object
    """Identifies the mount, its location and its settings."""
    mount_type: str

    def locate(self, path: str) -> tuple[NamespacePath, MatchedPath]:
        """Return the namespace and the match of a request path that this decision covers."""
        match, place = self.match, self.namespace_path
        if not self.for_folder:
            return place, match
        name, rest = path.rpartition("/")[2], list(match.fields)[-1]
        fields = {**match.fields, rest: _folder(match.fields[rest]) + name}
        match = msgspec.structs.replace(match, path=(*match.path[:-1], name), fields=fields)
        return NamespacePath(place.scope, _folder(place.path) + name), match

    def audit_context_for(self, session: Session, request: Request, namespace_path: NamespacePath) -> AuditContext:
        """Return the audit state of a request that this decision admits."""
        shared = self.audit_context
        if session is _NO_SESSION:
            return shared
        return AuditContext(
            shared.broker,
            shared.hasher,
            session.token.entry,
            session.identity_policies,
            namespace_path,
            shared.clear_keys,
            None if shared.hasher is None else session.describe(shared.hasher, request.token),
            shared.effects,
            shared.vault,
        )


class CachedResponse(Redacted, frozen=True):
    """A cached read response without its secret data, which is read from storage at `key` on every hit.

    mount: identifies the mount that served the response, as in `SharedDecision.mount`.
    """

    response: Response
    field: str
    key: bytes
    mount: object
    expires_at: datetime | None

    def with_field(self, stored: bytes, mount_type: str) -> Response:
        """Return the cached response with the secret data filled in, which is read from storage on every hit."""
        assert self.response.data is not None, "a cached response has data"
        data = self.response.data.copy()  # faster than {**data, ...}
        data[self.field] = StoredJson(stored)
        return msgspec.structs.replace(self.response, data=data, mount_type=mount_type)


class DecisionCache:
    """Caches authenticated tokens, authorization decisions and read responses.

    batch: identifies the keys that decrypt batch tokens.
    """

    def __init__(self, batch: BatchTokens, on_authorized: OnAuthorized) -> None:
        self._batch = batch
        self.on_authorized = on_authorized

    def put(self, admitted: Admitted, operation: Operation, *, same_for_siblings: bool) -> None:
        """Cache a decision that depends only on the token's policies, the path and operation.

        Whether a write is a create or an update is checked on every hit. same_for_siblings: the decision is the same
        for all sibling paths, so one entry covers the folder.
        """
        target, route, context = admitted.target, admitted.route, admitted.context
        call, txn, request = target.call, target.txn, target.call.request
        if request.wrap_ttl_s or (route.spec.writes and not request.operation.writes):
            return
        if call.approval is not None:  # a resumed request has no token, so its decision must not be reusable
            return
        if target.is_guarded or admitted.token.entry.num_uses:
            return
        if route.mount is None and route.endpoint not in _CACHED_SYSTEM_ROUTES:
            return
        token_key = self.token_key(request.token)
        session = txn.cache_peek(token_key) if request.token else _NO_SESSION
        if session is None or session.token is not admitted.token:
            return  # the token or its identity has changed meanwhile
        assert isinstance(target.match, MatchedPath), "an admitted request has a route"
        audit_context = call.trail.audit_context()
        if session is not _NO_SESSION:
            audit_context = audit_context._replace(token=None, identity_policies=(), audit_caller=None)
        decision = SharedDecision(
            target.match,
            target.namespace_path,
            target.vault_mode,
            context.auth_mounts,
            context.caller.sudo,
            audit_context,
            same_for_siblings,
            route.spec,
            None if request.data else route.data,
            _mount_identity(admitted),
            route.mount_type,
        )
        path = _folder(request.path) if same_for_siblings else request.path
        txn.cache_put(
            _decision_key(session, request, operation, path),
            decision,
            size_bytes=_DECISION_BYTES + 5 * len(request.path),
            without=token_key,  # every hit checks the session of its own token
        )

    def find_session(self, request: Request, lookup: CacheLookup, now: datetime) -> Session | None:
        """Return the cached data of a request's token, if the token is valid now and from the request's address.

        A token that would have to consume a use does not qualify.
        """
        if not request.token:
            return _NO_SESSION
        session: Session | None = lookup(self.token_key(request.token))
        if session is None or session.token.expires_at <= now:
            return None
        entry = session.token.entry
        if entry.num_uses or (entry.bound_cidrs and not address_allowed(entry, request.remote_address)):
            return None
        return session

    def find_tier(self, request: Request, lookup: CacheLookup) -> Tier | None:
        """Return how a single read is likely to be served in a batch; None if it must be evaluated alone.

        The response is looked up last, so that timing reveals nothing about it to an unauthorized client.
        """
        if request.operation is not Operation.READ or request.request_id is not None or request.prepared is not None:
            return None
        session = self.find_session(request, lookup, LONG_AGO)
        if session is None or (decision := find_decision(request, lookup, session)) is None:
            return None
        if is_cacheable(request) and lookup(_response_key(request)) is not None:
            return Tier.RESPONSE
        return Tier.DECISION if decision.spec.coalesces else None

    def token_key(self, token: str) -> Hashable:
        """Return the cache key of a token: its hash and, for a batch token, the identity of the keyring."""
        name = hashlib.sha256(token.encode(errors="surrogatepass")).digest()
        return (name, self._batch.fence) if token.startswith(BATCH_PREFIX) else name


def find_decision(
    request: Request, lookup: CacheLookup, session: Session, operation: Operation = Operation.READ
) -> SharedDecision | None:
    """Return the decision for a request's folder or else for its path. operation: the effective operation."""
    if request.wrap_ttl_s:
        return None
    shared: SharedDecision | None = None
    if operation is not Operation.LIST:
        shared = lookup(_decision_key(session, request, operation, _folder(request.path)))
    return shared or lookup(_decision_key(session, request, operation, request.path))


def put_response(admitted: Admitted, response: Response, since: int) -> None:
    """Cache the response to a read without parameters, if the engine marked it as cacheable.

    since: the number of cached values that the transaction had used before the handler ran. The cached response depends
        only on the values used after that, not on those that authorized the request.
    """
    stored, route, txn, request = response.stored, admitted.route, admitted.target.txn, admitted.target.call.request
    if stored is None or response.data is None or not is_plain_read(request):
        return
    if not txn.cache_admits(_response_key(request)):
        return
    secret = response.data[stored.name]
    if isinstance(secret, StoredJson) and len(secret.text) > LARGE_RECORD_BYTES:
        return  # cache hits are served without yielding
    blank = msgspec.structs.replace(response, data={**response.data, stored.name: None}, stored=None)
    key = txn.physical(f"{txn.view(route.view_prefix).prefix}/{stored.path}")
    mount = _mount_identity(admitted)
    txn.cache_put_result(_response_key(request), CachedResponse(blank, stored.name, key, mount, stored.ends), since)


def find_response(request: Request, txn: Transaction, decision: SharedDecision, now: datetime) -> CachedResponse | None:
    """Return the cached response to a read that `decision` admits, or None."""
    cached: CachedResponse | None = txn.cache_get(_response_key(request))
    if cached is None or cached.mount != decision.mount or (cached.expires_at is not None and cached.expires_at <= now):
        return None
    return cached


def is_plain_read(request: Request) -> bool:
    """Return whether the request is a read without parameters or a request id."""
    return not request.data and request.request_id is None and request.operation is Operation.READ


def is_cacheable(request: Request) -> bool:
    """Return whether the response to a request may come from the cache."""
    return request.as_stored and is_plain_read(request) and not request.wrap_ttl_s


def _decision_key(session: Session, request: Request, operation: Operation, path: str) -> Hashable:
    return session.decision_key, request.operation, operation, request.namespace, path, request.needs


def _folder(path: str) -> str:
    """Return the path up to and including its last slash, as the cache key of a decision that covers a folder.

    Only list requests have paths that end in a slash, so this key cannot equal the path of a read or a write.
    """
    return path[: path.rfind("/") + 1]


def _mount_identity(admitted: Admitted) -> object:
    """Return what a cached response depends on besides its records."""
    route = admitted.route
    return route.view_prefix, route.mount_path, route.mount, admitted.context.vault_mode


def _response_key(request: Request) -> Hashable:
    return "response", request.namespace, request.path
