"""Control groups: requests that wait for approval by other users, as in Vault Enterprise.

The request is stored under a wrapping token. Unwrapping runs it, against the state and the policies at that time.

It runs as the original requester, in the transaction that unwraps it. The audit log shows both requests under one id.
Rejected: storing the response (a write would precede its approval, and a secret would be stale).
"""

from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from holdfast.common import json_codec
from holdfast.core import response_codec
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.external_groups import memberships_of
from holdfast.core.mounts import read_forms
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Operation, Response
from holdfast.core.policy.approval_secrets import SecretState
from holdfast.core.policy.conditions import Factor
from holdfast.core.request import Precondition, Request
from holdfast.core.tokens import AuthenticatedToken, tokens_prefix
from holdfast.core.tokens.store import address_allowed, effective_expiration, entry_at
from holdfast.core.wrapping import store
from holdfast.core.wrapping.store import Wrapped
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.decoding import decode_record
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction


class Approval(msgspec.Struct, frozen=True, kw_only=True):
    """One entity's approval. groups: the names and IDs of its groups at the time of approval."""

    entity_id: str
    entity_name: str
    groups: frozenset[str]


class Denial(msgspec.Struct, frozen=True, kw_only=True):
    """One approver's refusal. The request stays until it expires, so that its requester can learn why."""

    entity_id: str
    entity_name: str
    reason: str


class PendingRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request that awaits approval.

    data: the parameters, as JSON.
    token: the hash of the requester's token.
    namespace: the path of that token's namespace.
    factors: the required approvals.
    methods: the MFA methods that the request has passed.
    node: the ID of the node that the request targets; empty for a cluster-wide request.
    """

    operation: Operation
    path: str
    within: str
    data: bytes
    needs: str
    vault_api: bool = msgspec.field(name="lenient")
    token: str
    namespace: str
    entity_id: str
    entity_name: str
    factors: tuple[Factor, ...]
    methods: frozenset[str]
    approvals: tuple[Approval, ...] = ()
    node: str = ""
    ignore_unknown: bool = False
    reason: str = ""
    """The requester's own words."""
    secret: SecretState | None = None
    """The KV secret that the request would change, as it was when the request was made."""
    denial: Denial | None = None
    precondition: Precondition | None = None

    @property
    def approved(self) -> bool:
        """Whether the request has enough approvals."""
        return self.denial is None and self.satisfies(self.factors, ())

    def check_not_denied(self) -> None:
        """Raise FailedPrecondition if an approver has denied the request."""
        if self.denial is not None:
            raise FailedPrecondition("an approver has denied this request, so it cannot run")

    def satisfies(self, factors: Sequence[Factor], methods: Collection[str]) -> bool:
        """Return whether the request has the given approvals and has passed the given MFA methods."""
        return self.methods.issuperset(methods) and all(self.count_approvals(one) >= one.approvals for one in factors)

    def count_approvals(self, factor: Factor) -> int:
        """Return the number of approvals by members of a factor's groups."""
        return sum(not factor.groups.isdisjoint(approval.groups) for approval in self.approvals)

    def request(self, unwrapping: Request) -> Request:
        """Rebuild the original request, with the ID and client address of the request that unwraps it."""
        return msgspec.structs.replace(
            unwrapping,
            operation=self.operation,
            path=self.path,
            namespace=self.within,
            data=json_codec.loads(self.data),
            needs=self.needs,
            vault_api=self.vault_api,
            ignore_unknown=self.ignore_unknown,
            has_final_slash=False,
            keeps_restrictions=False,
            precondition=self.precondition,
            token="",
            request_id=None,
            wrap_ttl_s=0,
            mfa=(),
        )

    def __repr__(self) -> str:
        return f"<PendingRequest {self.operation} approvals={len(self.approvals)}>"


class ApprovedRequest(NamedTuple):
    """A request that is being unwrapped."""

    request: PendingRequest
    wrapping_token: AuthenticatedToken


def decode_pending_request(waiting: bytes) -> PendingRequest:
    """Decode a stored pending request. Raises BadRecord."""
    return decode_record(waiting, PendingRequest, "a pending request's record")


async def load_pending_request(txn: Transaction, wrapped: Wrapped) -> PendingRequest:
    """Return the pending request under a wrapping token, with only the approvals that still count. Raises BadRecord.

    Entities that were merged since count once, and cannot approve a request that one of them made. Approvals by
    disabled or deleted entities are dropped, and an approval counts only for the groups that its entity is still in.
    """
    waiting = decode_pending_request(wrapped.waiting)
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    if scope is None:
        return waiting
    directory, valid = Directory(txn.view(identity_prefix(scope))), dict[str, Approval]()
    requester = await directory.moved(waiting.entity_id)
    for one in waiting.approvals:
        entity = await directory.moved(one.entity_id)
        if entity is None or entity.disabled or entity.removed:
            continue
        if requester is None or entity.id != requester.id:
            groups = (await memberships_of(directory, entity)).current
            current = {name for group in groups for name in (group.id, group.name)}
            valid[entity.id] = msgspec.structs.replace(one, entity_id=entity.id, groups=one.groups & current)
    requester_id = waiting.entity_id if requester is None else requester.id
    return msgspec.structs.replace(waiting, entity_id=requester_id, approvals=tuple(valid.values()))


