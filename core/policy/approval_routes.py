"""`sys/control-group`: lists, describes, approves, denies and completes the requests of `approvals.py`.

The routes of approvers need a grant. Those below `own` need none, and serve only the requester. Another token of the
same person can see and withdraw a request, but only the token that made it can explain or complete it: a token with
fewer rights, such as one given to a job, has the same entity.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from typing import Any, NamedTuple

import msgspec

from holdfast.common import json_codec
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.names import add_names
from holdfast.core.identity_templates import Subject
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import PAGING, paced, read_page
from holdfast.core.policy.approval_secrets import OUTDATED, find_submitted, find_versions, list_changes
from holdfast.core.policy.approvals import (
    Approval,
    Denial,
    PendingRequest,
    describe_factors,
    load_pending_request,
    take_approved,
)
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken, by_accessor, tokens_prefix
from holdfast.core.tokens.store import by_hash, entry_at
from holdfast.core.wrapping import store
from holdfast.core.wrapping.store import Wrapped, wrapping_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

REASON_CHARS_MAX = 500

_ACCESSOR: Mapping[str, Field] = {
    "accessor": Text("Accessor of the wrapping token that was returned for the pending request.", required=True)
}
_REASON = {**_ACCESSOR, "reason": Text(f"One line of at most {REASON_CHARS_MAX} characters.")}
_STATUS = {
    **_ACCESSOR,
    "changes": Boolean("Return which keys of a secret would change, if the caller may read that secret."),
    "values": Boolean("Like changes, with the old and the new values."),
}


class _Stored(NamedTuple):
    """A pending request with the wrapping token and the record that hold it."""

    txn: Transaction
    token: AuthenticatedToken
    wrapped: Wrapped
    waiting: PendingRequest

    def save(self, waiting: PendingRequest) -> None:
        store.put(self.txn, self.token, msgspec.structs.replace(self.wrapped, waiting=msgspec.msgpack.encode(waiting)))


def approval_mounts() -> Sequence[SystemMount]:
    """Return the system mounts for control group requests."""
    updates = {
        "authorize": OperationSpec(_authorize, "Approve a pending request.", _ACCESSOR),
        "deny": OperationSpec(_deny, "Deny a pending request, which then never runs.", _REASON),
        "request": OperationSpec(
            _read_status, "Read a pending request's requester, target and approvals.", _STATUS, serialize=False
        ),
        "own/status": OperationSpec(_read_own_status, "Read a request that the caller made.", _STATUS, reads=True),
        "own/reason": OperationSpec(_explain, "Tell the approvers why the caller made a request.", _REASON),
        "own/withdraw": OperationSpec(_withdraw, "Delete a request that the caller made.", _ACCESSOR),
        "own/complete": OperationSpec(
            _complete, "Run an approved request of the calling token, once.", _ACCESSOR, serialize=False
        ),
    }
    lists = {
        "pending": OperationSpec(_list_pending, "List the requests that the caller made or may approve.", PAGING),
        "own": OperationSpec(_list_own, "List the pending requests that the caller made.", PAGING),
    }
    paths = [
        PathSpec(name, {operation: spec}, spec.help, tree=True, every_token=name.startswith("own"))
        for operation, specs in ((Operation.UPDATE, updates), (Operation.LIST, lists))
        for name, spec in specs.items()
    ]
    text = "Control groups: requests that require approval by other users."
    engine = Paths("control-group", text, paths, sole_routes=(*updates, *lists))
    return [SystemMount("sys/control-group/", engine, wrapping_prefix)]


async def _load(ctx: HandlerContext, tree: StorageView, *, only_own: bool = False) -> _Stored:
    assert isinstance(tree, Transaction)
    token = await by_accessor(tree.view(tokens_prefix(ctx.scope)), ctx.data["accessor"], now=ctx.now)
    authenticated = None if token is None else AuthenticatedToken(token.hash, token.entry, ctx.scope)
    wrapped = None if authenticated is None else await store.find(tree, authenticated)
    if authenticated is not None and wrapped is not None and wrapped.waiting:
        waiting = await load_pending_request(tree, wrapped)
        if not only_own or _is_requester(ctx, waiting):
            return _Stored(tree, authenticated, wrapped, waiting)
    raise InvalidArgument(
        f"no pending request {'of yours ' if only_own else ''}has this accessor: it has expired, was withdrawn, was"
        " already run or is in another namespace",
        field="accessor",
    )


async def _authorize(ctx: HandlerContext, tree: StorageView) -> Response:
    stored = await _load(ctx, tree)
    txn, _, _, waiting = stored
    subject = _require_entity(ctx)
    await _check_approver(txn, waiting, subject)
    waiting.check_not_denied()
    if await _is_outdated(stored):
        raise FailedPrecondition(OUTDATED)
    others = tuple(one for one in waiting.approvals if one.entity_id != subject.id)
    approval = Approval(entity_id=subject.id, entity_name=subject.name, groups=_group_names(subject))
    waiting = msgspec.structs.replace(waiting, approvals=(*others, approval))
    stored.save(waiting)
    return Response(data={"approved": waiting.approved})


async def _deny(ctx: HandlerContext, tree: StorageView) -> Response:
    stored = await _load(ctx, tree)
    subject = _require_entity(ctx)
    await _check_approver(stored.txn, stored.waiting, subject)
    denial = Denial(entity_id=subject.id, entity_name=subject.name, reason=_parse_reason(ctx))
    if await stored.txn.feature_level() < FeatureLevel.V0_10:  # the previous release would ignore the denial
        await store.consume(stored.txn, stored.token)
    elif stored.waiting.denial is None:
        stored.save(msgspec.structs.replace(stored.waiting, denial=denial, data=b"{}", approvals=()))
    return Response()


async def _explain(ctx: HandlerContext, tree: StorageView) -> Response:
    stored = await _load(ctx, tree, only_own=True)
    await _check_same_token(ctx, stored)
    stored.waiting.check_not_denied()
    if stored.waiting.reason or stored.waiting.approvals:
        raise FailedPrecondition("the reason cannot change once it is given or the request has an approval")
    if await stored.txn.feature_level() < FeatureLevel.V0_10:  # the previous release would drop it
        return Response(warnings=("the reason was not stored, because the cluster's upgrade is not finished",))
    stored.save(msgspec.structs.replace(stored.waiting, reason=_parse_reason(ctx)))
    return Response()


async def _withdraw(ctx: HandlerContext, tree: StorageView) -> Response:
    stored = await _load(ctx, tree, only_own=True)
    await store.consume(stored.txn, stored.token)
    return Response()


async def _complete(ctx: HandlerContext, tree: StorageView) -> Response:
    stored = await _load(ctx, tree, only_own=True)
    await _check_same_token(ctx, stored)
    return await take_approved(stored.txn, stored.token, stored.waiting)


def _parse_reason(ctx: HandlerContext) -> str:
    reason = str(ctx.data["reason"] or "").strip()
    if len(reason) > REASON_CHARS_MAX or not reason.isprintable():
        raise InvalidArgument(f"the reason must be one line of at most {REASON_CHARS_MAX} characters", field="reason")
    return reason


def _require_entity(ctx: HandlerContext) -> Subject:
    if not isinstance(subject := ctx.caller.facts, Subject):
        raise PermissionDenied("permission denied: an approver's token must have an entity; log in with an auth method")
    return subject


def _group_names(subject: Subject) -> frozenset[str]:
    return frozenset(name for group in subject.groups for name in (group.id, group.name))


async def _check_approver(txn: Transaction, waiting: PendingRequest, subject: Subject) -> None:
    """Raise PermissionDenied if the approver is the requester, is in none of the groups, or is from another namespace,
    whose groups may have the same names.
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
    if not _is_in_groups(subject, waiting):
        raise PermissionDenied("permission denied: you are not in any of the groups that can approve this request")


