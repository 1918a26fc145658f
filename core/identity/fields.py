"""Parameter types for entities, aliases and groups, and the response format of aliases."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.core.identity.directory import is_id
from holdfast.core.identity.records import Alias, Entity, Group
from holdfast.core.mounts.table import Mount, MountTable
from holdfast.core.plugin import HandlerContext, Text, Texts
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.forms import Metadata, Policies
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import InvalidArgument

NAME_BYTES_MAX = 256
"""The maximum length of an entity or group name, in UTF-8 bytes."""

ALIAS_NAME_BYTES_MAX = 1024

_POLICIES = Policies("")


def checked_name(text: str, field: str = "name", *, slashes: bool = False) -> str:
    """Return a name if it is valid as a path segment. Otherwise raise InvalidArgument for `field`.

    slashes: allow "/", as in the name of an entity or a group.
    """
    if (
        not text
        or text in (".", "..")
        or ("/" in text and not slashes)
        or not text.isprintable()
        or len(text.encode(errors="surrogatepass")) > NAME_BYTES_MAX
    ):
        without = "" if slashes else ' without "/"'
        raise InvalidArgument(
            f"a name must be 1 to {NAME_BYTES_MAX} bytes of printable characters{without}", field=field
        )
    return text


@dataclass(frozen=True, kw_only=True)
class Name(Text):
    """The name of an object of the identity store."""

    slashes: bool = False

    def read(self, value: Any, name: str) -> Any:
        text = super().read(value, name)
        return checked_name(text, name, slashes=self.slashes) if text else text


@dataclass(frozen=True, kw_only=True)
class Names(Texts):
    """A list of names, each valid as a path segment."""

    def read(self, value: Any, name: str) -> Any:
        return tuple(checked_name(text, name) for text in super().read(value, name))


@dataclass(frozen=True, kw_only=True)
class IdentityMetadata(Metadata):
    """The metadata of an entity, a group or an alias."""

    bytes_max: int = 64 * (128 + 512)
    key_bytes_max: int = 128
    value_bytes_max: int = 512


@dataclass(frozen=True, kw_only=True)
class IdentityPolicies(Policies):
    """Policy names for an entity or a group. The root policy is not allowed."""

    as_written: bool = True

    def read(self, value: Any, name: str) -> Any:
        names = super().read(value, name)
        if ROOT_POLICY in self.effective(names):
            raise InvalidArgument(
                "the root policy can be attached only to tokens, not to entities or groups", field=name
            )
        return names


def check_same_id(named: Entity | Group | None, requested_id: str) -> None:
    """Raise InvalidArgument if a write by name has the ID of another object, which its path does not authorize."""
    if requested_id and (named is None or named.id != requested_id):
        raise InvalidArgument("id is not the ID of the object with this name: use the id/ path to rename", field="id")


def metadata_attributes(written: dict[str, str] | None) -> dict[str, Any]:
    """Return the attributes of an entity or a group for its metadata parameter, if it was sent."""
    if written is None:
        return {}
    return {"metadata": dict(written), "metadata_cleared": not written and not isinstance(written, NullMap)}


def metadata_as_written(ctx: HandlerContext, owner: Entity | Group) -> dict[str, str] | None:
    """Return the metadata of an entity or a group, or None if it has none."""
    return owner.metadata or ({} if owner.metadata_cleared and ctx.vault_api else None)


def null_until_written(ctx: HandlerContext, value: Collection[str], *, written: bool) -> Collection[str] | None:
    """Return a list or a map for a response. On Vault's API, an empty one that no client has written is null."""
    return value if value or written or not ctx.vault_api else None


def policy_attributes(written: Sequence[str] | None) -> dict[str, tuple[str, ...]]:
    """Return the attributes of an entity or a group for an `IdentityPolicies` parameter, if it was sent."""
    if written is None:
        return {}
    policies, spelled = _POLICIES.effective(written), tuple(dict.fromkeys(filter(None, map(str.strip, written))))
    return {"policies": policies, "written_policies": () if spelled == policies else spelled}


def policies_as_written(owner: Entity | Group) -> list[str]:
    """Return the policies in the client's spelling, unless a merge or an older release has changed them since."""
    is_current = _POLICIES.effective(owner.written_policies) == owner.policies
    return list(owner.written_policies if is_current else owner.policies)


@dataclass(frozen=True, kw_only=True)
class Ids(Texts):
    """A list of distinct IDs."""

    kind: ClassVar[str] = "list of ids"

    def read(self, value: Any, name: str) -> Any:
        ids = super().read(value, name)
        if not all(map(is_id, ids)):
            raise InvalidArgument(f"{name} must be a list of IDs (UUIDs)", field=name)
        return ids


ALIAS_NAME = Text("Name of the user or group in the auth method, such as a username.", bytes_max=ALIAS_NAME_BYTES_MAX)


def alias_data(ctx: HandlerContext, alias: Alias, canonical_id: str, table: MountTable) -> dict[str, Any]:
    """Return an alias's `key_info` for a list response."""
    full = alias_to_response(ctx, alias, canonical_id, table)
    names = "name canonical_id mount_accessor mount_path mount_type metadata custom_metadata local"
    return {name: full[name] for name in names.split()}


def alias_summary(ctx: HandlerContext, alias: Alias, table: MountTable) -> dict[str, Any]:
    """Return an alias as part of its entity's or group's `key_info`."""
    full = alias_to_response(ctx, alias, "", table)
    return {name: full[name] for name in ("id", "name", "mount_accessor", "mount_path", "mount_type")}


def alias_to_response(ctx: HandlerContext, alias: Alias, canonical_id: str, table: MountTable) -> dict[str, Any]:
    """Return an alias in Vault's response format."""
    path, mount = mounted(table, alias.mount_accessor) or ("", None)
    return {
        "id": alias.id,
        "name": alias.name,
        "canonical_id": canonical_id,
        "mount_accessor": alias.mount_accessor,
        "mount_path": path,
        "mount_type": "" if mount is None else mount.type_name,
        "metadata": alias.metadata or None,
        "custom_metadata": null_until_written(ctx, alias.custom_metadata, written=alias.custom_metadata_written),
        "creation_time": rfc3339(alias.created),
        "last_update_time": rfc3339(alias.updated),
        "local": bool(alias.site),
        "merged_from_canonical_ids": None,
    }


def mounted(table: MountTable, accessor: str) -> tuple[str, Mount] | None:
    """Return the path and the entry of the mount with an accessor, or None."""
    return next(((path, mount) for path, mount in table.mounts.items() if mount.accessor == accessor), None)
