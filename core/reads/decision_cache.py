"""Decisions on requests, kept for equal ones until a record that they came from changes."""

from __future__ import annotations

import hashlib
from collections.abc import Hashable, Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from holdfast.cluster.raft.consensus import LARGE_RECORD_BYTES
from holdfast.core.audit.trail import Standing
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Route, members_of
from holdfast.core.namespaces import Place
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.plugin.contract import inline, no_password, nobody, nothing_allowed
from holdfast.core.request import Operation, Request, Response, StoredJson
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction


class CachedDecision(NamedTuple):
    """A decision, without what is of one request alone. operation: what the request came to. defaults: the members as
    they are for a request that brings none; None when that is not known."""

    admitted: Admitted
    operation: Operation
    place: Place
    standing: Standing
    defaults: Mapping[str, Any] | None

    def beside(self, name: str) -> CachedDecision:
        """The same decision on the path with another last segment."""
        known, route, context = self.admitted.known, self.admitted.route, self.admitted.context
        rest = list(route.fields)[-1]
        fields = {**route.fields, rest: _beside(route.fields[rest], name)}
        path, object_key = _beside(route.path, name), _beside(route.object_key, name)
        place = msgspec.structs.replace(self.place, path=_beside(self.place.path, name))
        admitted = Admitted(
            known,
            msgspec.structs.replace(route, path=path, fields=fields, object_key=object_key),
            msgspec.structs.replace(context, path=path, fields=fields),
        )
        return CachedDecision(admitted, self.operation, place, self.standing._replace(place=place), self.defaults)

    def __repr__(self) -> str:
        return "<CachedDecision>"


class CachedAnswer(NamedTuple):
    """An answer, without the member that is read anew each time: it stands under a physical key. See StoredMember."""

    response: Response
    member: str
    key: bytes
    standing: Standing
    mount_type: str
    ends: datetime

    def with_member(self, stored: bytes) -> Response:
        """The whole answer."""
        assert self.response.data is not None, "it has a member"
        data = self.response.data.copy()  # costs less than {**data, ...}
        data[self.member] = StoredJson(stored)
        return msgspec.structs.replace(self.response, data=data)

    def __repr__(self) -> str:
        return "<CachedAnswer>"


class DecisionCache:
    """See the module. batch: knows the keys that open batch tokens."""

    def __init__(self, batch: BatchTokens) -> None:
        self._batch = batch

    def keep(
        self, call: Call, txn: Transaction, admitted: Admitted, operation: Operation, *, same_beside: bool
    ) -> None:
        """Keep a decision that depends on its token, path and operation alone, and for a write on whether it makes
        something or changes it, which is looked at each time. same_beside: whether it would be decided on in the
        same way with any other last segment of the path: then one decision is kept for all of them."""
        request, route, entry = call.request, admitted.route, admitted.known.entry
        if request.wrap_ttl_s or (route.spec.writes and not request.operation.writes):
            return
        if call.settled is not None:  # a request without a token: nobody is to find what it was allowed to do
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
            make_password=no_password,
            elsewhere=nobody,
        )
        admitted = Admitted(admitted.known, msgspec.structs.replace(route, data={}, ignored=()), blank)
        defaults = route.data if not request.data else _defaults(request, route)
        path = _folder(request.path) if same_beside else request.path
        txn.keep(
            _name(self.name_of(request.token), request, operation, path),
            CachedDecision(admitted, operation, call.place, call.trail.standing(), defaults),
        )

    def find(
        self, request: Request, txn: Transaction, token: Hashable, now: datetime, operation: Operation = Operation.READ
    ) -> CachedDecision | None:
        """The decision on an equal request, if it stands. token: what `name_of` makes of it. operation: what the other
        came to."""
        if request.wrap_ttl_s:
            return None
        kept: CachedDecision | None = None
        if operation is not Operation.LIST:
            kept = txn.kept(_name(token, request, operation, _folder(request.path)))
        if kept is None:
            kept = txn.kept(_name(token, request, operation, request.path))
        elif kept.admitted.known.ends > now:
            try:
                kept = kept.beside(split(request.path, request.operation)[-1])
            except InvalidArgument:
                return None
        return None if kept is None or kept.admitted.known.ends <= now else kept

    def keep_answer(
        self, request: Request, txn: Transaction, token: Hashable, kept: CachedDecision, response: Response, since: int
    ) -> None:
        """Keep an answer to a request without members, if its engine says that it can be. since: how many kept values
        the transaction had used before the request."""
        stored, known, route = response.stored, kept.admitted.known, kept.admitted.route
        if stored is None or response.data is None:
            return
        member = response.data[stored.name]
        if isinstance(member, StoredJson) and len(member.text) > LARGE_RECORD_BYTES:
            return  # kept answers are given all at once
        blank = msgspec.structs.replace(response, data={**response.data, stored.name: None}, stored=None)
        ends = known.ends if stored.ends is None else min(known.ends, stored.ends)
        key = txn.physical(f"{txn.view(route.view_prefix).prefix}/{stored.path}")
        answer = CachedAnswer(blank, stored.name, key, kept.standing, route.mount_type, ends)
        txn.keep_result(_name_of_answer(token, request), answer, since)

    def answers(self, requests: Sequence[Request], txn: Transaction, now: datetime) -> Sequence[CachedAnswer | None]:
        """The answers to equal reads, each if it stands."""
        found: list[CachedAnswer | None] = []
        token, name = None, None
        for request in requests:
            kept: CachedAnswer | None = None
            if _may_have_answer(request):
                if request.token != token:
                    token, name = request.token, self.name_of(request.token)
                kept = txn.kept(_name_of_answer(name, request))
            found.append(None if kept is None or kept.ends <= now else kept)
        return found

    def name_of_answer(self, request: Request) -> Hashable:
        """Under which name the answer to an equal read is kept, if it is; None when it never would be."""
        return _name_of_answer(self.name_of(request.token), request) if _may_have_answer(request) else None

    def name_of(self, token: str) -> Hashable:
        """What is kept is kept under the token's hash, and for what is in the token itself under the keys that open
        it."""
        name = hashlib.sha256(token.encode(errors="surrogatepass")).digest()
        return (name, self._batch.fence) if token.startswith(BATCH_PREFIX) else name


def is_plain_read(request: Request) -> bool:
    """Whether it is a read that brings no members and no id: the answer to an equal one would do."""
    return not request.data and request.request_id is None and request.operation is Operation.READ


def _may_have_answer(request: Request) -> bool:
    return request.as_stored and is_plain_read(request) and not request.wrap_ttl_s


def _defaults(request: Request, route: Route) -> Mapping[str, Any] | None:
    """The members of an equal request that brings none; None where it must bring some."""
    try:
        bare = msgspec.structs.replace(request, data={})
        return members_of(bare, route.spec.fields, free_form=route.spec.free_form)[0]
    except InvalidArgument:
        return None


def _name(token: Hashable, request: Request, operation: Operation, path: str) -> Hashable:
    return token, request.operation, operation, request.namespace, path, request.needs


def _folder(path: str) -> str:
    """What a path begins with that differs from another one in the last segment alone. No path that is not listed ends
    like this."""
    return path[: path.rfind("/") + 1]


def _beside(path: str, name: str) -> str:
    return _folder(path) + name


def _name_of_answer(token: Hashable, request: Request) -> Hashable:
    return token, request.namespace, request.path, request.needs
