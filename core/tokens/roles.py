"""Token roles: what tokens made by `auth/token/create/<role>` are like. The meanings are Vault's."""

from __future__ import annotations

import dataclasses
import fnmatch
import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.records import find
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry, smaller
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.decoding import FORMAT

_OF_TOKENS = (
    "token_period",
    "token_explicit_max_ttl",
    "token_num_uses",
    "token_bound_cidrs",
    "token_no_default_policy",
    "token_type",
)

_FIELDS: Mapping[str, Field] = {
    "allowed_policies": Policies(
        "The policies that tokens of this role may have; none for those of who makes them.", default=None
    ),
    "disallowed_policies": Policies("Policies that they may never have.", default=None),
    "allowed_policies_glob": Policies("As allowed_policies, with `*`.", default=None),
    "disallowed_policies_glob": Policies("As disallowed_policies, with `*`.", default=None),
    "orphan": Boolean("Whether they outlive the token that they are made with."),
    "renewable": Boolean("Whether they can be renewed; true when not given."),
    **{name: TOKEN_FIELDS[name] for name in _OF_TOKENS},
}
"""What is not sent is None, and stays as it is."""

_OLDER = {"token_period": "period", "token_explicit_max_ttl": "explicit_max_ttl", "token_bound_cidrs": "bound_cidrs"}
"""Older names of members, which Vault still takes and answers with."""

_WRITTEN: Mapping[str, Field] = {
    **_FIELDS,
    **{older: dataclasses.replace(TOKEN_FIELDS[name], deprecated=name) for name, older in _OLDER.items()},
}


class TokenRole(msgspec.Struct, frozen=True, kw_only=True):
    """A role as stored. Durations are in seconds."""

    allowed_policies: tuple[str, ...] = ()
    disallowed_policies: tuple[str, ...] = ()
    allowed_policies_glob: tuple[str, ...] = ()
    disallowed_policies_glob: tuple[str, ...] = ()
    orphan: bool = False
    renewable: bool = True
    token_period: int = 0
    token_explicit_max_ttl: int = 0
    token_num_uses: int = 0
    token_bound_cidrs: tuple[str, ...] = ()
    token_no_default_policy: bool = False
    token_type: str = ""
    format: int = FORMAT

    @property
    def restricts(self) -> bool:
        """Whether the role says which policies its tokens may have."""
        return bool(self.allowed_policies or self.allowed_policies_glob)

    @property
    def decides(self) -> bool:
        """Whether the role says anything of policies. One that does not leaves it at those of who makes the token."""
        return self.restricts or bool(self.disallowed_policies or self.disallowed_policies_glob)

    def forbids(self, policy: str) -> bool:
        """Whether no token of this role may have a policy."""
        return policy in self.disallowed_policies or _globbed(policy, self.disallowed_policies_glob)

    def allows(self, policy: str) -> bool:
        """Whether a token of this role may have a policy that was asked for."""
        if policy == ROOT_POLICY and ROOT_POLICY not in self.allowed_policies:
            return False
        if self.forbids(policy):
            return False
        return not self.restricts or policy in self.allowed_policies or _globbed(policy, self.allowed_policies_glob)


def _globbed(policy: str, patterns: tuple[str, ...]) -> bool:
    """By patterns in which `*` alone is a wildcard."""
    return any(fnmatch.fnmatchcase(policy, re.sub(r"([?\[])", r"[\1]", pattern)) for pattern in patterns)


async def load(view: StorageView, name: str) -> TokenRole | None:
    """The role of a name. Raises Corruption."""
    return await find(view, f"role/{name}", TokenRole)


async def as_role_has_it(view: StorageView, entry: TokenEntry) -> TokenEntry:
    """The entry of a token that is to be renewed with the bounds that its role sets now, as Vault's; as it is when no
    role made it. Raises FailedPrecondition when the role is gone: deleting a role ends its tokens with their time."""
    if not entry.role:
        return entry
    role = await load(view, entry.role)
    if role is None:
        raise FailedPrecondition("the token role that made this token has been deleted: make another token")
    explicit_s = smaller(entry.explicit_max_ttl_s, role.token_explicit_max_ttl)
    return msgspec.structs.replace(entry, period_s=role.token_period, explicit_max_ttl_s=explicit_s)


def role_paths() -> tuple[PathSpec, ...]:
    """The paths below `auth/token/roles`."""
    listing = OperationSpec(_list, "List the roles.")
    return (
        PathSpec("roles", {Operation.LIST: listing, Operation.READ: listing}, "The token roles."),
        PathSpec(
            "roles/{role}",
            {
                Operation.READ: OperationSpec(_read, "Read a role."),
                Operation.UPDATE: OperationSpec(_write, "Make or change a role.", _WRITTEN),
                Operation.DELETE: OperationSpec(_delete, "Delete a role."),
            },
            "A token role.",
            captures={"role": "Its name."},
            exists=_exists,
        ),
    )


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    names = await all_names(view, "role")
    if not names:
        raise NotFound("there are no token roles")
    return Response(data={"keys": names})


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    return await load(view, ctx.fields["role"]) is not None


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    role = await load(view, ctx.fields["role"])
    if role is None:
        raise NotFound("there is no token role of this name")
    shown: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(role))
    del shown["format"]
    older = {older: shown[name] for name, older in _OLDER.items()}
    return Response(data={"name": ctx.fields["role"], **shown, **older})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    name = ctx.fields["role"]
    role = await load(view, name) or TokenRole()
    view.put(f"role/{name}", msgspec.msgpack.encode(msgspec.structs.replace(role, **_given(ctx.data))))
    return Response()


def _given(data: Mapping[str, Any]) -> dict[str, Any]:
    both = {name: data[_OLDER.get(name, name)] if data[name] is None else data[name] for name in _FIELDS}
    given = {name: value for name, value in both.items() if value is not None}
    if ROOT_POLICY in given.get("allowed_policies_glob", ()):
        raise InvalidArgument("the policy root is allowed by its name only", field="allowed_policies_glob")
    return given


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    if await load(view, ctx.fields["role"]) is not None:
        view.delete(f"role/{ctx.fields['role']}")
    return Response()
