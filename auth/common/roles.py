"""The roles of auth methods that rely on an external identity provider, at `role` and `role/<name>`.

roles/<name>   a role: a subclass of `AnyRole`
"""

import dataclasses
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, check_network
from holdfast.common import insecure
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    IfEmpty,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Texts,
)
from holdfast.core.plugin.declared import defaults, parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding, revalidate, risk_findings, stored_records
from holdfast.core.plugin.fields import coerce_text
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.internal.accounts import AccountId, CreationTime
from holdfast.core.plugin.records import decoded
from holdfast.proto.errors import InvalidArgument, NotFound

_OLDER = {f"token_{name}": name for name in ("policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs")}
"""Deprecated parameter names, which most Vault guides still use."""

_NORMALIZED_POLICIES = Policies(TOKEN_FIELDS["token_policies"].help, default=None, if_empty=IfEmpty.NOTHING)
"""Vault sorts and lowercases the policies only if they are written under the deprecated name."""


def deprecated_fields(aliases: Mapping[str, str]) -> dict[str, Field]:
    """Declare the deprecated names of token parameters. aliases: as in `TokenParams.changed`."""
    fields = {**TOKEN_FIELDS, "token_policies": _NORMALIZED_POLICIES}
    return {alias: dataclasses.replace(fields[name], deprecated=name) for name, alias in aliases.items()}


_TOKEN_MEMBERS: Mapping[str, Field] = {**TOKEN_FIELDS, **deprecated_fields(_OLDER)}


@dataclasses.dataclass(frozen=True, kw_only=True)
class Constraints(Texts):
    """The accepted values of a constraint, as written.

    A blank entry is kept, as in Vault, and matches nothing.
    """

    distinct: bool = False
    if_empty: IfEmpty | None = IfEmpty.EVERYTHING
    keeps_blank: bool = True

    def read(self, value: Any, name: str) -> Any:
        items = super().read(value, name)
        return tuple(map(coerce_text, value)) if isinstance(value, list | tuple) and None not in value else items


def never_matches(name: str, reason: str, remedy: str) -> insecure.Risk:
    """Return the risk of a role parameter that no login can match. Vault accepts it, so a write only warns."""
    return insecure.Risk(name, f"an entry of {name} can never match, because {reason}", remedy)


def empty_risks(name: str, values: Sequence[str]) -> list[insecure.Risk]:
    """Return a risk if a role parameter contains an empty string."""
    return [never_matches(name, "it is empty", "remove the entry")] if "" in values else []


def template_risks(name: str, patterns: Sequence[str]) -> list[insecure.Risk]:
    """Return a risk if a role parameter contains an identity template."""
    if any(re.search(r"\{\{\s*identity\.", pattern) for pattern in patterns):
        return [never_matches(name, "a login has no entity yet", "remove the identity template")]
    return []


