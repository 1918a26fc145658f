"""Login MFA, in a single phase or in two.

In two-phase MFA, a successful login is stored for five minutes (`local/mfa/<id>` in the root namespace) and returns its
MFA requirement. `sys/mfa/validate` continues it with the codes. Both forms run the same checks here against the current
state, so there is only one path from a login to a token.
"""

import itertools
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
from holdfast.core.identity.mfa.methods import enroll
from holdfast.core.identity.mfa.settings import EffectiveMfaSettings, Enforcement, Method
from holdfast.core.identity.records import Entity
from holdfast.core.identity.sites import site_of
from holdfast.core.identity_templates import EntityPolicies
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
from holdfast.core.plugin.presentation import MFA_METHOD
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

KEPT_S = 300
"""How long a pending login waits for MFA validation, in seconds."""

PENDING_PREFIX = ROOT.local("mfa")

_WARNING = (
    "A login request was issued that is subject to MFA validation. Please make sure to validate the login by sending"
    " another request to mfa/validate endpoint."
)
"""Vault's exact wording, which scripts match."""

_ENROL: Mapping[str, Field] = {
    "mfa_request_id": Text(
        "ID of the pending login, from mfa_requirement in the login response.", required=True, secret=True
    ),
    "mfa_method_id": Text("ID or name of the MFA method.", required=True, label="MFA method", refers_to=MFA_METHOD),
}
_VALIDATE: Mapping[str, Field] = {
    "mfa_request_id": Text(
        "ID of the pending login, from mfa_requirement in the login response.", required=True, secret=True
    ),
    "mfa_payload": Object(
        "Map from MFA method ID or name to a list that contains the code.", required=True, secret=True
    ),
}


class LoginOrigin(NamedTuple):
    """The origin of a login: the auth mount and its path, the request path, the namespace and the supplied MFA codes.

    waiting: the ID of the pending login that this continues, if any.
    """

    mount: Mount
    mount_path: str
    path: str
    scope: Scope
    codes: Codes
    waiting: str = ""

    def __repr__(self) -> str:
        return f"<LoginOrigin {self.mount_path}>"  # the pending login's ID is a credential


class _Pending(msgspec.Struct, frozen=True, kw_only=True):
    """A login that awaits MFA validation.

    mount: the UUID of the auth method.
    path: the login request's path.
    namespace, uuid: the path and UUID of the namespace.
    entity_id: the entity that is logging in.
    others: the IDs of the same person's other entities (`Login.other_aliases`).
    """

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


