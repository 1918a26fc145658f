"""The roles of auth methods that rely on an external identity provider, at `role` and `role/<name>`.

roles/<name>   a role: a subclass of `AnyRole`
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, check_network
from holdfast.core.plugin import Field, HandlerContext, Login, StorageView
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams

_OLDER = {f"token_{name}": name for name in ("policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs")}
"""Deprecated parameter names, which most Vault guides still use."""

_TOKEN_MEMBERS: Mapping[str, Field] = {
    **TOKEN_FIELDS,
    **{older: dataclasses.replace(TOKEN_FIELDS[name], deprecated=name) for name, older in _OLDER.items()},
}

T = TypeVar("T", bound="AnyRole")


class AnyRole(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that all roles have. params: the token parameters."""

    format: int = 1
    params: TokenParams = TokenParams()


class Roles(Records[T]):
    """The roles of one auth method.

    kind: the role's Struct. members: its parameters, besides the token parameters.
    check: raises InvalidArgument for an invalid role, and returns warnings.
    path: the API path. plural: a second list path, which Vault's clients use.
    finish: completes a role before it is stored, and may contact external services.
    """

    def __init__(
        self,
        kind: type[T],
        members: Mapping[str, Field],
        check: Callable[[T], Sequence[str]],
        *,
        path: str = "role",
        plural: str = "",
        finish: Callable[[HandlerContext, StorageView, T], Awaitable[T]] | None = None,
    ) -> None:
        super().__init__(
            kind,
            "roles",
            {**members, **_TOKEN_MEMBERS},
            at=path,
            lists=[name for name in (path, plural) if name],
            one="role",
            many="roles",
            capture="role",
            creates=True,
            asks_outside=finish is not None,
        )
        self._own, self._check, self._finish = members, check, finish

    async def build_record(self, ctx: HandlerContext, view: StorageView, before: T | None) -> RecordWithWarnings[T]:
        role, updates = (
            before or self.kind(),
            {name: ctx.data[name] for name in self._own if ctx.data[name] is not None},
        )
        role = msgspec.structs.replace(role, **updates, params=role.params.changed(ctx.data, aliases=_OLDER))
        warnings = self._check(role)
        return role if self._finish is None else await self._finish(ctx, view, role), warnings

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: T) -> dict[str, Any]:  # noqa: ARG002
        own = {name: getattr(record, name) for name in self._own}
        if hasattr(record, "role_id"):  # used as the entity alias
            own["role_id"] = record.role_id
        presented = {name: list(value) if isinstance(value, tuple) else value for name, value in own.items()}
        return {**presented, **record.params.to_response()}

    async def admitting(self, ctx: HandlerContext, view: StorageView, name: str) -> T:
        """Load the role for a login. Raises Refused if it does not exist or excludes the client's address."""
        role = await self.load(view, name)
        if role is None:
            raise LoginRejected("the role does not exist")
        check_network(ctx, role.params)
        return role

    async def login_now(
        self,
        metadata: Mapping[str, str],
        view: StorageView,
        check: Callable[[T, Mapping[str, str]], None] | None = None,
    ) -> Login | None:
        """Re-evaluate a login for token renewal, with the role that its metadata names. Groups are left unchanged.

        check: raises Refused if the role no longer accepts the identity in the metadata.
        """
        role = await self.load(view, metadata.get("role", ""))
        try:
            if role is not None and check is not None:
                check(role, metadata)
        except LoginRejected:
            return None
        return None if role is None else role.params.login("", metadata=metadata)
