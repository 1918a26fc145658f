"""Requests that wait until others have approved them, as Vault's control groups: kept wrapped, and done when they are
unwrapped, with the state and the policies as they are then.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline import response_codec
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.policy.conditions import Factor
from holdfast.core.policy.templates import Subject
from holdfast.core.request import Request
from holdfast.core.tokens import Known, named, tokens_prefix
from holdfast.core.tokens.store import end_of, entry_at, from_bound
from holdfast.core.wrapping import store
from holdfast.core.wrapping.store import Wrapped, wrapping_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

_ACCESSOR: Mapping[str, Field] = {
    "accessor": Text("Of the wrapping token that the request was answered with.", required=True)
}


class Approval(msgspec.Struct, frozen=True, kw_only=True):
    """Somebody has approved. groups: the names and ids of those that they were in then."""

    entity_id: str
    entity_name: str
    groups: frozenset[str]


class Waiting(msgspec.Struct, frozen=True, kw_only=True):
    """A request that waits. data: JSON. token: the hash of the token that asked, namespace: the path of its namespace.
    factors: the approvals that it waits for. methods: of the second factors that it came with. node: the id of the one
    node that it is about; empty for a request to the cluster."""

    operation: Operation
    path: str
    within: str
    data: bytes
    needs: str
    lenient: bool
    token: str
    namespace: str
    entity_id: str
    entity_name: str
    factors: tuple[Factor, ...]
    methods: frozenset[str]
    approvals: tuple[Approval, ...] = ()
    node: str = ""

    @property
    def approved(self) -> bool:
        """Whether enough have."""
        return self.settles(self.factors, ())

    def settles(self, factors: Sequence[Factor], methods: Collection[str]) -> bool:
        """Whether it has what rules want: approvals, and second factors."""
        return self.methods.issuperset(methods) and all(
            sum(not one.groups.isdisjoint(approval.groups) for approval in self.approvals) >= one.approvals
            for one in factors
        )

    def request(self, unwrapping: Request) -> Request:
        """It as it was asked, under the id and from the address of that which unwraps it."""
        return msgspec.structs.replace(
            unwrapping,
            operation=self.operation,
            path=self.path,
            namespace=self.within,
            data=json_codec.loads(self.data),
            needs=self.needs,
            lenient=self.lenient,
            token="",
            request_id=None,
            wrap_ttl_s=0,
            mfa=(),
            leave=False,
        )

    def __repr__(self) -> str:
        return f"<Waiting {self.operation} approvals={len(self.approvals)}>"


def decoded(waiting: bytes) -> Waiting:
    """A request as it is stored. Raises Corruption."""
    return decode_record(waiting, Waiting, "a request that waits")


async def waiting_in(txn: Transaction, kept: Wrapped) -> Waiting:
    """The request that is kept. Entities that were merged since are one: they approve once, and nothing that one of
    them has asked for. Nor does what somebody approved count once they are disabled or gone. Raises Corruption."""
    waiting = decoded(kept.waiting)
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    if scope is None:
        return waiting
    home, found = Directory(txn.view(identity_prefix(scope))), dict[str, Approval]()
    asked = await home.moved(waiting.entity_id)
    for one in waiting.approvals:
        entity = await home.moved(one.entity_id)
        if entity is not None and not entity.disabled and (asked is None or entity.id != asked.id):
            found[entity.id] = msgspec.structs.replace(one, entity_id=entity.id)
    return msgspec.structs.replace(waiting, approvals=tuple(found.values()))


async def who_asked(txn: Transaction, waiting: Waiting, remote_address: str, now: datetime) -> Known:
    """The token that asked for it. Raises FailedPrecondition when it has ended."""
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    if scope is not None:
        view, mounted = txn.view(tokens_prefix(scope)), (await mount_table(txn, scope)).auth_uuids
        entry = await entry_at(view, waiting.token)
        ends = now if entry is None else await end_of(view, entry, mounted)
        if entry is not None and ends > now and from_bound(entry, remote_address):
            return Known(waiting.token, entry, scope, ends=ends)
    raise FailedPrecondition("the token that asked for this has ended, or may not be used from here: ask again")


async def defer(
    txn: Transaction,
    request: Request,
    known: Known,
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
    """Keep a request in place of doing it; the answer has the token that it can be had with. scope, path: what it is
    about. node: see Waiting. Raises FailedPrecondition."""
    if not known.hash or known.identity is None:
        raise FailedPrecondition(
            "this takes the approval of others, who have to know who asks: use a service token of somebody who has"
            " logged in"
        )
    if request.needs:
        raise FailedPrecondition(
            "this takes the approval of others, and this call cannot wait for it: ask by path, as with `holdfast read`,"
            " and unwrap the answer once it is approved",
            details={"ask": "by path"},
        )
    waiting = Waiting(
        operation=request.operation,
        path=request.path,
        within=request.namespace,
        data=json_codec.dumps(request.data).encode(errors="surrogatepass"),
        needs=request.needs,
        lenient=request.lenient,
        token=known.hash,
        namespace=known.scope.path,
        entity_id=known.identity.entity_id,
        entity_name=known.identity.subject.name,
        factors=tuple(factors),
        methods=frozenset(methods),
        node=node,
    )
    kept = Wrapped(
        answer=response_codec.encode(Response()),
        path=path,
        created=now,
        ttl_s=min(waits_s, request.wrap_ttl_s or waits_s),
        waiting=msgspec.msgpack.encode(waiting),
    )
    return await store.keep(txn, kept, scope=scope, now=now, random_bytes=random_bytes)


def approval_mounts() -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`."""
    authorize = OperationSpec(_authorize, "Approve a request that waits.", _ACCESSOR)
    look = OperationSpec(_look, "Who asks for what, and who has approved.", _ACCESSOR, in_turn=False)
    paths = [
        PathSpec(name, {Operation.UPDATE: one}, one.help, tree=True)
        for name, one in (("authorize", authorize), ("request", look))
    ]
    return [SystemMount("sys/control-group/", Paths("control-group", "Approval by others.", paths), wrapping_prefix)]


