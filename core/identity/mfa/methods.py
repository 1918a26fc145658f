"""`identity/mfa/method`: TOTP methods and enrollment, with Vault's paths and parameters."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory, new_id
from holdfast.core.identity.mfa import factors
from holdfast.core.identity.mfa.factors import Factor
from holdfast.core.identity.mfa.settings import SETTINGS_NAME, EffectiveMfaSettings, Method, Settings, settings_of
from holdfast.core.identity.records import Entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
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
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import EDITS_ONLY, ENTITY_ID, MFA_METHOD, Capture, Presentation
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

METHOD_FIELDS: Mapping[str, Field] = {
    "method_name": Text("Name of the method, which can be used instead of its ID.", bytes_max=128),
    "issuer": Text("Issuer that the authenticator app displays, such as the company name."),
    "period": Duration("Validity period of a code. Defaults to 30 seconds.", maximum=86_400),
    "algorithm": Text("Hash algorithm: SHA1 (the default, supported by all apps), SHA256 or SHA512.", bytes_max=16),
    "digits": Integer("Number of digits in a code: 6 or 8."),
    "skew": Integer("Number of periods before and after the current one whose codes are accepted: 0 or 1.", maximum=1),
    "key_size": Integer("Size of generated keys in bytes. Defaults to 20.", minimum=10, maximum=256),
    "qr_size": Integer("Maximum width of the QR code in pixels; 0 for no QR code.", maximum=2000),
    "max_validation_attempts": Integer(
        "Number of consecutive wrong codes after which further attempts are delayed.", maximum=100
    ),
    "enable_self_enrollment": Boolean("Allow users who are not enrolled to enroll during login.", null_value=False),
}
_DEFAULTS: Mapping[str, Any] = {
    "period": 30,
    "algorithm": "SHA1",
    "digits": 6,
    "skew": 1,
    "key_size": 20,
    "qr_size": 200,
    "max_validation_attempts": 5,
    "enable_self_enrollment": False,
}
_DESTROY = "mfa/method/totp/admin-destroy"
_OWN: Mapping[str, Field] = {
    "method_id": Text("ID or name of the MFA method.", required=True, label="MFA method", refers_to=MFA_METHOD)
}
_OF_ENTITY: Mapping[str, Field] = {**_OWN, "entity_id": Text("ID of the entity.", required=True, refers_to=ENTITY_ID)}

_LIST: Mapping[str, Field] = {
    "entity_id": Text(
        "Adds `enrollment` to each method: whether this entity is `enrolled`, `unconfirmed` or `none`. Needs the right"
        " to delete its TOTP secrets.",
        refers_to=ENTITY_ID,
    )
}


def method_paths() -> Sequence[PathSpec]:
    """Return the paths below `identity/mfa/method`."""
    listing = {
        Operation.LIST: OperationSpec(_list, "List the MFA methods, including those of parent namespaces.", _LIST)
    }
    reading = OperationSpec(_read, "Read an MFA method.")
    return (
        _path("mfa/method", listing, "The MFA methods."),
        _path(
            "mfa/method/totp",
            {
                **listing,
                Operation.UPDATE: OperationSpec(
                    _create,
                    "Create a TOTP method.",
                    METHOD_FIELDS,
                    presentation=Presentation(edits=False, id_field="method_id"),
                ),
            },
            "TOTP (time-based one-time password) MFA methods.",
            label="TOTP methods",
            null_clears=True,
        ),
        _path(
            "mfa/method/totp/generate",
            _update_operation(_generate, "Generate a TOTP secret for the calling entity.", _OWN),
        ),
        _path(
            "mfa/method/totp/admin-generate",
            _update_operation(_admin_generate, "Generate a TOTP secret for an entity.", _OF_ENTITY),
        ),
        _path(_DESTROY, _update_operation(_destroy, "Delete an entity's TOTP secret.", _OF_ENTITY)),
        _path(
            "mfa/method/totp/{id}",
            {
                Operation.READ: reading,
                Operation.UPDATE: OperationSpec(
                    _update,
                    "Update a TOTP method. Existing secrets are not affected.",
                    METHOD_FIELDS,
                    presentation=EDITS_ONLY,
                ),
                Operation.DELETE: OperationSpec(_delete, "Delete a TOTP method."),
            },
            null_clears=True,
        ),
        _path("mfa/method/{id}", {Operation.READ: reading}),
    )


def _update_operation(handler: Any, help_: str, parameters: Mapping[str, Field]) -> dict[Operation, OperationSpec]:
    return {Operation.UPDATE: OperationSpec(handler, help_, parameters)}


def _path(
    pattern: str,
    operations: Mapping[Operation, OperationSpec],
    help_: str = "",
    *,
    null_clears: bool = False,
    label: str = "",
) -> PathSpec:
    captures = {"id": Capture("ID or name of the MFA method.", MFA_METHOD)} if "{id}" in pattern else {}
    help_ = help_ or next(iter(operations.values())).help
    # tree: the methods of parent namespaces apply too
    return PathSpec(pattern, operations, help_, captures=captures, tree=True, null_clears=null_clears, label=label)


def store(txn: Transaction, scope: Scope, settings: Settings) -> None:
    """Store a namespace's MFA settings."""
    txn.view(identity_prefix(scope)).put(SETTINGS_NAME, settings.encode())


