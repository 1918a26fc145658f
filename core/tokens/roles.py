"""Token roles: the settings for tokens created at `auth/token/create/<role>`, as in Vault.

`grants.py` applies a role to a new token, and `renewal.py` applies it again at each renewal.
"""

from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

import msgspec

from holdfast.common import insecure
from holdfast.common.globs import matches_glob
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import (
    NULL_UNTIL_WRITTEN,
    Stored,
    Written,
    parameters,
    require_levels,
    response,
    updated,
    with_nulls,
)
from holdfast.core.plugin.diagnostics import Finding, stored_records
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.presentation import POLICY_GLOB
from holdfast.core.plugin.records import find
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.tokens.entries import ROOT_POLICY
from holdfast.proto.errors import NotFound
from holdfast.storage.decoding import FORMAT


@dataclass(frozen=True, kw_only=True)
class _AliasPatterns(Texts):
    """Alias names with `*` as a wildcard: lowercased, deduplicated and sorted."""

    def read(self, value: Any, name: str) -> Any:
        return tuple(sorted({text.strip().lower() for text in super().read(value, name)} - {""}))


class TokenRole(msgspec.Struct, frozen=True, kw_only=True):
    """A stored token role. Durations are in seconds."""

    allowed_policies: Annotated[
        tuple[str, ...],
        Policies(
            "Policies that tokens of this role may have. If empty, they are limited to the calling token's policies.",
            if_empty=IfEmpty.EVERYTHING,
            null_value=NullMap(),
        ),
    ] = ()
    disallowed_policies: Annotated[
        tuple[str, ...], Policies("Policies that tokens of this role must not have.", if_empty=IfEmpty.EVERYTHING)
    ] = ()
    allowed_policies_glob: Annotated[
        tuple[str, ...],
        Policies(
            "Like allowed_policies, but with `*` as a wildcard.",
            refers_to=POLICY_GLOB,
            if_empty=IfEmpty.EVERYTHING,
            null_value=NullMap(),
        ),
    ] = ()
    disallowed_policies_glob: Annotated[
        tuple[str, ...],
        Policies(
            "Like disallowed_policies, but with `*` as a wildcard.", refers_to=POLICY_GLOB, if_empty=IfEmpty.EVERYTHING
        ),
    ] = ()
    allowed_entity_aliases: Annotated[
        tuple[str, ...],
        _AliasPatterns(
            "Names that a request may give as entity_alias, in any letter case and with `*` as a wildcard.",
            if_empty=IfEmpty.NOTHING,
        ),
        NULL_UNTIL_WRITTEN,
    ] = ()
    path_suffix: Annotated[
        str,
        Text(
            "Suffix for the creation path of new tokens, so that they can be revoked together by prefix.",
            pattern=r"(?!.*\.\.)(?=.*\w[\w.-]+\w)[ -~]+",
            rule='printable ASCII without "..", with a word of at least three characters',
            bytes_max=256,
        ),
    ] = ""
    orphan: Annotated[
        bool, Boolean("Create orphan tokens, which are not revoked with the calling token.", null_value=False)
    ] = False
    renewable: Annotated[bool, Boolean("Allow tokens of this role to be renewed. Defaults to true.")] = True
    token_period: Annotated[int, TOKEN_FIELDS["token_period"], Stored(alias="period")] = 0
    token_explicit_max_ttl: Annotated[int, TOKEN_FIELDS["token_explicit_max_ttl"], Stored(alias="explicit_max_ttl")] = 0
    token_num_uses: Annotated[int, TOKEN_FIELDS["token_num_uses"]] = 0
    token_bound_cidrs: Annotated[
        tuple[str, ...],
        Networks("CIDR blocks from which the role's tokens can be used.", as_written=True, bare_hosts=True),
        Stored(alias="bound_cidrs"),
    ] = ()
    token_no_default_policy: Annotated[bool, TOKEN_FIELDS["token_no_default_policy"]] = False
    token_type: Annotated[str, TOKEN_FIELDS["token_type"]] = ""
    written: Written = ()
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
        # A pattern in disallowed_policies fails closed.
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

    def find_disallowed(self, policies: Iterable[str]) -> str | None:
        """Return a token's policy that the role would not give to a new token, or None."""
        if not self.decides:
            return None
        for policy in policies:
            is_allowed = not self.forbids(policy) if policy == DEFAULT_POLICY else self.allows(policy)
            if not is_allowed:
                return policy
        return None

    def allows_alias(self, name: str) -> bool:
        """Return whether the role's tokens may belong to the entity with this alias."""
        return _matches_glob(name.lower(), self.allowed_entity_aliases)