async def _found(ctx: HandlerContext, tree: StorageView) -> tuple[Transaction, Known, Wrapped, Waiting]:
    assert isinstance(tree, Transaction)
    token = await named(tree.view(tokens_prefix(ctx.scope)), ctx.data["accessor"], now=ctx.now)
    known = None if token is None else Known(token.hash, token.entry, ctx.scope)
    kept = None if known is None else await store.find(tree, known)
    if known is None or kept is None or not kept.waiting:
        raise InvalidArgument("no request of this accessor waits: it has ended, or was done", field="accessor")
    return tree, known, kept, await waiting_in(tree, kept)


async def _authorize(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, token, kept, waiting = await _found(ctx, tree)
    subject = ctx.caller.facts
    if not isinstance(subject, Subject):
        raise PermissionDenied("permission denied: the token has no entity, and who approves has to be known: log in")
    await _check_another(txn, waiting, subject)
    own = frozenset(name for group in subject.groups for name in (group.id, group.name))
    if all(one.groups.isdisjoint(own) for one in waiting.factors):
        raise PermissionDenied("permission denied: you are in none of the groups that may approve this")
    others = tuple(one for one in waiting.approvals if one.entity_id != subject.id)
    approval = Approval(entity_id=subject.id, entity_name=subject.name, groups=own)
    waiting = msgspec.structs.replace(waiting, approvals=(*others, approval))
    store.put(txn, token, msgspec.structs.replace(kept, waiting=msgspec.msgpack.encode(waiting)))
    return Response(data={"approved": waiting.approved})


async def _check_another(txn: Transaction, waiting: Waiting, subject: Subject) -> None:
    """Raise PermissionDenied when it is who asked, or somebody of another namespace: it has groups of its own, which
    may have the same names."""
    scope = (await stored_namespaces(txn)).scope(waiting.namespace)
    home = None if scope is None else Directory(txn.view(identity_prefix(scope)))
    if home is None or await home.entity(subject.id) is None:
        raise PermissionDenied("permission denied: the groups are of the namespace in which who asked has logged in")
    asked = await home.moved(waiting.entity_id)
    if asked is None or asked.id == subject.id:
        raise PermissionDenied("permission denied: nobody approves what they have asked for themselves")


async def _look(ctx: HandlerContext, tree: StorageView) -> Response:
    _, _, kept, waiting = await _found(ctx, tree)
    shown: dict[str, Any] = {
        "approved": waiting.approved,
        "request_path": kept.path,
        "request_operation": waiting.operation.value,
        "request_entity": {"id": waiting.entity_id, "name": waiting.entity_name},
        "request_node": waiting.node,
        "authorizations": [{"entity_id": one.entity_id, "entity_name": one.entity_name} for one in waiting.approvals],
    }
    return Response(data=shown)
