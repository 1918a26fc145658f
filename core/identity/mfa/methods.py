"""`identity/mfa/method`: how second factors are proven, and who has one. Paths, members and answers are Vault's."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory, new_id
from holdfast.core.identity.mfa import factors
from holdfast.core.identity.mfa.factors import Factor
from holdfast.core.identity.mfa.settings import SETTINGS_NAME, Method, Settings, Standing, settings_of
from holdfast.core.identity.records import Entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.crypto.totp import ALGORITHMS, Key, check_name
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

_METHOD: Mapping[str, Field] = {
    "method_name": Text("What people call it; may stand for its id.", bytes_max=128),
    "issuer": Text("What the app shows beside the code, such as the company."),
    "period": Duration("How long a code lasts: 30 s.", maximum=86_400),
    "algorithm": Text("SHA1, which every app knows, SHA256 or SHA512.", bytes_max=16),
    "digits": Integer("Of a code: 6 or 8."),
    "skew": Integer("How many periods before and after the present one are taken: 0 or 1.", maximum=1),
    "key_size": Integer("Of a key, in bytes: 20.", minimum=10, maximum=256),
    "qr_size": Integer("The side of the QR code, in pixels at most; 0 for none.", maximum=2000),
    "max_validation_attempts": Integer("How many wrong codes in a row are taken before there is a wait.", maximum=100),
    "enable_self_enrollment": Boolean("Whether who has no factor yet makes one while logging in."),
}
_DEFAULTS: Mapping[str, Any] = {
    "period": 30, "algorithm": "SHA1", "digits": 6, "skew": 1, "key_size": 20, "qr_size": 200,
    "max_validation_attempts": 5, "enable_self_enrollment": False,
}  # fmt: skip
_OWN: Mapping[str, Field] = {"method_id": Text("The method, by its id or name.", required=True)}
_OF_ENTITY: Mapping[str, Field] = {**_OWN, "entity_id": Text("The entity.", required=True)}


def method_paths() -> Sequence[PathSpec]:
    """The paths below `identity/mfa/method`."""
    listing = {Operation.LIST: OperationSpec(_list, "List the methods, those of the namespaces above among them.")}
    reading = OperationSpec(_read, "Read the method.")
    return (
        _path("mfa/method", listing, "The ways to prove a second factor."),
        _path(
            "mfa/method/totp",
            {**listing, Operation.UPDATE: OperationSpec(_create, "Make a method of codes by time.", _METHOD)},
            "Codes by time.",
        ),
        _path("mfa/method/totp/generate", _one(_generate, "Give the caller a factor.", _OWN)),
        _path("mfa/method/totp/admin-generate", _one(_admin_generate, "Give an entity a factor.", _OF_ENTITY)),
        _path("mfa/method/totp/admin-destroy", _one(_destroy, "Take an entity's factor away.", _OF_ENTITY)),
        _path(
            "mfa/method/totp/{id}",
            {
                Operation.READ: reading,
                Operation.UPDATE: OperationSpec(_change, "Change what is given; keys that exist stay.", _METHOD),
                Operation.DELETE: OperationSpec(_delete, "Delete the method."),
            },
        ),
        _path("mfa/method/{id}", {Operation.READ: reading}),
    )


def _one(handler: Any, help_: str, takes: Mapping[str, Field]) -> dict[Operation, OperationSpec]:
    return {Operation.UPDATE: OperationSpec(handler, help_, takes)}


def _path(pattern: str, operations: Mapping[Operation, OperationSpec], help_: str = "") -> PathSpec:
    captures = {"id": "Its id, or its name."} if "{id}" in pattern else {}
    help_ = help_ or next(iter(operations.values())).help
    return PathSpec(pattern, operations, help_, captures=captures, tree=True)  # methods of namespaces above count


def store(txn: Transaction, scope: Scope, settings: Settings) -> None:
    """Store what a namespace has set up."""
    txn.view(identity_prefix(scope)).put(SETTINGS_NAME, settings.encode())


async def _create(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    method = _made(new_id(ctx.random_bytes), {**_DEFAULTS, **_given(ctx)})
    await _put(tree, ctx.scope, method)
    return Response(data={"method_id": method.id})


async def _change(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    before = await _own(ctx, tree)
    await _put(tree, ctx.scope, _made(before.id, {**_members(before), **_given(ctx)}))
    return Response()


def _given(ctx: HandlerContext) -> dict[str, Any]:
    return {name: value for name, value in ctx.data.items() if value not in (None, "")}


def _made(id_: str, data: Mapping[str, Any]) -> Method:
    """Raises InvalidArgument."""
    algorithm = data["algorithm"].upper().replace("-", "")
    if algorithm not in ALGORITHMS:
        raise InvalidArgument(f"algorithm must be one of {', '.join(ALGORITHMS)}", field="algorithm")
    if data["digits"] not in (6, 8):
        raise InvalidArgument("digits must be 6 or 8", field="digits")
    if not data["period"]:
        raise InvalidArgument("period must be a second or more", field="period")
    if not data.get("issuer"):
        raise InvalidArgument("issuer is missing: the app that holds the key shows it", field="issuer")
    check_name(data["issuer"], "issuer")
    name = data.get("method_name", "")
    if name and (not name.isprintable() or set(name) & set("/:,")):
        raise InvalidArgument('method_name must be printable, without "/", ":" and ","', field="method_name")
    return Method(
        id=id_,
        name=name,
        issuer=data["issuer"],
        algorithm=algorithm,
        digits=data["digits"],
        period_s=data["period"],
        skew=data["skew"],
        key_size=data["key_size"],
        qr_size=data["qr_size"],
        attempts_max=data["max_validation_attempts"] or _DEFAULTS["max_validation_attempts"],
        enrols=data["enable_self_enrollment"],
    )


def _members(method: Method) -> dict[str, Any]:
    """A method by the members that it is made of."""
    return {
        "method_name": method.name,
        "issuer": method.issuer,
        "period": method.period_s,
        "algorithm": method.algorithm,
        "digits": method.digits,
        "skew": method.skew,
        "key_size": method.key_size,
        "qr_size": method.qr_size,
        "max_validation_attempts": method.attempts_max,
        "enable_self_enrollment": method.enrols,
    }


async def _put(txn: Transaction, scope: Scope, method: Method) -> None:
    settings = await settings_of(txn, scope)
    if method.name and any(one.name == method.name for one in settings.methods.values() if one.id != method.id):
        raise AlreadyExists("there is a method of this name: choose another")
    store(txn, scope, msgspec.structs.replace(settings, methods={**settings.methods, method.id: method}))


async def _delete(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    settings, method = await settings_of(tree, ctx.scope), await _own(ctx, tree)
    if used := [one.name for one in settings.enforcements.values() if method.id in one.methods]:
        raise FailedPrecondition(f"login enforcements use this method: {', '.join(used)}: change them first")
    left = {id_: one for id_, one in settings.methods.items() if id_ != method.id}
    store(tree, ctx.scope, msgspec.structs.replace(settings, methods=left))
    return Response()


async def _own(ctx: HandlerContext, txn: Transaction) -> Method:
    """The method of the path, which must be the namespace's own. Raises NotFound."""
    named = ctx.fields["id"]
    for method in (await settings_of(txn, ctx.scope)).methods.values():
        if named in (method.id, method.name):
            return method
    raise NotFound("this namespace has no such method: see identity/mfa/method")


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    standing = await Standing.of(tree, ctx.scope)
    method = standing.method(ctx.fields["id"])
    if method is None:
        raise NotFound("there is no such method: see identity/mfa/method")
    return Response(data=_shown(method, standing))