def _matches_glob(name: str, patterns: Iterable[str]) -> bool:
    """Return whether a name matches any pattern. Only `*` is a wildcard."""
    return any(matches_glob(name, pattern) for pattern in patterns)


async def load(view: StorageView, name: str) -> TokenRole | None:
    """Return a role, or None if it does not exist. Raises BadRecord."""
    return await find(view, f"role/{name}", TokenRole)


def role_paths() -> tuple[PathSpec, ...]:
    """Return the paths below `auth/token/roles`."""
    listing = OperationSpec(_list, "List the token roles.")
    return (
        PathSpec("roles", {Operation.LIST: listing, Operation.READ: listing}, "The token roles."),
        PathSpec(
            "roles/{role}",
            {
                Operation.READ: OperationSpec(_read, "Read a token role."),
                Operation.UPDATE: OperationSpec(_write, "Create or update a token role.", parameters(TokenRole)),
                Operation.DELETE: OperationSpec(_delete, "Delete a token role."),
            },
            "A token role.",
            captures={"role": "Name of the token role."},
            exists=_exists,
            null_clears=True,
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
    data = {"name": ctx.fields["role"], **with_nulls(response(role), role, vault_api=ctx.vault_api)}
    if ctx.vault_api:
        data["token_type"] = role.token_type or "default-service"
        # A deprecated name has a value only if it was written.
        unset = [name for name in ("token_num_uses", "token_bound_cidrs") if not data[name]]
        data = {name: value for name, value in data.items() if name not in unset}
        return Response(data={"period": 0, "explicit_max_ttl": 0, **data})
    deprecated = {name: data[f"token_{name}"] for name in ("period", "explicit_max_ttl", "bound_cidrs")}
    return Response(data=data | deprecated)


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    name = ctx.fields["role"]
    role = updated(await load(view, name) or TokenRole, ctx.data)
    await require_levels(view, role)
    warnings = insecure.accept(_risks(role))
    view.put(f"role/{name}", msgspec.msgpack.encode(role))
    return Response(warnings=warnings)


def _risks(role: TokenRole) -> Iterator[insecure.Risk]:
    """Yield the entries that do not mean what they appear to."""
    for name, effect in (
        ("allowed_policies", "is not a wildcard"),
        ("disallowed_policies", "is a wildcard, unlike in Vault"),
    ):
        if any("*" in policy for policy in getattr(role, name)):
            yield insecure.Risk(name, f'"*" in {name} {effect}', f"use {name}_glob for patterns")
    if ROOT_POLICY in role.allowed_policies_glob:
        problem = "allowed_policies_glob never allows the root policy"
        yield insecure.Risk("allowed_policies_glob", problem, "remove it, or list it in allowed_policies")


async def diagnose_roles(view: StorageView) -> AsyncIterator[Finding]:
    """Report the stored token roles whose write causes a warning."""
    async for name, role in stored_records(view, "role", TokenRole):
        for risk in _risks(role):
            yield Finding(f"roles/{name}", risk.problem, risk.remedy, invalid=insecure.is_forbidden())


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    if await load(view, ctx.fields["role"]) is not None:
        view.delete(f"role/{ctx.fields['role']}")
    return Response()
