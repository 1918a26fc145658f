"""`identity/mfa/login-enforcement`: which logins take a second factor. Paths, members and answers are Vault's."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import fields
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory, new_id
from holdfast.core.identity.mfa.methods import store
from holdfast.core.identity.mfa.settings import Enforcement, Standing, settings_of
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Texts
from holdfast.proto.errors import InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

_IDS_MAX = 256
_MEMBERS: Mapping[str, Field] = {
    "mfa_method_ids": Texts("Methods, by id: one of them is enough.", default=None, count_max=16),
    "auth_method_accessors": Texts("Of the auth methods whose logins it is about.", default=None, count_max=_IDS_MAX),
    "auth_method_types": Texts("The types of those.", default=None, count_max=_IDS_MAX),
    "identity_group_ids": fields.Ids("The groups whose logins it is about.", default=None, count_max=_IDS_MAX),
    "identity_entity_ids": fields.Ids("The entities whose logins it is about.", default=None, count_max=_IDS_MAX),
}


class EnforcementPaths:
    """types: the auth methods that this build has."""

    def __init__(self, types: Collection[str]) -> None:
        self._types = types

    def paths(self) -> Sequence[PathSpec]:
        """The paths below `identity/mfa/login-enforcement`."""
        return (
            PathSpec(
                "mfa/login-enforcement",
                {Operation.LIST: OperationSpec(_list, "List them.")},
                "Which logins take a second factor, here and in the namespaces below.",
                tree=True,
            ),
            PathSpec(
                "mfa/login-enforcement/{name}",
                {
                    Operation.READ: OperationSpec(_read, "Read it."),
                    Operation.UPDATE: OperationSpec(self._write, "Make or change it.", _MEMBERS),
                    Operation.DELETE: OperationSpec(_delete, "Delete it."),
                },
                "Logins that take a second factor.",
                captures={"name": "Its name."},
                tree=True,
            ),
        )

    async def _write(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        settings, name = await settings_of(tree, ctx.scope), fields.checked_name(ctx.fields["name"])
        before = settings.enforcements.get(name) or Enforcement(id=new_id(ctx.random_bytes), name=name, methods=())
        given = {_OF[member]: value for member, value in ctx.data.items() if value is not None}
        made = msgspec.structs.replace(before, **given)
        known = (await Standing.of(tree, ctx.scope)).methods
        if not made.methods or not set(made.methods) <= known.keys():
            raise InvalidArgument(
                "mfa_method_ids must be ids of methods: see identity/mfa/method", field="mfa_method_ids"
            )
        if not (made.accessors or made.types or made.groups or made.entities):
            raise InvalidArgument(
                "say whose logins it is about: auth_method_accessors, auth_method_types, identity_group_ids or"
                " identity_entity_ids",
                field="auth_method_accessors",
            )
        if unknown := set(made.types) - set(self._types):
            raise InvalidArgument(
                f"there is no auth method of the type {min(unknown)}; there are {', '.join(sorted(self._types))}",
                field="auth_method_types",
            )
        store(tree, ctx.scope, msgspec.structs.replace(settings, enforcements={**settings.enforcements, name: made}))
        return Response(warnings=await _doubts(tree, ctx.scope, made))


_OF = {
    "mfa_method_ids": "methods",
    "auth_method_accessors": "accessors",
    "auth_method_types": "types",
    "identity_group_ids": "groups",
    "identity_entity_ids": "entities",
}


async def _doubts(txn: Transaction, scope: Scope, made: Enforcement) -> tuple[str, ...]:
    """What is not in this namespace. It may be in one below; a name that is nowhere guards nothing."""
    accessors = {mount.accessor for mount in (await mount_table(txn, scope)).mounts.values()}
    directory = Directory(txn.view(identity_prefix(scope)))
    unknown = [
        *(one for one in made.accessors if one not in accessors),
        *[one for one in made.groups if await directory.group(one) is None],
        *[one for one in made.entities if await directory.entity(one) is None],
    ]
    words = "not of this namespace, so this counts only if they are of one below: "
    return (words + ", ".join(unknown),) if unknown else ()


def _shown(one: Enforcement, scope: Scope) -> dict[str, Any]:
    shown = {member: list(getattr(one, name)) for member, name in _OF.items()}
    return {**shown, "id": one.id, "name": one.name, "namespace_id": scope.id, "namespace_path": scope.path}


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    found = (await settings_of(tree, ctx.scope)).enforcements.get(ctx.fields["name"])
    if found is None:
        raise NotFound("there is no login enforcement of this name: see identity/mfa/login-enforcement")
    return Response(data=_shown(found, ctx.scope))


async def _delete(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    settings = await settings_of(tree, ctx.scope)
    left = {name: one for name, one in settings.enforcements.items() if name != ctx.fields["name"]}
    if len(left) < len(settings.enforcements):
        store(tree, ctx.scope, msgspec.structs.replace(settings, enforcements=left))
    return Response()


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    found = (await settings_of(tree, ctx.scope)).enforcements
    return Response(
        data={"keys": list(found), "key_info": {name: _shown(one, ctx.scope) for name, one in found.items()}}
    )