async def _create(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    method = method_from_parameters(new_id(ctx.random_bytes), ctx.data)
    await _put(tree, ctx.scope, method)
    return Response(data={"method_id": method.id})


async def _update(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    before = await _own_method(ctx, tree)
    await _put(tree, ctx.scope, _build_method(before.id, {**_to_parameters(before), **_supplied(ctx.data)}))
    return Response()


def _supplied(data: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in data.items() if value not in (None, "")}


def method_from_parameters(id_: str, data: Mapping[str, Any]) -> Method:
    """Build a new TOTP method, with defaults for omitted parameters. Raises InvalidArgument."""
    return _build_method(id_, {**_DEFAULTS, **_supplied(data)})


def _build_method(id_: str, data: Mapping[str, Any]) -> Method:
    """Validate parameters and build a method. Raises InvalidArgument."""
    algorithm = data["algorithm"].upper().replace("-", "")
    if algorithm not in ALGORITHMS:
        raise InvalidArgument(f"algorithm must be one of {', '.join(ALGORITHMS)}", field="algorithm")
    if data["digits"] not in (6, 8):
        raise InvalidArgument("digits must be 6 or 8", field="digits")
    if not data["period"]:
        raise InvalidArgument("period must be at least one second", field="period")
    if not data.get("issuer"):
        raise InvalidArgument("issuer is missing: the authenticator app displays it", field="issuer")
    check_name(data["issuer"], "issuer")
    name = data.get("method_name", "")
    if name and (not name.isprintable() or set(name) & set("/:,")):
        raise InvalidArgument('method_name must be printable and must not contain "/", ":" or ","', field="method_name")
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


def _to_parameters(method: Method) -> dict[str, Any]:
    """Return a method's settings under their parameter names."""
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
    if method.name and any(item.name == method.name for item in settings.methods.values() if item.id != method.id):
        raise AlreadyExists("an MFA method with this name already exists: choose another name")
    store(txn, scope, msgspec.structs.replace(settings, methods={**settings.methods, method.id: method}))


async def _delete(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    settings, method = await settings_of(tree, ctx.scope), await _own_method(ctx, tree)
    if used := await _enforcements_using(tree, ctx.scope, method):
        raise FailedPrecondition(
            f"login enforcements use this method: {', '.join(used)}: update or delete those enforcements first"
        )
    remaining = {id_: item for id_, item in settings.methods.items() if id_ != method.id}
    store(tree, ctx.scope, msgspec.structs.replace(settings, methods=remaining))
    return Response()


async def _enforcements_using(txn: Transaction, top: Scope, method: Method) -> list[str]:
    """Return the enforcements of a namespace and its descendants that accept a method, by their relative paths."""
    return [
        scope.path.removeprefix(top.path) + enforcement.name
        async for scope in paced((await stored_namespaces(txn)).subtree(top, first=top))
        for enforcement in (await settings_of(txn, scope)).enforcements.values()
        if method.id in enforcement.methods
    ]


async def _own_method(ctx: HandlerContext, txn: Transaction) -> Method:
    """Return the method that the path names, which must belong to this namespace. Raises NotFound."""
    reference = ctx.fields["id"]
    for method in (await settings_of(txn, ctx.scope)).methods.values():
        if reference in (method.id, method.name):
            return method
    raise NotFound("this namespace has no such method: see identity/mfa/method")


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    effective = await EffectiveMfaSettings.of(tree, ctx.scope)
    method = effective.method(ctx.fields["id"])
    if method is None:
        raise NotFound("no such method: see identity/mfa/method")
    return Response(data=_to_response(method, effective))


def _to_response(method: Method, effective: EffectiveMfaSettings) -> dict[str, Any]:
    scope = effective.methods[method.id][0]
    parameters = _to_parameters(method)
    name = parameters.pop("method_name")
    own = {"id": method.id, "name": name, "type": "totp"}
    return {**parameters, **own, "namespace_id": scope.id, "namespace_path": scope.path}


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    effective = await EffectiveMfaSettings.of(tree, ctx.scope)
    key_info = {id_: _to_response(method, effective) for id_, (_, method) in effective.methods.items()}
    if entity_id := ctx.data.get("entity_id"):
        if not await ctx.allows(Operation.UPDATE, _DESTROY):  # it tells whose password is enough to enroll
            raise PermissionDenied(f"permission denied: entity_id needs update on identity/{_DESTROY}")
        for id_, info in key_info.items():
            view, _, entity = await _resolve(ctx, tree, entity_id, id_)
            factor = await factors.load(view, entity.id, id_)
            info["enrollment"] = "none" if factor is None else "unconfirmed" if factor.unconfirmed else "enrolled"
    return Response(data={"keys": list(key_info), "key_info": key_info})


# --- enrollment


async def _generate(ctx: HandlerContext, tree: StorageView) -> Response:
    if not ctx.caller.entity_id:
        raise FailedPrecondition("the token has no entity: log in with an auth method and use that token")
    if ctx.caller.scope != ctx.scope:
        raise FailedPrecondition(
            "your entity belongs to another namespace: send the request in the namespace that you log in to"
        )
    return await _generate_for(ctx, tree, ctx.caller.entity_id)


async def _admin_generate(ctx: HandlerContext, tree: StorageView) -> Response:
    return await _generate_for(ctx, tree, ctx.data["entity_id"])


async def _generate_for(ctx: HandlerContext, tree: StorageView, entity_id: str) -> Response:
    view, method, entity = await _resolve(ctx, tree, entity_id, ctx.data["method_id"])
    if await factors.load(view, entity.id, method.id) is not None:
        message = f'Entity already has a secret for MFA method "{method.name}"'  # Vault's wording
        return Response(warnings=(f"{message}: delete it first (admin-destroy), then generate a new one",))
    return Response(data=enroll(view, method, entity, ctx))


def enroll(
    view: StorageView, method: Method, entity: Entity, ctx: HandlerContext, *, unconfirmed: bool = False
) -> dict[str, str]:
    """Generate and store an entity's TOTP secret, and return the data for its authenticator app."""
    account = entity.aliases[0].name if entity.aliases else entity.name
    key = Key(
        secret=ctx.random_bytes(method.key_size),
        issuer=method.issuer,
        account_name="".join(item for item in account if item.isprintable() and item != ":") or entity.id,
        algorithm=method.algorithm,
        digits=method.digits,
        period_s=method.period_s,
        skew=method.skew,
        created=ctx.now,
    )
    factors.put(view, entity.id, method.id, Factor(key=key, unconfirmed=unconfirmed or msgspec.UNSET))
    return key.to_response(method.qr_size)


async def _destroy(ctx: HandlerContext, tree: StorageView) -> Response:
    view, method, entity = await _resolve(ctx, tree, ctx.data["entity_id"], ctx.data["method_id"])
    if await factors.load(view, entity.id, method.id) is not None:
        view.delete(factors.factor_path(entity.id, method.id))
    return Response()


async def _resolve(
    ctx: HandlerContext, tree: StorageView, entity_id: str, method_id: str
) -> tuple[StorageView, Method, Entity]:
    """Return the identity store, the requested method and the entity. Raises InvalidArgument."""
    assert isinstance(tree, Transaction)
    method = (await EffectiveMfaSettings.of(tree, ctx.scope)).method(method_id)
    if method is None:
        raise InvalidArgument("no such method: see identity/mfa/method", field="method_id")
    view = tree.view(identity_prefix(ctx.scope))
    entity = await Directory(view).moved(entity_id)
    if entity is None:
        raise InvalidArgument("no entity in this namespace has this ID", field="entity_id")
    return view, method, entity
