"""`identity/import/`: stores the entities, groups and MFA settings of a Vault snapshot under their original IDs.

The size limits of the public API do not apply. Vault has other limits, and leaving out a group or a membership could
drop a policy that denies access.
"""

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.core.identity import fields
from holdfast.core.identity.context import directory, mounts, store_of
from holdfast.core.identity.directory import is_id
from holdfast.core.identity.mfa import factors
from holdfast.core.identity.mfa.methods import METHOD_FIELDS, method_from_parameters
from holdfast.core.identity.mfa.settings import SETTINGS_NAME, Enforcement, Settings
from holdfast.core.identity.records import Alias, Entity, Group, GroupType
from holdfast.core.identity.sites import site_of
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.crypto.totp import ALGORITHMS, Key, secret_of
from holdfast.core.plugin.helpers.imported import ImportedMetadata, UnixTime
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.view import View, transaction_of

_LIST_MAX = 20_000


@dataclass(frozen=True, kw_only=True)
class _Id(Text):
    """The ID of an entity, a group, an alias or an MFA method."""

    required: bool = True

    def read(self, value: Any, name: str) -> Any:
        if not is_id(text := super().read(value, name)):
            raise InvalidArgument(f"{name} must be an ID (a UUID)", field=name)
        return text


class _Time(UnixTime):
    """A time in RFC 3339 format, which can have a fraction of a second, or in Unix seconds."""

    def read(self, value: Any, name: str) -> Any:
        if not isinstance(value, str) or "T" not in value:
            return super().read(value, name)
        with contextlib.suppress(ValueError, OverflowError):
            if (moment := datetime.fromisoformat(value)).tzinfo and moment.timestamp() >= 0:
                return moment.astimezone(UTC)
        raise InvalidArgument(f"{name} must be Unix seconds, or an RFC 3339 time after 1970", field=name)

    def schema(self) -> dict[str, Any]:
        return super().schema() | {"type": ["integer", "string"]}


_TIMES: Mapping[str, Field] = {
    "created": _Time("Time of creation.", required=True),
    "updated": _Time("Time of the last update.", required=True),
}
_ALIAS: Mapping[str, Field] = {
    "id": _Id("ID of the alias."),
    "name": Text("Name of the user or group in the auth method.", bytes_max=16 * 1024),
    "mount_accessor": Text("Accessor of the auth method.", required=True, pattern=r"[\w.-]+", rule="a mount accessor"),
    "metadata": ImportedMetadata("Metadata that the auth method set.", default={}),
    "custom_metadata": ImportedMetadata("Metadata that an operator set.", default={}),
    **_TIMES,
}
_ENTITY_OR_GROUP: Mapping[str, Field] = {
    "id": _Id("ID of the entity or group."),
    "name": fields.Name("Name of the entity or group.", required=True, slashes=True),
    "metadata": ImportedMetadata("Metadata of the entity or group.", default={}),
    "policies": fields.IdentityPolicies(
        "Policies of the entity or group.", count_max=_LIST_MAX, if_empty=IfEmpty.NOTHING
    ),
    **_TIMES,
}
_TOTP_SECRET: Mapping[str, Field] = {
    "method_id": _Id("ID of the MFA method."),
    "key": Text("TOTP key in base32.", required=True, secret=True),
    "issuer": Text("Issuer that the authenticator app displays."),
    "account_name": Text("Account that the authenticator app displays."),
    "algorithm": Text("Hash algorithm.", choices=tuple(ALGORITHMS), required=True),
    "digits": Integer("Number of digits in a code.", minimum=6, maximum=8, required=True),
    "period": Integer("Validity period of a code, in seconds.", minimum=1, required=True),
    "skew": Integer("Number of periods before and after the current one that are accepted.", maximum=1, default=0),
}
_ENTITY: Mapping[str, Field] = {
    **_ENTITY_OR_GROUP,
    "disabled": Boolean("Whether the entity is disabled.", default=False),
    "aliases": Objects("Aliases of the entity.", members=_ALIAS),
    "groups": fields.Ids("IDs of the entity's direct groups.", count_max=_LIST_MAX, if_empty=IfEmpty.NOTHING),
    "merged": fields.Ids(
        "IDs of the entities that were merged into the entity.", count_max=_LIST_MAX, if_empty=IfEmpty.NOTHING
    ),
    "totp_secrets": Objects("TOTP secrets of the entity.", members=_TOTP_SECRET),
}
_GROUP: Mapping[str, Field] = {
    **_ENTITY_OR_GROUP,
    "type": Text("Type of the group.", choices=tuple(GroupType), required=True),
    "members": fields.Ids("IDs of the member groups.", count_max=_LIST_MAX, if_empty=IfEmpty.NOTHING),
    "parents": fields.Ids(
        "IDs of the groups that have this group as a member.", count_max=_LIST_MAX, if_empty=IfEmpty.NOTHING
    ),
    "modify_index": Integer("Number of writes to the group.", default=1),
    "alias": Object("Alias of an external group.", members=_ALIAS),
}
_ENFORCEMENT: Mapping[str, Field] = {
    "id": _Id("ID of the login enforcement."),
    "name": Text("Name of the login enforcement.", required=True),
    "methods": fields.Ids("IDs of the accepted MFA methods.", required=True, if_empty=IfEmpty.NOTHING),
    "accessors": Texts(
        "Accessors of the auth methods whose logins require MFA.", count_max=_LIST_MAX, if_empty=IfEmpty.EVERYTHING
    ),
    "types": Texts("Types of the auth methods whose logins require MFA.", if_empty=IfEmpty.EVERYTHING),
    "groups": fields.Ids(
        "IDs of the groups whose members require MFA.", count_max=_LIST_MAX, if_empty=IfEmpty.EVERYTHING
    ),
    "entities": fields.Ids("IDs of the entities that require MFA.", count_max=_LIST_MAX, if_empty=IfEmpty.EVERYTHING),
}

