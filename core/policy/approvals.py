"""Control groups: requests that wait for approval by other users, as in Vault Enterprise.

The request is stored under a wrapping token. Unwrapping runs it, against the state and the policies at that time.

It runs as the original requester, in the transaction that unwraps it. The audit log shows both requests under one id.
Rejected: storing the response (a write would precede its approval, and a secret would be stale); showing approvers the
data (it may be the secret).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple

import msgspec

from holdfast.common import json_codec
from holdfast.core import response_codec
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.external_groups import memberships_of
from holdfast.core.identity_templates import Subject
from holdfast.core.mounts import read_forms
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import PAGING, paced, read_page
from holdfast.core.policy.conditions import Factor
from holdfast.core.request import Request
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken, by_accessor, tokens_prefix
from holdfast.core.tokens.store import address_allowed, by_hash, effective_expiration, entry_at
from holdfast.core.wrapping import store
from holdfast.core.wrapping.store import Wrapped, wrapping_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

_ACCESSOR: Mapping[str, Field] = {
    "accessor": Text("Accessor of the wrapping token that was returned for the pending request.", required=True)
}


class Approval(msgspec.Struct, frozen=True, kw_only=True):
    """One entity's approval. groups: the names and IDs of its groups at the time of approval."""

    entity_id: str
    entity_name: str
    groups: frozenset[str]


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

    @property
    def approved(self) -> bool:
        """Whether the request has enough approvals."""
        return self.satisfies(self.factors, ())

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
    )
    wrapped = Wrapped(
        answer=response_codec.encode(Response()),
        path=path,
        created=now,
        ttl_s=min(waits_s, request.wrap_ttl_s or waits_s),
        waiting=msgspec.msgpack.encode(waiting),
    )
    held = await store.store_under_new_token(txn, wrapped, scope=scope, now=now, random_bytes=random_bytes)
    if request.wrap_ttl_s:  # otherwise, neither the client nor the audit log could tell it from a wrapped response
        return Response(wrap_info={**(held.wrap_info or {}), "awaits_approval": True})
    return held


def approval_mounts() -> Sequence[SystemMount]:
    """Return the system mounts for approving control group requests."""
    authorize = OperationSpec(_authorize, "Approve a pending request.", _ACCESSOR)
    status = OperationSpec(
        _read_status, "Read a pending request's requester, target and approvals.", _ACCESSOR, serialize=False
    )
    paths = [
        PathSpec(name, {Operation.UPDATE: one}, one.help, tree=True)
        for name, one in (("authorize", authorize), ("request", status))
    ]
    listing = OperationSpec(_list_pending, "List the pending requests that the caller made or may approve.", PAGING)
    paths.append(PathSpec("pending", {Operation.LIST: listing}, "The requests that await approval.", tree=True))
    return [
        SystemMount(
            "sys/control-group/",
            Paths(
                "control-group",
                "Control groups: requests that require approval by other users.",
                paths,
                sole_routes=("authorize", "pending", "request"),
            ),
            wrapping_prefix,
        )
    ]


async def _load_pending(
    ctx: HandlerContext, tree: StorageView
) -> tuple[Transaction, AuthenticatedToken, Wrapped, PendingRequest]:
    assert isinstance(tree, Transaction)
    token = await by_accessor(tree.view(tokens_prefix(ctx.scope)), ctx.data["accessor"], now=ctx.now)
    authenticated = None if token is None else AuthenticatedToken(token.hash, token.entry, ctx.scope)
    wrapped = None if authenticated is None else await store.find(tree, authenticated)
    if authenticated is None or wrapped is None or not wrapped.waiting:
        raise InvalidArgument(
            "no pending request has this accessor: it has expired, was already run or is in another namespace",
            field="accessor",
        )
    return tree, authenticated, wrapped, await load_pending_request(tree, wrapped)


