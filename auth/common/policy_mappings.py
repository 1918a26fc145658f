"""Maps the users and groups of an external identity provider to policies.

users/<name>, groups/<name>   an `Entry`
deleted-users/<name>          a `Deletion`, in data from below feature level 9
"""

import unicodedata
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any

import msgspec

from holdfast.auth.common import observations
from holdfast.auth.common.records import NAME_BYTES_MAX, Records, RecordWithWarnings
from holdfast.common.insecure import Risk
from holdfast.core.plugin import Field, HandlerContext, IfEmpty, StorageView, Texts
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.imported import imported_groups
from holdfast.core.plugin.helpers.token_params import root_risks
from holdfast.core.plugin.internal.accounts import UNDATED, Account
from holdfast.core.plugin.internal.layout import ObjectKind
from holdfast.core.plugin.internal.replicas import lacks_primary
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded, find
from holdfast.proto.errors import InvalidArgument

POLICIES: Mapping[str, Field] = {"policies": Policies("Policies to attach to tokens.", if_empty=IfEmpty.NOTHING)}
WITH_GROUPS: Mapping[str, Field] = {
    **POLICIES,
    "groups": Texts("Additional groups that the user belongs to.", if_empty=IfEmpty.NOTHING),
}

NAME = {"name": "Username (case-insensitive)."}

_DELETED_USERS = "deleted-users/"

USER_OBJECTS = ObjectKind("user", "users/", parts=(_DELETED_USERS,))


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """A user's or group's mapping, or the groups that a user had at the last login."""

    format: int = 1
    policies: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    value: str | None = None
    """The policies as a client wrote them in the parameter `value`."""
    is_null: bool = False
    """Whether a client wrote null to `value`, which Vault then returns."""


class Deletion(msgspec.Struct, frozen=True, kw_only=True):
    """When a user's mapping was deleted. It is only read, so that the subscriptions which it ended stay so."""

    format: int = 1
    mapping_deleted: datetime


def requested_name(ctx: HandlerContext) -> str:
    """Return the name in the request path, in lower case."""
    return str(ctx.fields["name"]).lower()


def is_normalized(name: str) -> bool:
    """Return whether a name is normalized.

    Servers ignore extra spaces and full-width letters, so each variant would get its own entity and lockout counter.
    """
    plain = " ".join(unicodedata.normalize("NFKC", name).split())
    return name == plain and name.isprintable() and len(name.encode()) <= NAME_BYTES_MAX


async def load(view: StorageView, path: str) -> Entry | None:
    """Load a user's or group's policy mapping. Returns None if it does not exist or the name is invalid."""
    try:
        return await find(view, path, Entry)
    except InvalidArgument:
        return None


async def load_seen(view: StorageView, name: str) -> Entry | None:
    """Load the groups that a user last had. Returns None if none were recorded or the name is invalid."""
    try:
        seen = decoded(Entry, await observations.get(view, f"seen/{name}"))
    except InvalidArgument:
        return None
    replicated = await load(view, f"seen/{name}")
    if seen is None or replicated is None or seen == replicated or lacks_primary(view):
        return seen
    # A login that confirms the replicated groups writes nothing, so either record may be the later one.
    return Entry(groups=tuple(sorted(set(seen.groups) & set(replicated.groups))))


async def last_groups(view: StorageView, name: str, renewal_data: Mapping[str, str]) -> tuple[str, ...] | None:
    """Return the last known groups of a token's holder, which are inferred for a token that Vault issued, or None."""
    seen = await load_seen(view, name) if name else None
    return imported_groups(renewal_data) if seen is None else seen.groups


async def save_seen(view: StorageView, name: str, groups: tuple[str, ...]) -> None:
    """Record a user's groups for renewals."""
    await observations.put(view, f"seen/{name}", msgspec.msgpack.encode(Entry(groups=groups)))


async def policies_of(view: StorageView, groups: Sequence[str], kind: str = "groups") -> set[str]:
    """Return the policies that are mapped to the groups. A group without a mapping adds no precondition.

    kind: the storage prefix of the mappings.
    """
    policies = set[str]()
    async for group in paced(groups):
        path = f"{kind}/{group}"
        with view.listings(checked=False), suppress(InvalidArgument):  # no mapping can have such a name
            if (
                "" not in group.split("/")
                and await view.probe(path)
                and (mapping := await load(view, path)) is not None
            ):
                policies.update(mapping.policies)
    return policies


class Entries(Records[Entry]):
    """The stored mappings from users, or from groups, to policies.

    kind: the storage prefix, such as "users" or "groups". path: the API path, if it differs from `kind`.
    fields: the write parameters: POLICIES, WITH_GROUPS, or a single "value" (Vault's older name for the policies).
    """

    def __init__(self, kind: str, fields: Mapping[str, Field], about: str, *, path: str = "") -> None:
        super().__init__(
            Entry, kind, fields, path=path or kind, singular=kind.removesuffix("s"), plural=kind, about=about
        )

    async def load_account(self, view: StorageView, name: str) -> Account:
        """Return a provider's user, who is the same with or without a mapping."""
        deletion = None
        with suppress(InvalidArgument):  # no mapping can have such a name
            deletion = await find(view, _DELETED_USERS + name, Deletion) if name else None
        return Account(id="", created=UNDATED if deletion is None else deletion.mapping_deleted)

    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: Entry | None,  # noqa: ARG002
    ) -> RecordWithWarnings[Entry]:
        value = text if isinstance(text := ctx.data.get("value"), str) else None
        policies = POLICIES["policies"].read(value or "", "value") if "value" in self.fields else ctx.data["policies"]
        groups = tuple(group.lower() for group in ctx.data.get("groups", ()))
        return Entry(
            policies=policies, groups=groups, value=value, is_null=isinstance(ctx.data.get("value"), NullMap)
        ), ()

    def grant_risks(self, record: Entry) -> Sequence[Risk]:
        return root_risks(next(iter(self.fields)), record.policies)

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Entry) -> dict[str, Any]:  # noqa: ARG002
        if "value" in self.fields:
            value = (",".join(record.policies) or None) if record.value is None else record.value
            return {"key": ctx.fields["name"]} | ({} if value is None and not record.is_null else {"value": value})
        groups = (
            {"groups": ",".join(record.groups)} if "groups" in self.fields else {}
        )  # a comma-separated string, as in Vault
        return {"policies": list(record.policies), **groups}
