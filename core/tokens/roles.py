"""Token roles: the settings for tokens created at `auth/token/create/<role>`, as in Vault."""

from __future__ import annotations

import dataclasses
import fnmatch
import re
from collections.abc import AsyncIterator, Mapping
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
from holdfast.core.plugin.diagnostics import Finding, revalidate, stored_records
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.records import find
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry, smaller
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.decoding import FORMAT

_TOKEN_PARAMETERS = (
    "token_period",
    "token_explicit_max_ttl",
    "token_num_uses",
    "token_no_default_policy",
    "token_type",
)

_FIELDS: Mapping[str, Field] = {
    "allowed_policies": Policies(
        "Policies that tokens of this role may have. If empty, they are limited to the calling token's policies.",
        default=None,
    ),
    "disallowed_policies": Policies("Policies that tokens of this role must not have.", default=None),
    "allowed_policies_glob": Policies("Like allowed_policies, but with `*` as a wildcard.", default=None),
    "disallowed_policies_glob": Policies("Like disallowed_policies, but with `*` as a wildcard.", default=None),
    "orphan": Boolean("Create orphan tokens, which are not revoked with the calling token."),
    "renewable": Boolean("Allow tokens of this role to be renewed. Defaults to true."),
    **{name: TOKEN_FIELDS[name] for name in _TOKEN_PARAMETERS},
    "token_bound_cidrs": Networks("CIDR blocks from which the role's tokens can be used.", default=None),
}
"""The parameters of a token role. An omitted parameter is None and leaves the stored value unchanged."""

_DEPRECATED_NAMES = {
    "token_period": "period",
    "token_explicit_max_ttl": "explicit_max_ttl",
    "token_bound_cidrs": "bound_cidrs",
}
"""Deprecated parameter names that Vault still accepts and returns."""

_WRITE_FIELDS: Mapping[str, Field] = {
    **_FIELDS,
    **{older: dataclasses.replace(_FIELDS[name], deprecated=name) for name, older in _DEPRECATED_NAMES.items()},
}


class TokenRole(msgspec.Struct, frozen=True, kw_only=True):
    """A stored token role. Durations are in seconds."""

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
        """Whether the role has a list of allowed policies."""
        return bool(self.allowed_policies or self.allowed_policies_glob)

    @property
    def decides(self) -> bool:
        """Whether the role has any policy rules. Without any, tokens are limited to their parent's policies."""
        return self.restricts or bool(self.disallowed_policies or self.disallowed_policies_glob)

    def forbids(self, policy: str) -> bool:
        """Return whether the role disallows a policy."""
        # An older release may have stored a pattern in disallowed_policies. It fails closed.
        return _matches_glob(policy, (*self.disallowed_policies, *self.disallowed_policies_glob))

    def allows(self, policy: str) -> bool:
        """Return whether the role allows a requested policy."""
        if policy == ROOT_POLICY and ROOT_POLICY not in self.allowed_policies:
            return False
        if self.forbids(policy):
            return False
        return (
            not self.restricts or policy in self.allowed_policies or _matches_glob(policy, self.allowed_policies_glob)
        )


def _matches_glob(policy: str, patterns: tuple[str, ...]) -> bool:
    """Return whether a policy matches any pattern. Only `*` is a wildcard."""
    return any(fnmatch.fnmatchcase(policy, re.sub(r"([?\[])", r"[\1]", pattern)) for pattern in patterns)


async def load(view: StorageView, name: str) -> TokenRole | None:
    """Return a role, or None if it does not exist. Raises Corruption."""
    return await find(view, f"role/{name}", TokenRole)


async def apply_role_limits(view: StorageView, entry: TokenEntry) -> TokenEntry:
    """Return a token entry with its role's current limits, for a renewal, as in Vault. Without a role it is unchanged.

    Raises FailedPrecondition if the role was deleted, so that its tokens expire at the end of their current TTL.
    """
    if not entry.role:
        return entry
    role = await load(view, entry.role)
    if role is None:
        raise FailedPrecondition("the token role that created this token has been deleted: create a new token")
    explicit_s = smaller(entry.explicit_max_ttl_s, role.token_explicit_max_ttl)
    return msgspec.structs.replace(entry, period_s=role.token_period, explicit_max_ttl_s=explicit_s)


def role_paths() -> tuple[PathSpec, ...]:
    """Return the paths below `auth/token/roles`."""
    listing = OperationSpec(_list, "List the token roles.")
    return (
        PathSpec("roles", {Operation.LIST: listing, Operation.READ: listing}, "The token roles."),
        PathSpec(
            "roles/{role}",
            {
                Operation.READ: OperationSpec(_read, "Read a token role."),
                Operation.UPDATE: OperationSpec(_write, "Create or update a token role.", _WRITE_FIELDS),
                Operation.DELETE: OperationSpec(_delete, "Delete a token role."),
            },
            "A token role.",
            captures={"role": "Name of the token role."},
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
        raise NotFound("no such token role")
    fields: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(role))
    del fields["format"]
    older = {older: fields[name] for name, older in _DEPRECATED_NAMES.items()}
    if ctx.vault_api:
        fields |= {"token_type": role.token_type or "default-service", "allowed_entity_aliases": [], "path_suffix": ""}
    return Response(data={"name": ctx.fields["role"], **fields, **older})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    name = ctx.fields["role"]
    role = msgspec.structs.replace(await load(view, name) or TokenRole(), **_changes_from(ctx.data))
    _validate(role)
    view.put(f"role/{name}", msgspec.msgpack.encode(role))
    return Response()


def _validate(role: TokenRole) -> None:
    for name in ("allowed_policies", "disallowed_policies"):
        if any("*" in policy for policy in getattr(role, name)):
            raise InvalidArgument(f'"*" is not a wildcard in {name}: use {name}_glob for patterns', field=name)


async def diagnose_roles(view: StorageView) -> AsyncIterator[Finding]:
    """Report stored token roles that would fail validation if they were written now."""
    async for name, role in stored_records(view, "role", TokenRole):
        for finding in revalidate(f"roles/{name}", _validate, role):
            yield finding


def _changes_from(data: Mapping[str, Any]) -> dict[str, Any]:
    merged = {name: data[_DEPRECATED_NAMES.get(name, name)] if data[name] is None else data[name] for name in _FIELDS}
    changes = {name: value for name, value in merged.items() if value is not None}
    if ROOT_POLICY in changes.get("allowed_policies_glob", ()):
        raise InvalidArgument("the root policy can be allowed only in allowed_policies", field="allowed_policies_glob")
    return changes


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    if await load(view, ctx.fields["role"]) is not None:
        view.delete(f"role/{ctx.fields['role']}")
    return Response()