async def _check_same_token(ctx: HandlerContext, stored: _Stored) -> None:
    if not await _is_same_token(ctx, stored):
        raise PermissionDenied(
            "permission denied: another login of yours made this request: use that one, or send the request again"
        )


async def _is_same_token(ctx: HandlerContext, stored: _Stored) -> bool:
    if not _is_requester(ctx, stored.waiting):
        return False
    entry = await entry_at(stored.txn.view(tokens_prefix(ctx.caller.scope)), stored.waiting.token)
    return entry is not None and entry.accessor == ctx.caller.accessor


def _find_subject(ctx: HandlerContext, waiting: PendingRequest) -> Subject | None:
    """Return the caller's entity, unless it is from another namespace, which may have groups with the same names."""
    subject = ctx.caller.facts
    return subject if isinstance(subject, Subject) and ctx.caller.scope.path == waiting.namespace else None


def _is_requester(ctx: HandlerContext, waiting: PendingRequest) -> bool:
    return (subject := _find_subject(ctx, waiting)) is not None and subject.id == waiting.entity_id


def _is_in_groups(subject: Subject, waiting: PendingRequest) -> bool:
    names = _group_names(subject)
    return any(not one.groups.isdisjoint(names) for one in waiting.factors)


def _is_approver(ctx: HandlerContext, waiting: PendingRequest) -> bool:
    subject = _find_subject(ctx, waiting)
    return subject is not None and subject.id != waiting.entity_id and _is_in_groups(subject, waiting)


def _is_visible(ctx: HandlerContext, waiting: PendingRequest) -> bool:
    """Return whether the caller is the requester, is in a group that approves the request, or has a root token."""
    return ROOT_POLICY in ctx.caller.policies or _is_requester(ctx, waiting) or _is_approver(ctx, waiting)


async def _is_outdated(stored: _Stored) -> bool:
    return stored.waiting.secret is not None and await stored.waiting.secret.has_changed(stored.txn)


