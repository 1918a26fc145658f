"""Derives a new token's policies and restrictions from the request, the token role and the parent token."""

import re
from dataclasses import dataclass

from holdfast.core.plugin import HandlerContext, TokenType
from holdfast.core.plugin.fields import BLANK
from holdfast.core.plugin.helpers.token_params import type_of
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.tokens.entries import DEFAULT_TTL_S, ROOT_POLICY, TokenEntry, smaller
from holdfast.core.tokens.roles import TokenRole
from holdfast.proto.errors import HoldfastError, InvalidArgument, PermissionDenied

_NO_ROLE = TokenRole()


@dataclass(frozen=True, kw_only=True)
class Grant:
    """The properties of a new token, as in `TokenEntry`, and the warnings for its creator."""

    type: TokenType
    policies: tuple[str, ...]
    orphan: bool
    bound_cidrs: tuple[str, ...]
    ttl_s: int
    period_s: int
    explicit_max_ttl_s: int
    num_uses: int
    display_name: str
    warnings: tuple[str, ...]
    is_delegated: bool
    """Its access comes only from its creator, and not from `sudo` or a token role. It must not exceed the creator's."""


class GrantRules:
    """The rules with Vault mode off, applied to one request."""

    def __init__(self, ctx: HandlerContext, parent: TokenEntry, role: TokenRole | None) -> None:
        self._ctx = ctx
        self._parent = parent
        self._has_role = role is not None
        self._role = role or _NO_ROLE
        self._warnings: list[str] = []

    def derive(self, *, orphan: bool) -> Grant:
        """Return the token's properties, or raise if the caller may not create it. orphan: the route creates one."""
        data = self._ctx.data
        orphan = self._is_orphan() or orphan
        if data["period"]:
            self._require_sudo("period", "periodic")
        policies = self._policies()
        type_ = self._type()
        limits = self._role_limits(type_)
        period_s = self._period_s(limits)
        explicit_s = smaller(data["explicit_max_ttl"], limits.token_explicit_max_ttl)
        ttl_s = self._ttl_s(period_s, explicit_s, root=ROOT_POLICY in policies)
        if type_ is TokenType.BATCH:  # it is never renewed, so its TTL alone can enforce the role's time limits
            ttl_s = self._cap(ttl_s, smaller(self._role.token_period, self._role.token_explicit_max_ttl) or ttl_s)
        if self._parent.ttl_s and not ttl_s:
            raise InvalidArgument(
                "an expiring token cannot create a non-expiring root token: specify a ttl", field="ttl"
            )
        grant = Grant(
            type=type_,
            policies=policies,
            orphan=orphan,
            bound_cidrs=self._bound_cidrs(orphan=orphan),
            ttl_s=ttl_s,
            period_s=period_s,
            explicit_max_ttl_s=explicit_s,
            num_uses=smaller(data["num_uses"], self._role.token_num_uses),
            display_name=self._display_name(),
            warnings=tuple(self._warnings),
            is_delegated=not (self._ctx.caller.sudo or self._role.decides or data["entity_alias"]),
        )
        if type_ is TokenType.BATCH:
            _check_batch(grant)
        return grant

    def _is_orphan(self) -> bool:
        if self._ctx.data["no_parent"]:
            self._require_sudo("no_parent", "orphan")
            return True
        return self._role.orphan

    def _bound_cidrs(self, *, orphan: bool) -> tuple[str, ...]:  # noqa: ARG002
        return self._role.token_bound_cidrs or self._parent.bound_cidrs

    def _type(self) -> TokenType:
        forced, preferred = type_of(self._role.token_type)
        requested = TokenType(self._ctx.data["type"] or preferred)
        if forced and requested is not preferred:
            raise PermissionDenied(f"the token role allows only {preferred} tokens")
        return requested

    def _role_limits(self, _type: TokenType, /) -> TokenRole:
        """Return the role whose period and explicit maximum TTL are stored in the token."""
        return self._role

    def _period_s(self, limits: TokenRole) -> int:
        return limits.token_period or int(self._ctx.data["period"])

    @property
    def _requested_ttl_s(self) -> int:
        return int(self._ctx.data["ttl"] or self._ctx.data["lease"])

    def _ttl_s(self, period_s: int, explicit_s: int, *, root: bool) -> int:
        """Return the initial TTL; 0 for a root token that does not expire."""
        if period_s:
            return self._cap_period(smaller(period_s, explicit_s))
        max_s = smaller(self._ctx.longest_ttl_s, explicit_s)
        if self._requested_ttl_s:
            return self._cap(self._requested_ttl_s, max_s)
        if root and not explicit_s:
            return 0
        return min(self._ctx.token_ttl_s or DEFAULT_TTL_S, max_s)

    def _cap_period(self, period_s: int) -> int:
        """On Vault's API, the maximum TTL also caps each period."""
        return self._cap(period_s, self._ctx.longest_ttl_s) if self._ctx.vault_api else period_s

    def _cap(self, ttl_s: int, max_s: int) -> int:
        if ttl_s > max_s:
            self._warnings.append(f"the ttl was capped at the maximum of {max_s} s")
        return min(ttl_s, max_s)

    def _display_name(self) -> str:
        name = self._ctx.data["display_name"]
        return "token-" + re.sub(r"[^a-zA-Z0-9_.-]", "-", name) if name else "token"

    def _policies(self) -> tuple[str, ...]:
        """Return the policies. A role decides them only if it lists allowed or disallowed policies.

        `requested` is None if the request lists nothing, and so inherits. A blank list requests the empty set.
        """
        listed = self._ctx.data["policies"]
        requested = set(listed) - set(BLANK) if listed else None
        if listed == BLANK:
            self._warnings.append("policies has only blank entries, which grant nothing: check for an unset variable")
        policies = self._policies_from_role(requested) if self._role.decides else self._policies_from_parent(requested)
        if self._removes_default(requested or set()):
            policies = policies - {DEFAULT_POLICY}
        if ROOT_POLICY not in policies:
            return tuple(sorted(policies))
        if not self._ctx.scope.is_root:
            raise PermissionDenied("tokens with the root policy can be created in the root namespace only")
        if ROOT_POLICY not in self._parent.policies:
            phrase = "root tokens may not be created without parent token being root"
            raise self._denial(phrase, "only a token with the root policy can create a token with the root policy")
        return (ROOT_POLICY,)

    def _policies_from_parent(self, requested: set[str] | None) -> set[str]:
        held = set(self._parent.policies)
        if requested is None:
            return held
        if self._ctx.caller.sudo:
            return requested | {DEFAULT_POLICY}
        if not requested <= held:
            raise self._denial(
                "child policies must be subset of parent",
                "the policies must be a subset of the calling token's, unless it has the sudo capability on this path",
            )
        return requested | (held & {DEFAULT_POLICY})

    def _policies_from_role(self, requested: set[str] | None) -> set[str]:
        policies = self._requested_or_implied(requested) - {DEFAULT_POLICY}
        self._check_role_allows(policies)
        return policies if self._role.forbids(DEFAULT_POLICY) else policies | {DEFAULT_POLICY}

    def _requested_or_implied(self, requested: set[str] | None) -> set[str]:
        """Return the policies that a request to a role asks for."""
        if requested is not None:
            return requested
        return set(self._role.allowed_policies if self._role.restricts else self._parent.policies)

    def _removes_default(self, requested: set[str]) -> bool:
        return self._declines_default and DEFAULT_POLICY not in requested

    @property
    def _declines_default(self) -> bool:
        return bool(self._ctx.data["no_default_policy"]) or self._role.token_no_default_policy

    def _check_role_allows(self, policies: set[str]) -> None:
        for policy in sorted(policies):
            if not self._role.allows(policy):
                phrase = "token policies must be subset of the role's allowed policies"
                raise self._denial(phrase, f"the token role does not allow the policy {policy!r}: request others")

    def _require_sudo(self, parameter: str, kind: str) -> None:
        if not self._ctx.caller.sudo:
            phrase = f"root or sudo privileges required to create {kind} token"
            raise self._denial(phrase, f"{parameter} requires the sudo capability on this path")

    def _denial(self, phrase: str, message: str) -> HoldfastError:
        """Return the error for a token that the caller may not create. Vault reports its phrase with status 400."""
        return InvalidArgument(f"{phrase}: {message}") if self._ctx.vault_api else PermissionDenied(message)