async def enforce_login_mfa(
    txn: Transaction,
    login: Login,
    at: LoginOrigin,
    entity_id: str,
    identity: EntityPolicies,
    *,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> Response | None:
    """Enforce MFA for a login. Return None if a token may be issued.

    Otherwise return the response to send instead: the MFA requirement, or the rejection of a wrong code. Raises
    PermissionDenied.
    """
    settings = await EffectiveMfaSettings.of(txn, at.scope)
    groups = {group.id for group in (*identity.subject.groups, *identity.subject.lapsed_groups)}
    entity_ids = {entity_id}
    view = txn.view(identity_prefix(at.scope))
    directory = Directory(view, await site_of(txn, at.scope, at.mount))
    if entity_id and any(item.entities or item.groups for item in settings.enforcements()):
        entity = await directory.entity(entity_id)
        if entity is not None:
            entity_ids.update(entity.merged)
            await _add_former_ids(directory, entity, entity_ids, groups)
    subjects = {entity_id: (entity_ids, groups)} | await _other_subjects(directory, login, at, entity_id)
    applicable = [
        (item, concerned)
        for item in settings.enforcements()
        if (
            concerned := [
                id_ for id_, of in subjects.items() if item.concerns(at.mount.accessor, at.mount.type_name, *of)
            ]
        )
    ]
    if not applicable:
        if at.waiting:  # otherwise, removing a user's entity or group would complete the login without a code
            raise PermissionDenied(
                "permission denied: the identity or the MFA requirement of this login has changed: log in again"
            )
        return None
    if not entity_id:
        raise PermissionDenied(
            "permission denied: this login requires MFA, but has no entity because its plugin returns no alias:"
            " use another auth method, or exclude this one from the login enforcement"
        )
    methods_by_enforcement: dict[str, Sequence[Method]] = {}
    for item, _ in applicable:
        # An enforcement in a child namespace may have the name of one above it, and both apply.
        name = f"{item.name} ({item.id})" if item.name in methods_by_enforcement else item.name
        methods_by_enforcement[name] = _methods(item, settings)
    if not at.codes:
        return await _store_pending(
            txn, login, at, methods_by_enforcement, settings, list(subjects), now=now, random_bytes=random_bytes
        )
    # Where several entities have a factor, that of the entity which an enforcement singles out counts.
    owners = [*(id_ for ids in sorted((ids for _, ids in applicable), key=len) for id_ in ids), *subjects]
    # A wrong code does not end the loop. Otherwise, a later method's error would reveal a correct code without a write.
    is_correct = True
    checked = set[str]()
    for name, methods in methods_by_enforcement.items():
        if any(method.id in checked for method in methods):
            continue
        supplied = [(method, code) for method in methods if (code := at.codes.of(method))]
        if not supplied:
            raise PermissionDenied(
                f"permission denied: the login enforcement {name} requires an MFA code for"
                f" {' or '.join(method.display_name for method in methods) or 'a deleted method: ask an operator'}"
            )
        method, code = supplied[0]
        owner = await _owner(view, owners, method.id) or entity_id
        if is_correct:
            is_correct = await factors.verify_code(view, owner, method, code, now)
        else:
            await factors.confirm_code(view, owner, method, code, now)
        checked.add(method.id)
    if not is_correct:
        return Response(refusal=WRONG_CODE_MESSAGE)
    _delete_pending(txn, at)
    return None


async def _other_subjects(
    directory: Directory, login: Login, at: LoginOrigin, entity_id: str
) -> dict[str, tuple[set[str], set[str]]]:
    """Map each other entity of the user who is logging in to the entity and group IDs that MFA enforcements match."""
    subjects = {}
    for entity in await entities_of_aliases(directory, at.mount.accessor, login.other_aliases):
        if entity.id != entity_id:
            subjects[entity.id] = await _matched_ids(directory, entity)
    return subjects


async def _matched_ids(directory: Directory, entity: Entity) -> tuple[set[str], set[str]]:
    """Return the entity IDs and the group IDs by which an enforcement can match an entity or its former ones."""
    entity_ids, groups = await own_ids(directory, entity.id)
    await _add_former_ids(directory, entity, entity_ids, groups)
    return entity_ids, groups


async def _add_former_ids(directory: Directory, entity: Entity, entity_ids: set[str], groups: set[str]) -> None:
    """Add the IDs of the entities that earlier users of an entity's names had, so that no new user sheds MFA."""
    for former in entity.former_entities:
        former_ids, former_groups = await own_ids(directory, former)
        entity_ids |= former_ids
        groups |= former_groups


async def own_ids(directory: Directory, entity_id: str) -> tuple[set[str], set[str]]:
    """Return the IDs of an entity, of those merged with it, and of its groups."""
    if (entity := await directory.moved(entity_id)) is None:
        return {entity_id}, set()
    direct, inherited = await groups_of(directory, (*entity.groups, *(entity.lapsed_groups or ())))
    return {entity.id, *entity.merged}, {group.id for group in (*direct, *inherited)}


async def _owner(view: StorageView, entity_ids: Sequence[str], method_id: str) -> str:
    """Return the ID of the first of these entities that is enrolled in an MFA method, or "" if none is."""
    for entity_id in entity_ids:
        if await factors.load(view, entity_id, method_id) is not None:
            return entity_id
    return ""


def _delete_pending(txn: Transaction, at: LoginOrigin) -> None:
    if at.waiting:
        txn.view(PENDING_PREFIX).delete(at.waiting)


WRONG_CODE_MESSAGE = "permission denied: failed to validate: the MFA code is wrong"


def _methods(enforcement: Enforcement, settings: EffectiveMfaSettings) -> Sequence[Method]:
    available = settings.methods
    return [available[id_][1] for id_ in enforcement.methods if id_ in available]


async def _store_pending(
    txn: Transaction,
    login: Login,
    at: LoginOrigin,
    methods_by_enforcement: Mapping[str, Sequence[Method]],
    settings: EffectiveMfaSettings,
    entity_ids: Sequence[str],
    *,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> Response:
    """Store a pending login and return its MFA requirement in Vault's `auth` format.

    entity_ids: the login's entity, followed by the person's other entities.
    """
    id_ = new_id(random_bytes)
    pending = _Pending(
        login=msgspec.structs.replace(login, claimed_name=msgspec.UNSET),  # the alias has it already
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
    for name, methods in methods_by_enforcement.items():
        enrolled_ids = {item.id for item in methods if await _owner(view, entity_ids, item.id)}
        ordered = sorted(
            methods, key=lambda item: item.id not in enrolled_ids
        )  # clients that prompt for one code use the first
        constraints[name] = {"any": [await _describe_method(view, entity_ids, item, settings) for item in ordered]}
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


async def _describe_method(
    view: StorageView, entity_ids: Sequence[str], method: Method, settings: EffectiveMfaSettings
) -> dict[str, Any]:
    """Describe an acceptable MFA method. view: the identity store."""
    supplied = {"type": "totp", "id": method.id, "uses_passcode": True, "name": method.name}
    enrols = method.enrols and not await _is_enrolled(view, entity_ids, method, settings)
    return supplied | ({"self_enrollment_enabled": True} if enrols else {})


async def _is_enrolled(
    view: StorageView, entity_ids: Sequence[str], method: Method, settings: EffectiveMfaSettings
) -> bool:
    """Return whether a person is enrolled in a method or in an alternative that an enforcement accepts.

    If so, self-enrollment is denied, so that a stolen password is not enough to add a factor. An unconfirmed secret
    does not count if the enrollment would replace it. Any other one does, because it would stay valid unnoticed.
    """
    equivalent = {method.id}.union(*(item.methods for item in settings.enforcements() if method.id in item.methods))
    for entity_id, method_id in itertools.product(entity_ids, equivalent):
        factor = await factors.load(view, entity_id, method_id)
        if factor is not None and not (factor.unconfirmed and (entity_id, method_id) == (entity_ids[0], method.id)):
            return True
    return False


def enrolment_path() -> PathSpec:
    """Return `identity/mfa/method/totp/self-enroll`, for users with a pending login who are not yet enrolled."""
    enrol = OperationSpec(_enrol, "Enroll in a TOTP method during a pending login.", _ENROL, serialize=False)
    return PathSpec(
        "mfa/method/totp/self-enroll", {Operation.UPDATE: enrol}, enrol.help, tree=True, unauthenticated=True
    )


async def _enrol(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    id_ = ctx.data["mfa_request_id"]
    pending, scope = await _load_pending(tree, id_, ctx.now)
    settings = await EffectiveMfaSettings.of(tree, scope)
    method = settings.method(ctx.data["mfa_method_id"])
    view = tree.view(identity_prefix(scope))
    entity = await Directory(view).moved(pending.entity_id)
    if method is None or not method.enrols or entity is None:
        raise PermissionDenied("permission denied: this MFA method does not allow self-enrollment: ask an operator")
    if await _is_enrolled(view, (entity.id, *pending.others), method, settings):
        raise PermissionDenied(
            "permission denied: you are already enrolled: provide a code for your existing MFA method"
        )
    if method.id not in await _accepted_methods(tree, pending, scope, settings):
        raise PermissionDenied(
            "permission denied: this login does not require this MFA method: enroll in one that its mfa_requirement"
            " lists, or ask an operator"
        )
    is_repeatable = await tree.feature_level() >= FeatureLevel.V0_10  # an older node would not record a confirmation
    return Response(data=enroll(view, method, entity, ctx, unconfirmed=is_repeatable))


async def _accepted_methods(
    txn: Transaction, pending: _Pending, scope: Scope, settings: EffectiveMfaSettings
) -> set[str]:
    """Return the method IDs of the enforcements that apply to a pending login."""
    _, mount = await _find_mount(txn, pending, scope)
    directory = Directory(txn.view(identity_prefix(scope)))
    entities = [await directory.moved(id_) for id_ in (pending.entity_id, *pending.others)]
    subjects = [await _matched_ids(directory, entity) for entity in entities if entity is not None]
    return {
        method_id
        for enforcement in settings.enforcements()
        if any(enforcement.concerns(mount.accessor, mount.type_name, *ids) for ids in subjects)
        for method_id in enforcement.methods
    }


async def _find_mount(txn: Transaction, pending: _Pending, scope: Scope) -> tuple[str, Mount]:
    """Return the path and the auth mount of a pending login. Raises PermissionDenied."""
    for path, mount in (await mount_table(txn, scope)).mounts.items():
        if mount.uuid == pending.mount:
            return path, mount
    raise PermissionDenied("permission denied: the auth method of this login has been disabled")


def mfa_mounts() -> Sequence[SystemMount]:
    """Return the system mounts for validating the MFA codes of a login."""
    validate = OperationSpec(
        _validate, "Complete a pending login by validating its MFA codes.", _VALIDATE, serialize=False
    )
    path = PathSpec("validate", {Operation.UPDATE: validate}, validate.help, tree=True, unauthenticated=True)
    return [SystemMount("sys/mfa/", Paths("mfa", "Login MFA validation.", (path,)), Scope.shared)]


async def _validate(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    id_ = ctx.data["mfa_request_id"]
    pending, scope = await _load_pending(tree, id_, ctx.now)
    mount_path, mount = await _find_mount(tree, pending, scope)
    codes = from_payload(ctx.data["mfa_payload"])
    if not codes:
        raise PermissionDenied("permission denied: mfa_payload contains no code")
    return Response(login=pending.login, login_at=LoginOrigin(mount, mount_path, pending.path, scope, codes, id_))


async def _load_pending(txn: Transaction, id_: str, now: datetime) -> tuple[_Pending, Scope]:
    """Return the pending login with an ID, and its namespace. Raises InvalidArgument."""
    pending = _decode(await txn.view(PENDING_PREFIX).get(id_)) if is_id(id_) else None
    namespaces = await stored_namespaces(txn)
    scope = None if pending is None else namespaces.scope(pending.namespace)
    if pending is None or pending.ended(now) or scope is None or scope.uuid != pending.uuid:
        raise InvalidArgument(
            "invalid request ID: no pending login has this mfa_request_id, because it expired after five"
            " minutes or was already completed; log in again",
            field="mfa_request_id",
        )
    namespaces.check_open(scope)
    return pending, scope


def _decode(record: bytes | None) -> _Pending | None:
    return decode_record(record, _Pending, "a pending login's record")


async def sweep(view: StorageView, now: datetime, *, limit: int) -> int:
    """Delete up to `limit` expired pending logins and return the number deleted. view: their storage prefix."""
    removed = 0
    for id_ in await view.list("", limit=10 * limit):
        pending = _decode(await view.get(id_))
        if pending is not None and pending.ended(now):
            view.delete(id_)
            removed += 1
            if removed >= limit:
                break
    return removed
