"""`userpass`: users with passwords. The meanings are Vault's.

users/<name>   password hash, token parameters

A user may be made without a password, and cannot log in until one is set: the stored hash is `passwords.UNKNOWN`.

Who is not known is refused after the same work and with the same error as a wrong password. (A user whose hash was made
with older parameters takes as long as those; logging in once makes the hash anew.)
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common import passwords
from holdfast.auth.common.passwords import PasswordHash
from holdfast.auth.common.records import Made, Records
from holdfast.auth.common.rejections import Refused, check_network, logs_in
from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Redacted,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.proto.errors import Corruption, InvalidArgument

PASSWORD_BYTES_MAX = 1024
"""How long a password may be, in bytes of UTF-8."""

PASSWORD_CHARS_ADVISED = 8
"""A shorter one is taken, as Vault takes it, with a warning (NIST SP 800-63B asks for at least 8)."""

NAME_BYTES_MAX = 256

_FORMAT = 1

_REFUSED = "the user name or the password is wrong, or may not be used from here"

_NO_PASSWORD = "the user has no password and cannot log in: set one, by writing `password` to the user's path"  # noqa: S105  (a sentence)

_PASSWORD = Text("The password.", bytes_max=PASSWORD_BYTES_MAX, secret=True)

_GIVEN = Text("The password.", required=True, bytes_max=PASSWORD_BYTES_MAX, secret=True)

_USER_FIELDS: Mapping[str, Field] = {
    "password": _PASSWORD,
    **TOKEN_FIELDS,
    "policies": Policies("The token's policies.", default=None, deprecated="token_policies"),
    "ttl": Duration("How long the token lives at first.", deprecated="token_ttl"),
    "max_ttl": Duration("How long it may be renewed.", deprecated="token_max_ttl"),
    "bound_cidrs": Networks("From where one may log in.", default=None, deprecated="token_bound_cidrs"),
}

_OLDER = {
    "token_policies": "policies",
    "token_ttl": "ttl",
    "token_max_ttl": "max_ttl",
    "token_bound_cidrs": "bound_cidrs",
}


class _User(Redacted, frozen=True, kw_only=True):
    password: PasswordHash
    params: TokenParams = TokenParams()
    format: int = _FORMAT


class UserpassMethod:
    """See the module."""

    help = "Logins by user name and password."

    kind = "auth"

    type = "userpass"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        policies = {name: _USER_FIELDS[name] for name in ("policies", "token_policies")}
        return (
            *_USERS.paths(),
            PathSpec(
                "users/{username}/password",
                {Operation.UPDATE: OperationSpec(_change_password, "Change a user's password.", {"password": _GIVEN})},
                "A user's password.",
                captures=_USERS.captures,
                caseless=True,
            ),
            PathSpec(
                "users/{username}/policies",
                {Operation.UPDATE: OperationSpec(_change_policies, "Change a user's policies.", policies)},
                "A user's policies.",
                captures=_USERS.captures,
                caseless=True,
            ),
            PathSpec(
                "login/{username}",
                {
                    Operation.UPDATE: OperationSpec(
                        logs_in(_REFUSED, _login), "Log in.", {"password": _GIVEN}, alias=_name
                    )
                },
                "Logs a user in.",
                captures=_USERS.captures,
                unauthenticated=True,
            ),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins."""
        name = metadata.get("username", "")
        user = await _USERS.load(view, name) if name else None
        return None if user is None else _login_of(user, name)


def _login_of(user: _User, name: str) -> Login:
    return user.params.login(name, display_name=name, metadata={"username": name})


class _Users(Records[_User]):
    async def made(self, ctx: HandlerContext, view: StorageView, before: _User | None) -> Made[_User]:  # noqa: ARG002
        """See Records."""
        stored = passwords.UNKNOWN if before is None else before.password
        if ctx.data["password"]:
            stored = await _hashed(ctx)
        params = (TokenParams() if before is None else before.params).changed(ctx.data, aliases=_OLDER)
        warnings = _advice(ctx.data["password"]) if stored != passwords.UNKNOWN else (_NO_PASSWORD,)
        return _User(password=stored, params=params), warnings

    async def shown(self, ctx: HandlerContext, view: StorageView, record: _User) -> dict[str, Any]:  # noqa: ARG002
        """See Records."""
        return record.params.shown()

    async def load(self, view: StorageView, name: str) -> _User | None:
        """See Records."""
        user = await super().load(view, name)
        if user is not None and not user.password.well_formed():
            raise Corruption("a user's record has a form that this build does not know: upgrade the node")
        return user


_USERS = _Users(_User, "users", _USER_FIELDS, at="users", one="user", many="users", capture="username", creates=True)
_name = _USERS.named


async def _change_password(ctx: HandlerContext, view: StorageView) -> Response:
    user = await _USERS.known(ctx, view)
    _USERS.put(view, _name(ctx), msgspec.structs.replace(user, password=await _hashed(ctx)))
    return Response(warnings=_advice(ctx.data["password"]))


async def _change_policies(ctx: HandlerContext, view: StorageView) -> Response:
    user = await _USERS.known(ctx, view)
    if ctx.data["policies"] is None and ctx.data["token_policies"] is None:
        raise InvalidArgument("give the policies", field="token_policies")
    params = user.params.changed(ctx.data, aliases={"token_policies": "policies"})
    _USERS.put(view, _name(ctx), msgspec.structs.replace(user, params=params))
    return Response()


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, password = _name(ctx), ctx.data["password"]
    user = await _USERS.load(view, name)
    stored = passwords.UNKNOWN if user is None else user.password
    right = await ctx.compute(passwords.matches, password, stored)
    if user is None or not right:
        raise Refused("there is no such user" if user is None else "the password is wrong")
    check_network(ctx, user.params)
    if not stored.current:
        _USERS.put(view, name, msgspec.structs.replace(user, password=await _hashed(ctx)))
    return _login_of(user, name)


async def _hashed(ctx: HandlerContext) -> PasswordHash:
    password = ctx.data["password"]
    return await ctx.compute(passwords.make, password, ctx.random_bytes(passwords.SALT_BYTES))


def _advice(password: str) -> tuple[str, ...]:
    if password and len(password) < PASSWORD_CHARS_ADVISED:
        return (f"the password has fewer than {PASSWORD_CHARS_ADVISED} characters: a longer one is harder to guess",)
    return ()
