"""Logins with a JWT that a client sent to the Azure Key Vault API as its bearer token, as a managed identity does.

config/bearer   the roles that accept such tokens (`BearerConfig`)

The client names no role and keeps no token, so each of its requests is a login that issues a short-lived batch token.
"""

from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import jwt
import msgspec

from holdfast.auth.common.jwt_claims import Role, check_bindings
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.roles import Roles
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import HandlerContext, IfEmpty, Login, StorageView, Texts, TokenType
from holdfast.core.plugin.diagnostics import Finding
from holdfast.proto.errors import InvalidArgument

PATH = "config/bearer"
"""Also the `role` of a login that lets this setting select one. No role has a slash in its name."""

ROLES_MAX = 64

TOKEN_TTL_S = 60
"""The maximum lifetime of a token, which only has to outlast one request."""


class BearerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The roles that accept bearer tokens, in the order in which they are tried."""

    format: int = 1
    roles: tuple[str, ...] = ()


class BearerRoles:
    """Stores which of a mount's roles accept bearer tokens, and selects the one for a token."""

    def __init__(self, roles: Roles[Role]) -> None:
        self._roles = roles
        help_ = "Roles that accept bearer tokens. The first whose bound claims match applies. Empty accepts none."
        self.settings = Settings(
            BearerConfig,
            {"roles": Texts(help_, count_max=ROLES_MAX, if_empty=IfEmpty.NOTHING)},
            self._build_config,
            lambda config: {"roles": list(config.roles)},
            help="Configure the roles through which the Azure Key Vault API accepts tokens of managed identities.",
            path=PATH,
            default=BearerConfig(),
            cached=True,
        )

    async def select(self, view: StorageView, token: str) -> str:
        """Return the first role that a token's claims match. This verifies nothing. Raises LoginRejected."""
        names = (await self.settings.load(view)).roles
        try:
            claims = jwt.decode(token.strip(), options={"verify_signature": False})
        except jwt.PyJWTError, ValueError, RecursionError:
            raise LoginRejected("the JWT is malformed") from None
        for name in names:
            role = await self._roles.load(view, name)
            if role is None or any(_find_defects(role)):  # it has changed since it was named
                continue
            with suppress(LoginRejected):
                check_bindings(role, claims)
                return name
        raise LoginRejected(f"no usable role in {PATH} matches the JWT's claims")

    async def diagnose(self, view: StorageView) -> AsyncIterator[Finding]:
        """Report the named roles that no longer accept bearer tokens."""
        for name in (await self.settings.load(view)).roles:
            if remedy := await self._find_remedy(view, name):
                yield Finding(PATH, f"the role {name} cannot accept bearer tokens", remedy)

    async def _build_config(self, ctx: HandlerContext, view: StorageView, _: BearerConfig | None) -> BearerConfig:
        names = tuple(name.lower() for name in ctx.data["roles"] or ())
        for number, name in enumerate(names, 1):
            if remedy := await self._find_remedy(view, name):
                raise InvalidArgument(f"entry {number} of roles cannot accept bearer tokens: {remedy}", field="roles")
        return BearerConfig(roles=names)

    async def _find_remedy(self, view: StorageView, name: str) -> str:
        role = await self._roles.load(view, name)
        return "create the role" if role is None else "; ".join(_find_defects(role))


def for_one_request(login: Login) -> Login:
    """Return a login whose token is not stored, and expires soon."""
    ttl_s = min(login.explicit_max_ttl_s or TOKEN_TTL_S, TOKEN_TTL_S)
    return msgspec.structs.replace(login, type=TokenType.BATCH, explicit_max_ttl_s=ttl_s)


def _find_defects(role: Role) -> Iterator[str]:
    """Yield what must change before a role accepts bearer tokens. One key set signs the tokens of all Azure tenants."""
    if role.role_type != "jwt":
        yield "set role_type=jwt"
    if not role.bound_audiences:
        yield "set bound_audiences"
    if not _binds(role, "tid"):
        yield "bind the tenant with tid in bound_claims, without a wildcard"
    if not (role.bound_subject or _binds(role, "sub") or _binds(role, "oid")):
        yield "set bound_subject, or bind sub or oid in bound_claims without a wildcard"
    if role.params.token_type == TokenType.SERVICE or role.params.token_num_uses or role.params.token_period:
        yield "remove token_type=service, token_num_uses and token_period, because each request gets a batch token"


def _binds(role: Role, claim: str) -> bool:
    accepted = role.bound_claims.get(claim)
    return bool(accepted) and "*" not in str(accepted)