async def _authorize(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, token, wrapped, waiting = await _load_pending(ctx, tree)
    subject = ctx.caller.facts
    if not isinstance(subject, Subject):
        raise PermissionDenied("permission denied: an approver's token must have an entity; log in with an auth method")
    await _check_approver(txn, waiting, subject)
    group_names = _group_names(subject)
    if all(one.groups.isdisjoint(group_names) for one in waiting.factors):
        raise PermissionDenied("permission denied: you are not in any of the groups that can approve this request")
    others = tuple(one for one in waiting.approvals if one.entity_id != subject.id)
    approval = Approval(entity_id=subject.id, entity_name=subject.name, groups=group_names)
    waiting = msgspec.structs.replace(waiting, approvals=(*others, approval))
    store.put(txn, token, msgspec.structs.replace(wrapped, waiting=msgspec.msgpack.encode(waiting)))
    return Response(data={"approved": waiting.approved})


def _group_names(subject: Subject) -> frozenset[str]:
    return frozenset(name for group in subject.groups for name in (group.id, group.name))


async def _check_approver(txn: Transaction, waiting: PendingRequest, subject: Subject) -> None:
    """Raise PermissionDenied if the approver is the requester, or is from another namespace, whose groups may have the
    same names.
    """
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    directory = None if scope is None else Directory(txn.view(identity_prefix(scope)))
    if directory is None or await directory.entity(subject.id) is None:
        raise PermissionDenied(
            "permission denied: the approver must have logged in to the same namespace as the requester"
        )
    requester = await directory.moved(waiting.entity_id)
    if requester is None or requester.id == subject.id:
        raise PermissionDenied("permission denied: you cannot approve your own request")


async def _read_status(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    _, _, wrapped, waiting = await _load_pending(ctx, tree)
    return Response(data=await _describe(tree, wrapped, waiting))


async def _list_pending(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    token_store, visible = tree.view(tokens_prefix(ctx.scope)), dict[str, Any]()
    async for token_hash, wrapped in store.scan_pending(tree, ctx.scope):
        token = await by_hash(token_store, token_hash, now=ctx.now)
        if token is not None and _is_visible(ctx, waiting := await load_pending_request(tree, wrapped)):
            visible[token.entry.accessor] = await _describe(tree, wrapped, waiting)
    page = await read_page(paced(sorted(key for key in visible if key > ctx.data["after"])), ctx.data["limit"])
    key_info = {accessor: visible[accessor] for accessor in page.keys}
    return Response(data={"keys": page.keys, "key_info": key_info}, warnings=page.warnings)


def _is_visible(ctx: HandlerContext, waiting: PendingRequest) -> bool:
    """Return whether the caller is the requester, is in a group that approves the request, or has a root token."""
    subject = ctx.caller.facts
    if ROOT_POLICY in ctx.caller.policies:
        return True
    if not isinstance(subject, Subject) or ctx.caller.scope.path != waiting.namespace:
        return False  # another namespace may have groups with the same names
    group_names = _group_names(subject)
    return subject.id == waiting.entity_id or any(not one.groups.isdisjoint(group_names) for one in waiting.factors)


async def _describe(txn: Transaction, wrapped: Wrapped, waiting: PendingRequest) -> dict[str, Any]:
    """Describe a pending request without its parameters, which may be secret."""
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    requester = None if scope is None else await Directory(txn.view(identity_prefix(scope))).moved(waiting.entity_id)
    removed = {"removed": True} if requester is not None and requester.removed else {}
    return {
        "approved": waiting.approved,
        "request_path": wrapped.path,
        "request_operation": waiting.operation.value,
        "request_entity": {"id": waiting.entity_id, "name": waiting.entity_name, **removed},
        "request_node": waiting.node,
        "authorizations": [{"entity_id": one.entity_id, "entity_name": one.entity_name} for one in waiting.approvals],
        "creation_time": rfc3339(wrapped.created),
        "expire_time": rfc3339(wrapped.created + timedelta(seconds=wrapped.ttl_s)),
        "factors": [
            {
                "name": one.name,
                "groups": sorted(one.groups),
                "required": one.approvals,
                "approvals": waiting.count_approvals(one),
            }
            for one in waiting.factors
        ],
    }
