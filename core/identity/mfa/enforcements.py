"""`identity/mfa/login-enforcement`: which logins require MFA, with Vault's paths and parameters."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from holdfast.core.identity import fields
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory, new_id
from holdfast.core.identity.mfa.methods import store
from holdfast.core.identity.mfa.settings import EffectiveMfaSettings, Enforcement, settings_of
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import BINARY_TYPE, mount_table
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Texts,
)
from holdfast.core.plugin.presentation import AUTH_ACCESSOR, ENTITY_ID, GROUP_ID, MFA_METHOD, Reference
from holdfast.core.plugin_host import catalog
from holdfast.proto.errors import InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

_IDS_MAX = 256
_FIELDS: Mapping[str, Field] = {
    "mfa_method_ids": Texts(
        "IDs of the accepted MFA methods. Passing any one of them is sufficient.",
        default=None,
        count_max=16,
        label="MFA methods",
        refers_to=replace(MFA_METHOD, accepts_name=False),
        if_empty=IfEmpty.NOTHING,
    ),
    "auth_method_accessors": Texts(
        "Require MFA for logins to the auth mounts with these accessors.",
        default=None,
        count_max=_IDS_MAX,
        refers_to=AUTH_ACCESSOR,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "auth_method_types": Texts(
        "Require MFA for logins to auth methods of these types.",
        default=None,
        count_max=_IDS_MAX,
        refers_to=Reference("auth method type", "/sys/plugins/catalog/auth"),
        if_empty=IfEmpty.EVERYTHING,
    ),
    "identity_group_ids": fields.Ids(
        "Require MFA for members of these groups.",
        default=None,
        count_max=_IDS_MAX,
        refers_to=GROUP_ID,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "identity_entity_ids": fields.Ids(
        "Require MFA for these entities.",
        default=None,
        count_max=_IDS_MAX,
        refers_to=ENTITY_ID,
        if_empty=IfEmpty.EVERYTHING,
    ),
}


class EnforcementPaths:
    """Serves the login enforcement paths. types: the available auth method types."""

    def __init__(self, types: Collection[str]) -> None:
        self._types = types

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths below `identity/mfa/login-enforcement`."""
        return (
            PathSpec(
                "mfa/login-enforcement",
                {Operation.LIST: OperationSpec(_list, "List the login enforcements.")},
                "Login enforcements, which require MFA in this namespace and its descendants.",
                tree=True,
            ),
            PathSpec(
                "mfa/login-enforcement/{name}",
                {
                    Operation.READ: OperationSpec(_read, "Read a login enforcement."),
                    Operation.UPDATE: OperationSpec(self._write, "Create or update a login enforcement.", _FIELDS),
                    Operation.DELETE: OperationSpec(_delete, "Delete a login enforcement."),
                },
                "A login enforcement, which requires MFA for matching logins.",
                captures={"name": "Name of the login enforcement."},
                tree=True,
                null_clears=True,
            ),
        )

    async def _write(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        settings, name = await settings_of(tree, ctx.scope), fields.checked_name(ctx.fields["name"])
        before = settings.enforcements.get(name) or Enforcement(id=new_id(ctx.random_bytes), name=name, methods=())
        changes = {_RECORD_FIELDS[parameter]: value for parameter, value in ctx.data.items() if value is not None}
        enforcement = msgspec.structs.replace(before, **changes)
        methods = (await EffectiveMfaSettings.of(tree, ctx.scope)).methods
        if not enforcement.methods or not set(enforcement.methods) <= methods.keys():
            raise InvalidArgument(
                "mfa_method_ids must contain IDs of existing MFA methods: see identity/mfa/method",
                field="mfa_method_ids",
            )
        if not (enforcement.accessors or enforcement.types or enforcement.groups or enforcement.entities):
            raise InvalidArgument(
                "specify whose logins require MFA: auth_method_accessors, auth_method_types,"
                " identity_group_ids or identity_entity_ids",
                field="auth_method_accessors",
            )
        if names := {one for one in enforcement.accessors if not one.startswith("auth_")} - set(before.accessors):
            raise InvalidArgument(
                f"{min(names)} is no accessor, so it would require MFA of nobody: see `holdfast auth list`",
                field="auth_method_accessors",
            )
        types = set(self._types) - {BINARY_TYPE}
        if unknown := {
            one for one in set(enforcement.types) - types if not await catalog.select(tree, "auth", one, "")
        }:
            raise InvalidArgument(
                f"no auth method has the type {min(unknown)}; the available types are {', '.join(sorted(types))}",
                field="auth_method_types",
            )
        store(
            tree,
            ctx.scope,
            msgspec.structs.replace(settings, enforcements={**settings.enforcements, name: enforcement}),
        )
        return Response(warnings=await _unknown_target_warnings(tree, ctx.scope, enforcement))


_RECORD_FIELDS = {
    "mfa_method_ids": "methods",
    "auth_method_accessors": "accessors",
    "auth_method_types": "types",
    "identity_group_ids": "groups",
    "identity_entity_ids": "entities",
}


async def _unknown_target_warnings(txn: Transaction, scope: Scope, enforcement: Enforcement) -> tuple[str, ...]:
    """Return a warning about targets that are not in this namespace. A descendant or a secondary may have them."""
    accessors = {mount.accessor for mount in (await mount_table(txn, scope)).mounts.values()}
    directory = Directory(txn.view(identity_prefix(scope)))
    unknown = [
        *(item for item in enforcement.accessors if item not in accessors),
        *[item for item in enforcement.groups if await directory.group(item) is None],
        *[item for item in enforcement.entities if await directory.entity(item) is None],
    ]
    prefix = "not found in this namespace, so they take effect only in a child namespace or a secondary that has them: "
    return (prefix + ", ".join(unknown),) if unknown else ()


def _to_response(item: Enforcement, scope: Scope) -> dict[str, Any]:
    data = {parameter: list(getattr(item, name)) for parameter, name in _RECORD_FIELDS.items()}
    return {**data, "id": item.id, "name": item.name, "namespace_id": scope.id, "namespace_path": scope.path}


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    result = (await settings_of(tree, ctx.scope)).enforcements.get(ctx.fields["name"])
    if result is None:
        raise NotFound("no such login enforcement: see identity/mfa/login-enforcement")
    return Response(data=_to_response(result, ctx.scope))


async def _delete(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    settings = await settings_of(tree, ctx.scope)
    remaining = {name: item for name, item in settings.enforcements.items() if name != ctx.fields["name"]}
    if len(remaining) < len(settings.enforcements):
        store(tree, ctx.scope, msgspec.structs.replace(settings, enforcements=remaining))
    return Response()


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    result = (await settings_of(tree, ctx.scope)).enforcements
    return Response(
        data={"keys": list(result), "key_info": {name: _to_response(item, ctx.scope) for name, item in result.items()}}
    )
