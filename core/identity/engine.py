"""`identity/`: entities, groups, their aliases and lookups, MFA, identity tokens and the OIDC provider."""

from collections.abc import AsyncIterator, Callable, Collection, Sequence

from holdfast.core.identity import effects, entities, fields, groups, imports
from holdfast.core.identity.aliases import alias_paths
from holdfast.core.identity.context import alias_mounts, directory, directory_for_mount
from holdfast.core.identity.letter_case import warn_of_other_case
from holdfast.core.identity.mfa.enforcements import EnforcementPaths
from holdfast.core.identity.mfa.logins import enrolment_path
from holdfast.core.identity.mfa.methods import method_paths
from holdfast.core.identity.oidc import imports as oidc_imports
from holdfast.core.identity.oidc.issuer import diagnose_issuers
from holdfast.core.identity.oidc.provider import ProviderPaths
from holdfast.core.identity.oidc.settings import settings_paths
from holdfast.core.identity.oidc.tokens import token_paths
from holdfast.core.identity.presentation import PRESENTATION
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import with_effects
from holdfast.core.plugin.presentation import AUTH_ACCESSOR
from holdfast.core.tokens.batch import BatchTokens
from holdfast.proto.errors import InvalidArgument

IDENTITY_PATH = "identity/"

_LOOKUP = {
    "id": Text("ID of the entity or group."),
    "name": fields.Name("Name of the entity or group.", slashes=True),
    "alias_id": Text("ID of an alias."),
    "alias_name": Text("Name of an alias. Requires alias_mount_accessor."),
    "alias_mount_accessor": Text("Accessor of the alias's mount.", refers_to=AUTH_ACCESSOR),
}


class IdentityEngine:
    """Serves `identity/`. methods: the available auth method types. batch: issues OIDC access tokens."""

    type = "identity"
    help = "The identity store: entities, groups and aliases, MFA, and the OIDC provider."
    presentation = PRESENTATION
    sole_routes = (
        "group-alias/id",
        "group-alias/id/{id}",
        "mfa/login-enforcement",
        "mfa/login-enforcement/{name}",
        "mfa/method/totp",
        "mfa/method/totp/admin-destroy",
        "mfa/method/totp/admin-generate",
        "mfa/method/totp/generate",
        "mfa/method/totp/{id}",
        "oidc/assignment",
        "oidc/assignment/{name}",
        "oidc/client",
        "oidc/client/{name}",
        "oidc/config",
        "oidc/introspect",
        "oidc/key",
        "oidc/key/{name}",
        "oidc/key/{name}/rotate",
        "oidc/provider",
        "oidc/provider/{name}",
        "oidc/provider/{name}/authorize",
        "oidc/provider/{name}/userinfo",
        "oidc/role",
        "oidc/role/{name}",
        "oidc/scope",
        "oidc/scope/{name}",
        "oidc/token/{name}",
    )

    def __init__(
        self,
        methods: Collection[str] = (),
        batch: BatchTokens | None = None,
        api_addresses: Callable[[], Collection[str]] = tuple,
    ) -> None:
        self._api_addresses = api_addresses
        self._provider = ProviderPaths(batch)
        self._enforcements = EnforcementPaths(methods)

    def paths(self) -> Sequence[PathSpec]:
        paths = (
            *entities.entity_paths(),
            *alias_paths(),
            *groups.group_paths(),
            enrolment_path(),
            *method_paths(),
            *self._enforcements.paths(),
            *settings_paths(),
            *token_paths(),
            *self._provider.paths(),
            *imports.import_paths(),
            *oidc_imports.import_paths(),
            PathSpec(
                "lookup/entity",
                {Operation.UPDATE: OperationSpec(_lookup_entity, "Look up an entity.", _LOOKUP, serialize=False)},
                "Looks up an entity by ID, name or alias.",
            ),
            PathSpec(
                "lookup/group",
                {Operation.UPDATE: OperationSpec(_lookup_group, "Look up a group.", _LOOKUP, serialize=False)},
                "Looks up a group by ID, name or alias.",
            ),
        )
        return with_effects(paths, effects.EFFECTS)

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        """Report unreliable default issuers, and aliases that a login in another letter case would not find."""
        async for finding in diagnose_issuers(ctx, view, self._api_addresses()):
            yield finding
        ids = [id_ async for id_ in directory(view).entities_without_case_index()]
        if ids:  # one finding, because there may be thousands
            yield Finding(
                f"entity/id/{min(ids)}",
                f"an earlier release stored an alias with upper-case letters for this entity ({len(ids)} in all), so a"
                " login in another letter case would get a new entity, without this one's MFA or disabled state",
                "write each entity once, without changes: `holdfast write -f identity/entity/id/ID`",
            )


async def _lookup_entity(ctx: HandlerContext, view: StorageView) -> Response:
    """Look up an entity. As in Vault, the response is empty if none is found."""
    store = directory(view)
    by, value, accessor = _criterion(ctx)
    match by:
        case "id":
            entity = await store.moved(value)
        case "name":
            entity = await store.entity_named(value, any_case=ctx.like_vault)
        case "alias_id":
            entity = await store.entity_of_alias_id(value)
        case _:
            store = await directory_for_mount(ctx, view, accessor)
            entity = await store.entity_of_alias(accessor, value)
    if entity is None:
        other = await store.entity_named(value, any_case=True) if by == "name" else None
        return await warn_of_other_case(ctx, other, effects.READ_ENTITY)
    await effects.authorize(ctx, effects.READ_ENTITY, entity)
    return Response(data=await entities.to_response(ctx, entity, store, await alias_mounts(ctx, view)))


async def _lookup_group(ctx: HandlerContext, view: StorageView) -> Response:
    store = directory(view)
    by, value, accessor = _criterion(ctx)
    match by:
        case "id":
            group = await store.group(value)
        case "name":
            group = await store.group_named(value, any_case=ctx.like_vault)
        case "alias_id":
            group = await store.group_of_alias_id(value)
        case _:
            group = await store.group_of_alias(accessor, value)
    if group is None:
        other = await store.group_named(value, any_case=True) if by == "name" else None
        return await warn_of_other_case(ctx, other, effects.READ_GROUP)
    await effects.authorize(ctx, effects.READ_GROUP, group)
    return await groups.to_response(ctx, group, store, await alias_mounts(ctx, view))


def _criterion(ctx: HandlerContext) -> tuple[str, str, str]:
    """Return the lookup criterion: the parameter's name, its value and the mount accessor."""
    accessor = ctx.data["alias_mount_accessor"]
    criteria = [(by, ctx.data[by]) for by in ("id", "name", "alias_id", "alias_name") if ctx.data.get(by)]
    if len(criteria) != 1:
        raise InvalidArgument(
            "specify exactly one of id, name, alias_id, or alias_name with alias_mount_accessor", field="id"
        )
    by, value = criteria[0]
    if by == "alias_name" and not accessor:
        raise InvalidArgument("alias_mount_accessor is required with alias_name", field="alias_mount_accessor")
    return by, value, accessor