class AnyRole(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that all roles have. params: the token parameters."""

    format: int = 1
    params: TokenParams = TokenParams()
    account_created: CreationTime = msgspec.UNSET
    account_id: AccountId = msgspec.UNSET

    def risks(self) -> Sequence[insecure.Risk]:
        """Return the role's insecure settings (`common/insecure.py`)."""
        return ()


class Roles[T: AnyRole](Records[T]):
    """The roles of one auth method.

    kind: the role's Struct. fields: its parameters, besides the token parameters and those that `kind` declares
        (`core/plugin/declared.py`).
    check: raises InvalidArgument for an invalid role, and returns warnings.
    path: the API path. plural: a second list path, which Vault's clients use.
    finish: completes a role before it is stored, and may contact external services.
    aliases: maps a token parameter to an additional deprecated name that this auth method accepts for it. That name is
        used only if the request has neither the parameter nor its usual deprecated name.
    resets: parameters that a write through Vault's API sets to their defaults if it omits them.
    """

    _are_accounts = True

    def __init__(
        self,
        kind: type[T],
        fields: Mapping[str, Field],
        check: Callable[[T], Sequence[str]],
        *,
        path: str = "role",
        plural: str = "",
        finish: Callable[[HandlerContext, StorageView, T], Awaitable[T]] | None = None,
        aliases: Mapping[str, str] | None = None,
        resets: Sequence[str] = (),
    ) -> None:
        self._aliases, self._resets = aliases or {}, resets
        super().__init__(
            kind,
            "roles",
            {**parameters(kind), **fields, **_TOKEN_MEMBERS, **deprecated_fields(self._aliases)},
            path=path,
            lists=[name for name in (path, plural) if name],
            singular="role",
            plural="roles",
            capture="role",
            creates=True,
            calls_external=finish is not None,
        )
        self._own, self._check, self._finish = fields, check, finish

    def import_path(self, generated: Mapping[str, Field]) -> PathSpec:
        """Return the path that imports a role from a Vault snapshot.

        generated: the fields that `finish` would generate or look up, and that the import supplies instead.
        """

        async def import_role(ctx: HandlerContext, view: StorageView) -> Response:
            values = {name: ctx.data[name] for name in (*self._own, *generated) if ctx.data[name] is not None}
            role = updated(self.kind, ctx.data, **values, params=TokenParams().changed(ctx.data, aliases=_OLDER))
            warnings = (*self._check(role), *insecure.accept(role.risks()))
            self.put(view, self.named(ctx), role)
            return Response(warnings=warnings)

        fields = {**parameters(self.kind), **self._own, **generated, **_TOKEN_MEMBERS}
        operation = OperationSpec(import_role, "Import a role with its ID.", fields, imports=True)
        return PathSpec(
            "import/role/{role}", {Operation.UPDATE: operation}, operation.help, captures=self.captures, caseless=True
        )

    async def load(self, view: StorageView, name: str) -> T | None:
        """Load a role from the cache. Returns None if it does not exist or the name is invalid. Raises BadRecord."""
        try:
            return await view.parsed(f"{self.folder}/{name}", self._decode) if name else None
        except InvalidArgument, NotFound:
            return None

    def _decode(self, record: bytes | None) -> T:
        role = decoded(self.kind, record)
        if role is None:
            raise NotFound("no such role")  # raise, so that unauthenticated clients cannot fill the cache with names
        return role

    async def build_record(self, ctx: HandlerContext, view: StorageView, before: T | None) -> RecordWithWarnings[T]:
        updates = {name: ctx.data[name] for name in self._own if ctx.data[name] is not None}
        data = {**ctx.data}
        if ctx.vault_api:
            data |= {name: defaults(self.kind)[name] for name in self._resets if data[name] is None}
        for name, alias in self._aliases.items():
            if data[_OLDER[name]] is None:
                data[_OLDER[name]] = data[alias]
        params = (TokenParams() if before is None else before.params).changed(data, aliases=_OLDER)
        role = updated(before or self.kind, data, **updates, params=params)
        warnings = [*self._check(role), *insecure.accept(role.risks())]
        return role if self._finish is None else await self._finish(ctx, view, role), warnings

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: T) -> dict[str, Any]:  # noqa: ARG002
        own = {name: getattr(record, name) for name in self._own}
        if hasattr(record, "role_id"):  # used as the entity alias
            own["role_id"] = record.role_id
        presented = {name: list(value) if isinstance(value, tuple) else value for name, value in own.items()}
        return {**response(record), **presented, **record.params.to_response()}

    async def diagnose(self, view: StorageView) -> AsyncIterator[Finding]:
        """Report stored roles that would fail validation, or cause a warning, if they were written now."""
        async for name, role in stored_records(view, self.folder, self.kind):
            path = f"{self._path}/{name}"
            findings = revalidate(path, self._check, role)
            findings = findings or [Finding(path, text, "review the role") for text in self._check(role)]
            for finding in (*risk_findings(path, [*role.risks(), *self.grant_risks(role)]), *findings):
                yield finding

    async def admitting(self, ctx: HandlerContext, view: StorageView, name: str) -> T:
        """Load the role for a login. Raises LoginRejected if it does not exist or excludes the client's address."""
        role = await self.load(view, name)
        if role is None:
            raise LoginRejected("the role does not exist")
        check_network(ctx, role.params)
        if insecure.is_forbidden() and role.risks():
            raise LoginRejected(f"the role is insecure, and {insecure.FORBIDDEN}")
        return role

    async def login_now(
        self,
        metadata: Mapping[str, str],
        view: StorageView,
        check: Callable[[T, Mapping[str, str]], None] | None = None,
    ) -> Login | None:
        """Re-evaluate a login for token renewal, with the current version of the role that the token's metadata names.

        The result lists no groups, which leaves the entity's group memberships unchanged.
        check: raises LoginRejected if the role no longer accepts the identity in the metadata. It is skipped for a
            token that Vault issued, because Vault neither records nor checks that identity for renewals.
        """
        role = await self.load(view, metadata.get("role", ""))
        if role is not None:
            insecure.enforce(role.risks())
        try:
            if role is not None and check is not None and IMPORTED not in metadata:
                check(role, metadata)
        except LoginRejected:
            return None
        return None if role is None else role.params.login("", metadata=metadata)
