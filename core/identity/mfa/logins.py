"""Logins that take a second factor, in one step or in two.

In two: a login that was right is kept (`local/mfa/<id>` of the root, for five minutes) and answered with what is
missing; `sys/mfa/validate` goes on with it when the codes come. Both end here, with the same questions asked of the
state as it is then, so that there is one way from a login to a token.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory, is_id, new_id
from holdfast.core.identity.login import entities_of_aliases
from holdfast.core.identity.membership import groups_of
from holdfast.core.identity.mfa import factors
from holdfast.core.identity.mfa.codes import Codes, from_payload
from holdfast.core.identity.mfa.methods import enrolled
from holdfast.core.identity.mfa.settings import Enforcement, Method, Standing
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import Mount, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Login,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.policy.templates import EntityPolicies
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

KEPT_S = 300
"""How long a login waits for its second factor, in seconds."""

PENDING_PREFIX = ROOT.local("mfa")

_WARNING = (
    "A login request was issued that is subject to MFA validation. Please make sure to validate the login by sending"
    " another request to mfa/validate endpoint."
)
"""Vault's words, by which scripts know it."""

_ENROL: Mapping[str, Field] = {
    "mfa_request_id": Text("The login that waits.", required=True, secret=True),
    "mfa_method_id": Text("The method, by its id or name.", required=True),
}
_VALIDATE: Mapping[str, Field] = {
    "mfa_request_id": Text("The login that waits.", required=True, secret=True),
    "mfa_payload": Object("A list with the code, by the id or the name of its method.", required=True, secret=True),
}


class LoginAt(NamedTuple):
    """Where somebody logs in: the auth method's mount, its path and namespace, the request's path; and the codes that
    came with it. waiting: the id of the login that this goes on with, if any."""

    mount: Mount
    mount_path: str
    path: str
    scope: Scope
    codes: Codes
    waiting: str = ""

    def __repr__(self) -> str:
        return f"<LoginAt {self.mount_path}>"  # whoever knows which login waits can go on with it


class _Pending(msgspec.Struct, frozen=True, kw_only=True):
    """A login that waits. mount: the id of its auth method; path: the request's; namespace, uuid: where both are.
    entity_id: who logs in. others: the ids of that person's other entities (`Login.other_aliases`)."""

    login: Login
    mount: str
    path: str
    namespace: str
    uuid: str
    entity_id: str
    created: datetime
    others: tuple[str, ...] = ()
    format: int = FORMAT

    def ended(self, now: datetime) -> bool:
        return now >= self.created + timedelta(seconds=KEPT_S)


