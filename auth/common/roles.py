"""The roles of an auth method that recognises people and programs by what others say of them: `role` and `role/<name>`.

roles/<name>   a role: a Struct with `format` and `params` beside its own members
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from holdfast.auth.common.records import Made, Records
from holdfast.auth.common.rejections import Refused, check_network
from holdfast.core.plugin import Field, HandlerContext, Login, StorageView
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams

_OLDER = {f"token_{name}": name for name in ("policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs")}
"""Older names of parameters, which most guides to Vault still use."""

_TOKEN_MEMBERS: Mapping[str, Field] = {
    **TOKEN_FIELDS,
    **{older: dataclasses.replace(TOKEN_FIELDS[name], deprecated=name) for name, older in _OLDER.items()},
}

T = TypeVar("T", bound="AnyRole")


class AnyRole(msgspec.Struct, frozen=True, kw_only=True):
    """What every role has. params: what its tokens are like."""

    format: int = 1
    params: TokenParams = TokenParams()


class Roles(Records[T]):
    """kind: the Struct. members: what requests may set of it. check: raises InvalidArgument for a role that cannot be,
    and gives warnings. path: how the method calls roles. finish: puts into a role that is written what others know of
    it. plural: another path that lists roles, which Vault's clients use."""

    def __init__(
        self, kind: type[T], members: Mapping[str, Field], check: Callable[[T], Sequence[str]], *, path: str = "role",
        plural: str = "", finish: Callable[[HandlerContext, StorageView, T], Awaitable[T]] | None = None,
    ) -> None:  # fmt: skip
        super().__init__(
            kind, "roles", {**members, **_TOKEN_MEMBERS}, at=path, lists=[name for name in (path, plural) if name],
            one="role", many="roles", capture="role", creates=True, asks_outside=finish is not None,
        )  # fmt: skip
        self._own, self._check, self._finish = members, check, finish

    async def made(self, ctx: HandlerContext, view: StorageView, before: T | None) -> Made[T]:
        """See Records."""
        role, given = before or self.kind(), {name: ctx.data[name] for name in self._own if ctx.data[name] is not None}
        role = msgspec.structs.replace(role, **given, params=role.params.changed(ctx.data, aliases=_OLDER))
        warnings = self._check(role)
        return role if self._finish is None else await self._finish(ctx, view, role), warnings

    async def shown(self, ctx: HandlerContext, view: StorageView, record: T) -> dict[str, Any]:  # noqa: ARG002
        """See Records."""
        own = {name: getattr(record, name) for name in self._own}
        if hasattr(record, "role_id"):  # which stands for the role in identities
            own["role_id"] = record.role_id
        shown = {name: list(value) if isinstance(value, tuple) else value for name, value in own.items()}
        return {**shown, **record.params.shown()}

    async def admitting(self, ctx: HandlerContext, view: StorageView, name: str) -> T:
        """The role of a login. Raises Refused where there is none, or none from there."""
        role = await self.load(view, name)
        if role is None:
            raise Refused("there is no such role")
        check_network(ctx, role.params)
        return role

    async def login_now(
        self,
        metadata: Mapping[str, str],
        view: StorageView,
        check: Callable[[T, Mapping[str, str]], None] | None = None,
    ) -> Login | None:
        """See RenewsLogins, for logins whose metadata name their role. check: raises Refused unless it still takes who
        they say it is. Groups stay as they were."""
        role = await self.load(view, metadata.get("role", ""))
        try:
            if role is not None and check is not None:
                check(role, metadata)
        except Refused:
            return None
        return None if role is None else role.params.login("", metadata=metadata)