class AccessKeyRules(GrantRules):
    """The rules for an access key, which Vault does not have. They depend on neither the mode nor the API."""

    def _cap_period(self, period_s: int) -> int:
        return period_s


class VaultGrantRules(GrantRules):
    """The rules in Vault mode. Each method is one difference."""

    def _is_orphan(self) -> bool:
        """A role alone decides whether its tokens are orphans."""
        if not self._has_role:
            return super()._is_orphan()
        if self._ctx.data["no_parent"] and not self._role.orphan:
            self._warnings.append("no_parent has no effect with a token role: set orphan=true in the role")
        return self._role.orphan

    def _bound_cidrs(self, *, orphan: bool) -> tuple[str, ...]:
        """A token role, and `sudo` for an orphan, free a token from its creator's CIDRs."""
        is_free = self._has_role or (orphan and self._ctx.caller.sudo)
        return self._role.token_bound_cidrs if is_free else self._parent.bound_cidrs

    def _type(self) -> TokenType:
        """A role's forced type overrides the requested one."""
        forced, preferred = type_of(self._role.token_type)
        return preferred if forced else super()._type()

    def _role_limits(self, type_: TokenType, /) -> TokenRole:
        """A role's period and explicit maximum TTL do not prevent a batch token. They only cap its TTL."""
        return _NO_ROLE if type_ is TokenType.BATCH else self._role

    def _period_s(self, limits: TokenRole) -> int:
        """The shorter period applies."""
        return smaller(limits.token_period, self._ctx.data["period"])

    def _ttl_s(self, period_s: int, explicit_s: int, *, root: bool) -> int:
        """A root token has no default TTL."""
        if root and not period_s and not self._requested_ttl_s:
            return explicit_s
        return super()._ttl_s(period_s, explicit_s, root=root)

    def _display_name(self) -> str:
        """A hyphen also replaces "_" and ".", and one final hyphen is dropped."""
        return re.sub(r"[_.]", "-", super()._display_name()).removesuffix("-")

    def _policies_from_role(self, requested: set[str] | None) -> set[str]:
        """Unless the role adds the default policy, it checks that policy like any other."""
        if not self._declines_default and not self._role.forbids(DEFAULT_POLICY):
            return super()._policies_from_role(requested)
        policies = self._requested_or_implied(requested)
        self._check_role_allows(policies)
        return policies

    def _removes_default(self, requested: set[str]) -> bool:  # noqa: ARG002
        """Only the request's no_default_policy removes the default policy, even if the request names it."""
        return bool(self._ctx.data["no_default_policy"])


def _check_batch(grant: Grant) -> None:
    limits = {"num_uses": grant.num_uses, "period": grant.period_s, "explicit_max_ttl": grant.explicit_max_ttl_s}
    for name, value in limits.items():
        if value:
            raise InvalidArgument(f"a batch token cannot have {name}, because it is not stored", field=name)
    if ROOT_POLICY in grant.policies:
        raise InvalidArgument("a batch token cannot have the root policy", field="policies")