_CASE: Mapping[str, Field] = {"ignore_case": Boolean("Let logins match the aliases in any letter case.", default=False)}
_ENTITIES: Mapping[str, Field] = {"entities": Objects("Entities to store.", members=_ENTITY), **_CASE}
_GROUPS: Mapping[str, Field] = {"groups": Objects("Groups to store.", members=_GROUP), **_CASE}
_MFA: Mapping[str, Field] = {
    "methods": Objects("All TOTP methods.", members={"id": _Id("ID of the method."), **METHOD_FIELDS}),
    "enforcements": Objects("All login enforcements.", members=_ENFORCEMENT),
}


def import_paths() -> Sequence[PathSpec]:
    """Return the paths that import entities, groups and MFA settings."""
    operations = {
        "entities": OperationSpec(_import_entities, "Import entities.", _ENTITIES, serialize=False, imports=True),
        "groups": OperationSpec(_import_groups, "Import groups.", _GROUPS, serialize=False, imports=True),
        "mfa": OperationSpec(_import_mfa, "Import the MFA methods and login enforcements.", _MFA, imports=True),
    }
    return [PathSpec(f"import/{name}", {Operation.UPDATE: spec}, spec.help) for name, spec in operations.items()]


async def _import_entities(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, View), "the identity store is built in"
    txn = transaction_of(view)
    entities = directory(view)
    # A snapshot has only its own cluster's local aliases.
    sites = {mount.accessor: await site_of(txn, ctx.scope, mount) for mount in (await mounts(view)).mounts.values()}
    async for item in paced(ctx.data["entities"]):
        stored = {name: value for name, value in item.items() if name not in ("aliases", "totp_secrets")}
        stored |= fields.policy_attributes(item["policies"])
        aliases = []
        for attributes in item["aliases"]:
            site = sites.get(attributes["mount_accessor"])
            aliases.append(Alias(**attributes, site=site.id if site else msgspec.UNSET))
            if site is not None:
                await site.record(aliases[-1])
        entity = Entity(**stored, aliases=tuple(aliases))
        await entities.put_entity(entity, await entities.entity(entity.id))
        for alias in entity.aliases if ctx.data["ignore_case"] else ():
            entities.ignore_case_of("entity", alias)
        for secret in item["totp_secrets"]:
            factors.put(store_of(view), entity.id, secret["method_id"], factors.Factor(key=_totp_key(secret)))
    return Response()


def _totp_key(secret: Mapping[str, Any]) -> Key:
    settings = {name: secret[name] for name in ("issuer", "account_name", "algorithm", "digits", "skew")}
    return Key(secret=secret_of(secret["key"], "totp_secrets"), period_s=secret["period"], **settings)


async def _import_groups(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    async for item in paced(ctx.data["groups"]):
        converted = {"type": GroupType(item["type"]), "alias": item["alias"] and Alias(**item["alias"])}
        group = Group(**{**item, **converted, **fields.policy_attributes(item["policies"])})
        await groups.put_group(group, await groups.group(group.id))
        if group.alias and ctx.data["ignore_case"]:
            groups.ignore_case_of("group", group.alias)
    return Response()


async def _import_mfa(ctx: HandlerContext, view: StorageView) -> Response:
    settings = Settings(
        methods={item["id"]: method_from_parameters(item["id"], item) for item in ctx.data["methods"]},
        enforcements={item["name"]: Enforcement(**item) for item in ctx.data["enforcements"]},
    )
    store_of(view).put(SETTINGS_NAME, settings.encode())
    return Response()