async def _read_status(ctx: HandlerContext, tree: StorageView) -> Response:
    return await _respond_with_status(ctx, await _load(ctx, tree))


async def _read_own_status(ctx: HandlerContext, tree: StorageView) -> Response:
    return await _respond_with_status(ctx, await _load(ctx, tree, only_own=True))


async def _respond_with_status(ctx: HandlerContext, stored: _Stored) -> Response:
    data, waiting = await _describe(ctx, stored), stored.waiting
    if (ctx.data["changes"] or ctx.data["values"]) and data.get("keys") is not None and waiting.secret is not None:
        submitted = find_submitted(waiting.secret, stored.wrapped.path, json_codec.loads(waiting.data)) or {}
        data["changes"] = await list_changes(
            ctx, waiting.secret, waiting.operation, submitted, with_values=bool(ctx.data["values"])
        )
    return Response(data=data)


async def _list_pending(ctx: HandlerContext, tree: StorageView) -> Response:
    return await _list(ctx, tree, _is_visible)


async def _list_own(ctx: HandlerContext, tree: StorageView) -> Response:
    return await _list(ctx, tree, _is_requester)


async def _list(
    ctx: HandlerContext, tree: StorageView, shows: Callable[[HandlerContext, PendingRequest], bool]
) -> Response:
    assert isinstance(tree, Transaction)
    token_store, visible = tree.view(tokens_prefix(ctx.scope)), dict[str, Any]()
    async for token_hash, wrapped in store.scan_pending(tree, ctx.scope):
        token = await by_hash(token_store, token_hash, now=ctx.now)
        if token is not None and shows(ctx, waiting := await load_pending_request(tree, wrapped)):
            stored = _Stored(tree, AuthenticatedToken(token.hash, token.entry, ctx.scope), wrapped, waiting)
            visible[token.entry.accessor] = await _describe(ctx, stored)
    page = await read_page(paced(sorted(key for key in visible if key > ctx.data["after"])), ctx.data["limit"])
    key_info = {accessor: visible[accessor] for accessor in page.keys}
    return Response(data={"keys": page.keys, "key_info": key_info}, warnings=page.warnings)


async def _describe(ctx: HandlerContext, stored: _Stored) -> dict[str, Any]:
    """Describe a pending request without its values, which may be secret."""
    txn, _, wrapped, waiting = stored
    requester = {"id": waiting.entity_id, "name": waiting.entity_name}
    approvers = [{"entity_id": one.entity_id, "entity_name": one.entity_name} for one in waiting.approvals]
    state = await _find_state(stored)
    is_open = state in ("waiting", "approved")
    description = {
        "approved": waiting.approved,
        "state": state,
        "request_path": wrapped.path,
        "request_operation": waiting.operation.value,
        "request_entity": requester,
        "request_node": waiting.node,
        "authorizations": approvers,
        "creation_time": rfc3339(wrapped.created),
        "expire_time": rfc3339(wrapped.created + timedelta(seconds=wrapped.ttl_s)),
        "factors": describe_factors(waiting),
    }
    home = (await stored_namespaces(txn)).scope(waiting.namespace) or ctx.scope
    await add_names(txn, ctx.caller.scope, home, [requester], id_field="id")
    await add_names(txn, ctx.caller.scope, home, approvers)
    if not _is_visible(ctx, waiting):
        return description
    denials = [] if waiting.denial is None else [msgspec.structs.asdict(waiting.denial)]
    await add_names(txn, ctx.caller.scope, home, denials)
    subject, is_approver = _find_subject(ctx, waiting), _is_approver(ctx, waiting)
    has_approved = subject is not None and any(one.entity_id == subject.id for one in waiting.approvals)
    actions = {
        "approve": is_approver and state == "waiting" and not has_approved,
        "deny": is_approver and is_open,
        "complete": state == "approved" and await _is_same_token(ctx, stored),
        "withdraw": _is_requester(ctx, waiting),
    }
    return {
        **description,
        **({} if denials else _describe_parameters(waiting, wrapped.path)),
        "reason": waiting.reason,
        "denial": next(iter(denials), None),
        "actions": [name for name, is_offered in actions.items() if is_offered],
    }


async def _find_state(stored: _Stored) -> str:
    if stored.waiting.denial is not None:
        return "denied"
    if await _is_outdated(stored):
        return "outdated"
    return "approved" if stored.waiting.approved else "waiting"


def _describe_parameters(waiting: PendingRequest, path: str) -> dict[str, Any]:
    """Return the names of a secret's submitted keys and of the other parameters, and the versions that are selected."""
    parameters = json_codec.loads(waiting.data)
    submitted = find_submitted(waiting.secret, path, parameters)
    is_versioned = waiting.secret is not None and waiting.secret.is_versioned
    names = set(parameters)
    if submitted is not None:
        names = names - {"data"} if is_versioned else set()
    return {
        "keys": None if submitted is None else sorted(submitted),
        "parameters": sorted(names),
        "versions": find_versions(waiting.secret, parameters),
    }