def _shown(method: Method, standing: Standing) -> dict[str, Any]:
    scope = standing.methods[method.id][0]
    members = _members(method)
    name = members.pop("method_name")
    own = {"id": method.id, "name": name, "type": "totp"}
    return {**members, **own, "namespace_id": scope.id, "namespace_path": scope.path}


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    standing = await Standing.of(tree, ctx.scope)
    found = {id_: _shown(method, standing) for id_, (_, method) in standing.methods.items()}
    return Response(data={"keys": list(found), "key_info": found})


# --- who has a factor


async def _generate(ctx: HandlerContext, tree: StorageView) -> Response:
    if not ctx.caller.entity_id:
        raise FailedPrecondition("the token has no entity, so it is nobody's: log in, and ask with that token")
    if ctx.caller.scope != ctx.scope:
        raise FailedPrecondition("you are of another namespace: ask in the one that you log in to")
    return await _made_for(ctx, tree, ctx.caller.entity_id)


async def _admin_generate(ctx: HandlerContext, tree: StorageView) -> Response:
    return await _made_for(ctx, tree, ctx.data["entity_id"])


async def _made_for(ctx: HandlerContext, tree: StorageView, entity_id: str) -> Response:
    view, method, entity = await _asked(ctx, tree, entity_id)
    if await factors.load(view, entity.id, method.id) is not None:
        words = f'Entity already has a secret for MFA method "{method.name}"'  # Vault's
        return Response(warnings=(f"{words}: take it away first (admin-destroy), then make another",))
    return Response(data=enrolled(view, method, entity, ctx.random_bytes))


def enrolled(view: StorageView, method: Method, entity: Entity, random_bytes: Callable[[int], bytes]) -> dict[str, str]:
    """Give an entity a factor; what its app has to know."""
    account = entity.aliases[0].name if entity.aliases else entity.name
    key = Key(
        secret=random_bytes(method.key_size),
        issuer=method.issuer,
        account_name="".join(one for one in account if one.isprintable() and one != ":") or entity.id,
        algorithm=method.algorithm,
        digits=method.digits,
        period_s=method.period_s,
        skew=method.skew,
    )
    factors.put(view, entity.id, method.id, Factor(key=key))
    return key.shown(method.qr_size)


async def _destroy(ctx: HandlerContext, tree: StorageView) -> Response:
    view, method, entity = await _asked(ctx, tree, ctx.data["entity_id"])
    if await factors.load(view, entity.id, method.id) is not None:
        view.delete(factors.factor_path(entity.id, method.id))
    return Response()


async def _asked(ctx: HandlerContext, tree: StorageView, entity_id: str) -> tuple[StorageView, Method, Entity]:
    """(the identity store, the method and the entity that are meant). Raises InvalidArgument."""
    assert isinstance(tree, Transaction)
    method = (await Standing.of(tree, ctx.scope)).method(ctx.data["method_id"])
    if method is None:
        raise InvalidArgument("there is no such method: see identity/mfa/method", field="method_id")
    view = tree.view(identity_prefix(ctx.scope))
    entity = await Directory(view).moved(entity_id)
    if entity is None:
        raise InvalidArgument("there is no entity of this id in this namespace", field="entity_id")
    return view, method, entity