async def second_factor(
    txn: Transaction,
    login: Login,
    at: LoginAt,
    entity_id: str,
    identity: EntityPolicies,
    *,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> Response | None:
    """What is answered in place of a token: what is missing, or that a code is wrong. None when nothing is asked for,
    or all of it was proven. identity: what the entity gives. Raises PermissionDenied."""
    standing = await Standing.of(txn, at.scope)
    groups, who = {group.id for group in identity.subject.groups}, {entity_id}
    if any(one.entities for one in standing.enforcements()):
        entity = await Directory(txn.view(identity_prefix(at.scope))).entity(entity_id)
        who |= set() if entity is None else set(entity.merged)
    view = txn.view(identity_prefix(at.scope))
    subjects = {entity_id: (who, groups)} | await _other_subjects(Directory(view), login, at, entity_id)
    asked = [
        (one, concerned)
        for one in standing.enforcements()
        if (concerned := [id_ for id_, of in subjects.items() if one.concerns(at.mount.accessor, at.mount.type, *of)])
    ]
    if not asked:
        _done(txn, at)
        return None
    ways: dict[str, Sequence[Method]] = {}
    for one, _ in asked:
        # An enforcement in a child namespace may have the name of one above it, and both apply.
        name = f"{one.name} ({one.id})" if one.name in ways else one.name
        ways[name] = _methods(one, standing)
    if not at.codes:
        return await _kept(txn, login, at, ways, standing, list(subjects), now=now, random_bytes=random_bytes)
    # Where several entities have a factor, that of the entity which an enforcement singles out counts.
    owners = [*(id_ for ids in sorted((ids for _, ids in asked), key=len) for id_ in ids), *subjects]
    proven = set[str]()
    for name, methods in ways.items():
        if any(method.id in proven for method in methods):
            continue
        shown = [(method, code) for method in methods if (code := at.codes.of(method))]
        if not shown:
            raise PermissionDenied(
                f"permission denied: the login enforcement {name} wants a code of"
                f" {' or '.join(method.shown for method in methods) or 'a method that is gone: ask an operator'}"
            )
        method, code = shown[0]
        if not await factors.prove(view, await _owner(view, owners, method.id) or entity_id, method, code, now):
            return Response(refusal=WRONG)
        proven.add(method.id)
    _done(txn, at)
    return None


async def _other_subjects(
    directory: Directory, login: Login, at: LoginAt, entity_id: str
) -> dict[str, tuple[set[str], set[str]]]:
    """Map each other entity of the person to what enforcements may name: its entity ids and its group ids."""
    subjects = {}
    for entity in await entities_of_aliases(directory, at.mount.accessor, login.other_aliases):
        if entity.id != entity_id:
            direct, inherited = await groups_of(directory, entity.groups)
            subjects[entity.id] = {entity.id, *entity.merged}, {group.id for group in (*direct, *inherited)}
    return subjects


async def _owner(view: StorageView, entity_ids: Sequence[str], method_id: str) -> str:
    """Return the first of the entities that has a factor of a method, or "" if none has."""
    for entity_id in entity_ids:
        if await factors.load(view, entity_id, method_id) is not None:
            return entity_id
    return ""


def _done(txn: Transaction, at: LoginAt) -> None:
    if at.waiting:
        txn.view(PENDING_PREFIX).delete(at.waiting)


WRONG = "permission denied: failed to validate: the code of the second factor is wrong"


def _methods(enforcement: Enforcement, standing: Standing) -> Sequence[Method]:
    known = standing.methods
    return [known[id_][1] for id_ in enforcement.methods if id_ in known]


async def _kept(
    txn: Transaction,
    login: Login,
    at: LoginAt,
    ways: Mapping[str, Sequence[Method]],
    standing: Standing,
    entity_ids: Sequence[str],
    *,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> Response:
    """Keep a login, and say what it waits for, as Vault's `auth`. entity_ids: the login's entity, then the others."""
    id_ = new_id(random_bytes)
    pending = _Pending(
        login=login,
        mount=at.mount.uuid,
        path=at.path,
        namespace=at.scope.path,
        uuid=at.scope.uuid,
        created=now,
        entity_id=entity_ids[0],
        others=tuple(entity_ids[1:]),
    )
    view = txn.view(identity_prefix(at.scope))
    txn.view(PENDING_PREFIX).put(id_, msgspec.msgpack.encode(pending))
    constraints: dict[str, Any] = {}
    for name, methods in ways.items():
        held = {one.id for one in methods if await _owner(view, entity_ids, one.id)}
        first = sorted(methods, key=lambda one: one.id not in held)  # clients that ask for one code take the first
        constraints[name] = {"any": [await _shown(view, entity_ids, one, standing) for one in first]}
    auth: dict[str, Any] = {
        "client_token": "",
        "accessor": "",
        "policies": None,
        "token_policies": None,
        "identity_policies": None,
        "metadata": None,
        "lease_duration": 0,
        "renewable": False,
        "token_type": "",
        "orphan": False,
        "num_uses": 0,
        "entity_id": "",
        "mfa_requirement": {"mfa_request_id": id_, "mfa_constraints": constraints},
    }
    return Response(auth=auth, warnings=(_WARNING,))


async def _shown(view: StorageView, entity_ids: Sequence[str], method: Method, standing: Standing) -> dict[str, Any]:
    """A method that would do. view: the identity store."""
    shown = {"type": "totp", "id": method.id, "uses_passcode": True, "name": method.name}
    enrols = method.enrols and not await _has_one(view, entity_ids, method, standing)
    return shown | ({"self_enrollment_enabled": True} if enrols else {})


async def _has_one(view: StorageView, entity_ids: Sequence[str], method: Method, standing: Standing) -> bool:
    """Whether somebody has a factor of a method, or of one that an enforcement takes in its place: who has stolen their
    password is not to make another."""
    same = {method.id}.union(*(one.methods for one in standing.enforcements() if method.id in one.methods))
    return any([await _owner(view, entity_ids, id_) for id_ in same])


def enrolment_path() -> PathSpec:
    """`identity/mfa/method/totp/self-enroll`: open to whoever has begun to log in and has no factor yet."""
    enrol = OperationSpec(_enrol, "Make a factor while logging in.", _ENROL, in_turn=False)
    return PathSpec(
        "mfa/method/totp/self-enroll", {Operation.UPDATE: enrol}, enrol.help, tree=True, unauthenticated=True
    )


async def _enrol(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    id_ = ctx.data["mfa_request_id"]
    pending, scope = await _waiting(tree, id_, ctx.now)
    standing = await Standing.of(tree, scope)
    method = standing.method(ctx.data["mfa_method_id"])
    view = tree.view(identity_prefix(scope))
    entity = await Directory(view).moved(pending.entity_id)
    if method is None or not method.enrols or entity is None:
        raise PermissionDenied("permission denied: nobody makes a factor of this method themselves: ask an operator")
    if await _has_one(view, (entity.id, *pending.others), method, standing):
        raise PermissionDenied("permission denied: there is a factor already: its code is asked for")
    return Response(data=enrolled(view, method, entity, ctx.random_bytes))


def mfa_mounts() -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`."""
    validate = OperationSpec(_validate, "Go on with a login that waits for a second factor.", _VALIDATE, in_turn=False)
    path = PathSpec("validate", {Operation.UPDATE: validate}, validate.help, tree=True, unauthenticated=True)
    return [SystemMount("sys/mfa/", Paths("mfa", "The second factor of logins.", (path,)), Scope.shared)]


async def _validate(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    id_ = ctx.data["mfa_request_id"]
    pending, scope = await _waiting(tree, id_, ctx.now)
    mounts = (await mount_table(tree, scope)).mounts
    found = next(((path, mount) for path, mount in mounts.items() if mount.uuid == pending.mount), None)
    if found is None:
        raise PermissionDenied("permission denied: the auth method of this login is gone")
    codes = from_payload(ctx.data["mfa_payload"])
    if not codes:
        raise PermissionDenied("permission denied: mfa_payload holds no code")
    return Response(login=pending.login, login_at=LoginAt(found[1], found[0], pending.path, scope, codes, id_))


async def _waiting(txn: Transaction, id_: str, now: datetime) -> tuple[_Pending, Scope]:
    """The login that waits under an id, and its namespace. Raises InvalidArgument."""
    pending = _decoded(await txn.view(PENDING_PREFIX).get(id_)) if is_id(id_) else None
    namespaces = await stored_namespaces(txn)
    scope = None if pending is None else namespaces.scope(pending.namespace)
    if pending is None or pending.ended(now) or scope is None or scope.uuid != pending.uuid:
        raise InvalidArgument(
            "invalid request ID: no login of this mfa_request_id waits: it has waited for over five minutes, or was"
            " gone on with; log in again",
            field="mfa_request_id",
        )
    namespaces.check_open(scope)
    return pending, scope


def _decoded(record: bytes | None) -> _Pending | None:
    return decode_record(record, _Pending, "a login that waits")


async def sweep(view: StorageView, now: datetime, *, limit: int) -> int:
    """Remove up to `limit` logins that have waited in vain. view: where they are. Returns how many."""
    removed = 0
    for id_ in await view.list("", limit=10 * limit):
        pending = _decoded(await view.get(id_))
        if pending is not None and pending.ended(now):
            view.delete(id_)
            removed += 1
            if removed >= limit:
                break
    return removed