async def requester_token(
    txn: Transaction, waiting: PendingRequest, remote_address: str, now: datetime
) -> AuthenticatedToken:
    """Return the requester's token. Raises FailedPrecondition if it is no longer valid from this address."""
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    if scope is not None:
        view, mounted = txn.view(tokens_prefix(scope)), (await mount_table(txn, scope)).auth_uuids
        entry = await entry_at(view, waiting.token)
        expires_at = now if entry is None else await effective_expiration(view, entry, mounted)
        if entry is not None and expires_at > now and address_allowed(entry, remote_address):
            return AuthenticatedToken(waiting.token, entry, scope, expires_at=expires_at)
    raise FailedPrecondition(
        "the requester's token has expired, was revoked or cannot be used from this address: send the original"
        " request again"
    )


async def defer(
    txn: Transaction,
    request: Request,
    token: AuthenticatedToken,
    factors: Sequence[Factor],
    methods: Collection[str],
    *,
    scope: Scope,
    path: str,
    node: str,
    secret: SecretState | None,
    waits_s: int,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> Response:
    """Store a request for approval instead of running it, and return a response with its wrapping token.

    scope, path: the request's target. node: the target node's ID, if any. Raises FailedPrecondition.
    """
    if not token.hash or token.identity is None:
        raise FailedPrecondition(
            "this request requires approval, so the requester must be identifiable: use a service token that"
            " has an entity, from a login"
        )
    if request.needs not in ("", *read_forms.FORMS):
        raise FailedPrecondition(
            "this request requires approval, which this call does not support: send it by path, for example"
            " with `holdfast read`, and unwrap the response once it is approved",
            details={"ask": "by path"},
        )
    if await txn.feature_level() < FeatureLevel.V0_10:  # the previous release would drop both
        secret = None
        if request.precondition is not None:
            raise FailedPrecondition(
                "the precondition cannot wait for approval yet: compare the object yourself, and write without one",
                details={"precondition": "unchecked"},
            )
    waiting = PendingRequest(
        operation=request.operation,
        path=request.path,
        within=request.namespace,
        data=json_codec.dumps(request.data).encode(errors="surrogatepass"),
        needs="",
        vault_api=request.vault_api,
        ignore_unknown=request.ignore_unknown,
        token=token.hash,
        namespace=token.scope.path,
        entity_id=token.identity.entity_id,
        entity_name=token.identity.subject.name,
        factors=tuple(factors),
        methods=frozenset(methods),
        node=node,
        secret=secret,
        precondition=request.precondition,
    )
    wrapped = Wrapped(
        answer=response_codec.encode(Response()),
        path=path,
        created=now,
        ttl_s=min(waits_s, request.wrap_ttl_s or waits_s),
        waiting=msgspec.msgpack.encode(waiting),
    )
    held = await store.store_under_new_token(txn, wrapped, scope=scope, now=now, random_bytes=random_bytes)
    if not request.vault_api:
        marks = {
            "awaits_approval": True,
            "namespace": scope.path.removeprefix(f"{request.namespace.strip('/')}/"),  # relative to the client's
            "operation": request.operation.value,
            "factors": describe_factors(waiting),
        }
        return Response(wrap_info={**(held.wrap_info or {}), **marks})
    if request.wrap_ttl_s:  # otherwise, neither the client nor the audit log could tell it from a wrapped response
        return Response(wrap_info={**(held.wrap_info or {}), "awaits_approval": True})
    return held


async def take_approved(txn: Transaction, token: AuthenticatedToken, waiting: PendingRequest) -> Response:
    """Consume a request's wrapping token, and have the core run the request. Raises FailedPrecondition."""
    waiting.check_not_denied()
    if not waiting.approved:
        raise FailedPrecondition(
            "request needs further approval: give the accessor of the wrapping token to the approvers"
            " (sys/control-group/authorize)"
        )
    await store.consume(txn, token)
    return Response(resume=ApprovedRequest(waiting, token))


def describe_factors(waiting: PendingRequest) -> list[dict[str, Any]]:
    """Return who must approve a request, and how many have."""
    return [
        {
            "name": one.name,
            "groups": sorted(one.groups),
            "required": one.approvals,
            "approvals": waiting.count_approvals(one),
        }
        for one in waiting.factors
    ]
