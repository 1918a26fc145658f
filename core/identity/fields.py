"""Members of requests about entities, aliases and groups, read and checked; and how records are shown."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.core.identity.directory import is_id
from holdfast.core.identity.records import Alias
from holdfast.core.mounts.table import Mount, MountTable
from holdfast.core.plugin import Text, Texts
from holdfast.core.plugin.forms import Metadata, Policies
from holdfast.core.plugin.times import rfc3339
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import InvalidArgument

NAME_BYTES_MAX = 256
"""The longest name of an entity or a group, in bytes of UTF-8."""

ALIAS_NAME_BYTES_MAX = 1024


def checked_name(text: str, field: str = "name") -> str:
    """A name as a path may hold it. Raises InvalidArgument, naming `field`."""
    if (
        not text
        or text in (".", "..")
        or "/" in text
        or not text.isprintable()
        or len(text.encode(errors="surrogatepass")) > NAME_BYTES_MAX
    ):
        raise InvalidArgument(f'a name is 1 to {NAME_BYTES_MAX} bytes of printable characters without "/"', field=field)
    return text


@dataclass(frozen=True, kw_only=True)
class Name(Text):
    """The name of an entity or a group."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        text = super().read(value, name)
        return checked_name(text, name) if text else text


@dataclass(frozen=True, kw_only=True)
class Names(Texts):
    """Names of entities, groups or what else a path names."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        return tuple(checked_name(text, name) for text in super().read(value, name))


@dataclass(frozen=True, kw_only=True)
class Notes(Metadata):
    """What may be noted about an entity, a group or an alias."""

    bytes_max: int = 64 * (128 + 512)
    key_bytes_max: int = 128
    value_bytes_max: int = 512


@dataclass(frozen=True, kw_only=True)
class GivenPolicies(Policies):
    """Names of policies. The policy root is given to no entity and no group."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        names = super().read(value, name)
        if ROOT_POLICY in names:
            raise InvalidArgument("the policy root is given to tokens only, not to entities and groups", field=name)
        return names


@dataclass(frozen=True, kw_only=True)
class Ids(Texts):
    """Ids, each once."""

    kind: ClassVar[str] = "list of ids"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a tuple of str."""
        found = super().read(value, name)
        if not all(map(is_id, found)):
            raise InvalidArgument(f"{name} must be ids", field=name)
        return found


ALIAS_NAME = Text("What the mount calls them, such as a user's name.", bytes_max=ALIAS_NAME_BYTES_MAX)
"""Whatever an auth method calls somebody."""


def alias_data(alias: Alias, canonical_id: str, table: MountTable) -> dict[str, Any]:
    """What a list shows of an alias."""
    shown = alias_shown(alias, canonical_id, table)
    return {name: shown[name] for name in ("name", "canonical_id", "mount_accessor", "mount_path", "mount_type")}


def alias_shown(alias: Alias, canonical_id: str, table: MountTable) -> dict[str, Any]:
    """An alias as Vault shows it."""
    path, mount = mounted(table, alias.mount_accessor) or ("", None)
    return {
        "id": alias.id,
        "name": alias.name,
        "canonical_id": canonical_id,
        "mount_accessor": alias.mount_accessor,
        "mount_path": path,
        "mount_type": "" if mount is None else mount.type,
        "metadata": alias.metadata or None,
        "custom_metadata": alias.custom_metadata or None,
        "creation_time": rfc3339(alias.created),
        "last_update_time": rfc3339(alias.updated),
        "local": False,
    }


def mounted(table: MountTable, accessor: str) -> tuple[str, Mount] | None:
    """The mount of an accessor: (its path, itself)."""
    return next(((path, mount) for path, mount in table.mounts.items() if mount.accessor == accessor), None)
