"""Caches the two parts of an authorization, each until a record that it depends on changes.

A session belongs to one token. A decision belongs to a path or folder and is shared by all tokens with equal policies.
"""

import hashlib
from collections.abc import Callable, Container, Hashable, Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.audit.entries import AuditCaller
from holdfast.core.audit.hashing import Hasher
from holdfast.core.audit.trail import AuditContext
from holdfast.core.audit.vault_format import describe_caller
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.namespaces import NamespacePath
from holdfast.core.pipeline.call import Admitted
from holdfast.core.plugin import OperationSpec
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.batch_reads import BatchHandler
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import NOBODY, AuthenticatedToken
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.store import address_allowed
from holdfast.storage.redacted import Redacted

_DECISION_BYTES = 2000
"""The approximate size of a cached decision."""

_CACHED_SYSTEM_ROUTES = ("auth/token", "lookup-self"), ("auth/token", "renew-self")
"""The only routes of system mounts whose decisions are cached. Every service uses them."""

CacheLookup = Callable[[Hashable], Any]
"""Returns the valid value that is cached under a name, or None."""

OnAuthorized = Callable[[AuthenticatedToken, datetime], None]
"""Receives the token and the time of each request that the policies allow, including those served from a cache."""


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
            lapsed = () if self.token.identity is None else self.token.identity.restrictions
            self._audit_caller = describe_caller(
                hasher, token, self.token.entry, self.identity_policies, self.token.scope.id, lapsed
            )
            self._hasher = hasher
        return self._audit_caller


_NO_SESSION = Session(NOBODY, None)
"""The stand-in for cached token data in a request without a token, which can use only unauthenticated paths."""


class BatchRoute(Redacted, frozen=True, kw_only=True):
    """What a batch needs, besides the decision, to serve a read without routing it."""

    handler: BatchHandler
    path_prefix: str
    """The path up to its capture, relative to the namespace, such as `secret/data/`."""
    folder: str
    """The capture without its last segment."""
    defaults: Mapping[str, Any]
    """The parameters of a request that sends none."""
    mount_type: str
    has_rate_limits: bool

    @classmethod
    def of(cls, admitted: Admitted, handler: BatchHandler, *, has_rate_limits: bool) -> BatchRoute:
        """Return the route that an admitted read shares with its siblings."""
        route = admitted.route
        (name,) = route.fields.values()
        return cls(
            handler=handler,
            path_prefix=admitted.target.namespace_path.path.removesuffix(name),
            folder=_folder(name),
            defaults=parse({}, route.spec.fields) if admitted.target.call.request.data else route.data,
            mount_type=route.mount_type,
            has_rate_limits=has_rate_limits,
        )


class SharedDecision(Redacted, frozen=True, kw_only=True, eq=False):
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
    batch: BatchRoute | None

    def locate(self, path: str) -> tuple[NamespacePath, MatchedPath]:
        """Return the namespace and the match of a request path that this decision covers."""
        match = self.match
        place = self.namespace_path
        if not self.for_folder:
            return place, match
        name = path.rpartition("/")[2]
        rest = list(match.fields)[-1]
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


class DecisionCache:
    """Caches authenticated tokens and authorization decisions.

    batch: identifies the keys that decrypt batch tokens.
    """

    def __init__(self, batch: BatchTokens, on_authorized: OnAuthorized) -> None:
        self._batch = batch
        self.on_authorized = on_authorized

    def put(
        self, admitted: Admitted, operation: Operation, *, same_for_siblings: bool, batch: BatchRoute | None = None
    ) -> None:
        """Cache a decision that depends only on the token's policies, the path and operation.

        Whether a write is a create or an update is checked on every hit. same_for_siblings: the decision is the same
        for all sibling paths, so one entry covers the folder. Under network rules, a decision is cached only for
        batches, and for the client's host.
        """
        target = admitted.target
        request = target.call.request
        if (target.is_guarded and batch is None) or (session := self._find_sharing_session(admitted)) is None:
            return
        assert isinstance(target.match, MatchedPath), "an admitted request has a route"
        audit_context = target.call.trail.audit_context()
        if session is not _NO_SESSION:
            audit_context = audit_context._replace(token=None, identity_policies=(), audit_caller=None)
        decision = SharedDecision(
            match=target.match,
            namespace_path=target.namespace_path,
            vault_mode=target.vault_mode,
            auth_mounts=admitted.context.auth_mounts,
            has_sudo=admitted.context.caller.sudo,
            audit_context=audit_context,
            for_folder=same_for_siblings,
            spec=admitted.route.spec,
            defaults=None if request.data else admitted.route.data,
            batch=batch,
        )
        path = _folder(request.path) if same_for_siblings else request.path
        key = _decision_key(session, request, operation, path)
        token_key = self.token_key(request.token)
        target.txn.cache_put(
            (key, _host(request)) if target.is_guarded else key,
            decision,
            size_bytes=_DECISION_BYTES + 5 * len(request.path),
            without=token_key,  # every hit checks the session of its own token
        )

    def _find_sharing_session(self, admitted: Admitted) -> Session | None:
        """Return the session of an admitted request, or None if its decision must not be shared."""
        route = admitted.route
        call = admitted.target.call
        request = call.request
        if request.wrap_ttl_s or (route.spec.writes and not request.operation.writes):
            return None
        if call.approval is not None:  # a resumed request has no token, so its decision must not be reusable
            return None
        if admitted.token.entry.num_uses:
            return None
        if route.mount is None and route.endpoint not in _CACHED_SYSTEM_ROUTES:
            return None
        session: Session | None = _NO_SESSION
        if request.token:
            session = admitted.target.txn.cache_peek(self.token_key(request.token))
        if session is None or session.token is not admitted.token:
            return None  # the token or its identity has changed meanwhile
        return session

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


def find_read_decision(request: Request, lookup: CacheLookup, session: Session) -> SharedDecision | None:
    """Return the decision for the folder or the path of a batched read, from any host or else from the client's."""
    for path in (_folder(request.path), request.path):
        key = _decision_key(session, request, request.operation, path)
        decision: SharedDecision | None = lookup(key) or lookup((key, _host(request)))
        if decision is not None:
            return decision
    return None


def _host(request: Request) -> str:
    return request.remote_address.rpartition(":")[0] or request.remote_address


def _decision_key(session: Session, request: Request, operation: Operation, path: str) -> Hashable:
    return session.decision_key, request.operation, operation, request.namespace, path, request.needs


def _folder(path: str) -> str:
    """Return the path up to and including its last slash, as the cache key of a decision that covers a folder.

    Only list requests have paths that end in a slash, so this key cannot equal the path of a read or a write.
    """
    return path[: path.rfind("/") + 1]
