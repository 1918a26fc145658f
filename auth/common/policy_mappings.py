"""What an auth method's people and groups may do, beside what others say of them: `users/` and `groups/`.

users/<name>, groups/<name>   an `Entry`
"""

from __future__ import annotations

import unicodedata
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.records import NAME_BYTES_MAX, Made, Records
from holdfast.core.plugin import Field, HandlerContext, StorageView, Texts
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.records import find
from holdfast.proto.errors import InvalidArgument

POLICIES: Mapping[str, Field] = {"policies": Policies("The policies.")}
WITH_GROUPS: Mapping[str, Field] = {**POLICIES, "groups": Texts("More groups that they are in.")}

NAME = {"name": "The name; upper case counts as lower case."}


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """A user or a group, or the groups that somebody was seen in."""

    format: int = 1
    policies: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


def named(ctx: HandlerContext) -> str:
    """Whom a path names."""
    return str(ctx.fields["name"]).lower()


def is_plain(name: str) -> bool:
    """Whether a name is written in the one way that counts. Servers take others for it, with more spaces or with
    wide letters: each of them would be an identity, and a count of failed logins, of its own."""
    plain = " ".join(unicodedata.normalize("NFKC", name).split())
    return name == plain and name.isprintable() and len(name.encode()) <= NAME_BYTES_MAX


async def load(view: StorageView, path: str) -> Entry | None:
    """What is stored of somebody or something; None for a name that no path can have, too."""
    try:
        return await find(view, path, Entry)
    except InvalidArgument:
        return None


async def policies_of(view: StorageView, groups: Sequence[str]) -> set[str]:
    """What some groups may do."""
    found = [await load(view, f"groups/{group}") for group in groups if "/" not in group]
    return {policy for one in found if one is not None for policy in one.policies}


class Entries(Records[Entry]):
    """Users or groups, whichever kind names. members: of POLICIES or WITH_GROUPS, by their names in requests; "value"
    stands for policies in Vault's older form. path: where they are, if not at their kind."""

    def __init__(self, kind: str, members: Mapping[str, Field], about: str, *, path: str = "") -> None:
        super().__init__(Entry, kind, members, at=path or kind, one=kind.removesuffix("s"), many=kind, about=about)

    async def made(self, ctx: HandlerContext, view: StorageView, before: Entry | None) -> Made[Entry]:  # noqa: ARG002
        """See Records."""
        given = {_MEMBER.get(name, name): ctx.data[name] for name in self.members}
        if "root" in given["policies"]:
            raise InvalidArgument("an auth method gives no token the policy root", field=next(iter(self.members)))
        return Entry(policies=given["policies"], groups=tuple(group.lower() for group in given.get("groups", ()))), ()

    async def shown(self, ctx: HandlerContext, view: StorageView, record: Entry) -> dict[str, Any]:  # noqa: ARG002
        """See Records."""
        if "value" in self.members:
            return {"key": ctx.fields["name"], "value": ",".join(record.policies)}
        groups = {"groups": ",".join(record.groups)} if "groups" in self.members else {}  # one text, as in Vault
        return {"policies": list(record.policies), **groups}


_MEMBER = {"value": "policies"}
