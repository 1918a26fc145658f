"""The `userpass` auth method: users log in with a stored password. The API is Vault's.

users/<name>   the password hash and the token parameters

A user who is created without a password has the hash `passwords.UNKNOWN` and cannot log in until a password is set.
An unknown user is rejected after the same work and with the same error as a wrong password. A hash with older
parameters takes a different time, until the user's next login rehashes the password.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common import passwords
from holdfast.auth.common.passwords import PasswordHash
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler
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
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.proto.errors import Corruption, InvalidArgument

PASSWORD_BYTES_MAX = 1024
"""The length limit of a password, in bytes of UTF-8."""

PASSWORD_CHARS_ADVISED = 8
"""A shorter password is accepted, as in Vault, but with a warning. NIST SP 800-63B requires at least 8 characters."""

NAME_BYTES_MAX = 256

_FORMAT = 1

_REFUSED = "invalid username or password, or login is not allowed from this address"

_NO_PASSWORD = "the user has no password and cannot log in: write `password` to the user's path"  # noqa: S105  (a sentence)

_PASSWORD = Text("The user's password.", bytes_max=PASSWORD_BYTES_MAX, secret=True)

_GIVEN = Text("The user's password.", required=True, bytes_max=PASSWORD_BYTES_MAX, secret=True)

_USER_FIELDS: Mapping[str, Field] = {
    "password": _PASSWORD,
    **TOKEN_FIELDS,
    "policies": Policies("Policies to attach to the user's tokens.", default=None, deprecated="token_policies"),
    "ttl": Duration("Initial TTL of the user's tokens.", deprecated="token_ttl"),
    "max_ttl": Duration("Maximum TTL of the user's tokens, including renewals.", deprecated="token_max_ttl"),
    "bound_cidrs": Networks(
        "CIDR blocks from which the user can log in.", default=None, deprecated="token_bound_cidrs"
    ),
}

_OLDER = {
    "token_policies": "policies",
    "token_ttl": "ttl",
    "token_max_ttl": "max_ttl",
    "token_bound_cidrs": "bound_cidrs",
}

_WRITE_USER = Effect(
    "user.write",
    "update users/{username}",
    vault_routes("update users/{username}/password", "update users/{username}/policies"),
)


class _User(Redacted, frozen=True, kw_only=True):
    password: PasswordHash
    params: TokenParams = TokenParams()
    format: int = _FORMAT


class UserpassMethod:
    """The `userpass` auth method."""

    help = "Authenticate with a username and password."

    kind = "auth"

    type = "userpass"
    sole_routes = ("users", "users/{username}")

    def paths(self) -> Sequence[PathSpec]:
        policies = {name: _USER_FIELDS[name] for name in ("policies", "token_policies")}
        paths = (
            *_USERS.paths(),
            PathSpec(
                "users/{username}/password",
                {Operation.UPDATE: OperationSpec(_change_password, "Change a user's password.", {"password": _GIVEN})},
                "Manage a user's password.",
                captures=_USERS.captures,
                caseless=True,
            ),
            PathSpec(
                "users/{username}/policies",
                {Operation.UPDATE: OperationSpec(_change_policies, "Change a user's policies.", policies)},
                "Manage a user's policies.",
                captures=_USERS.captures,
                caseless=True,
            ),
            PathSpec(
                "login/{username}",
                {
                    Operation.UPDATE: OperationSpec(
                        login_handler(_REFUSED, _login),
                        "Log in and receive a token.",
                        {"password": _GIVEN},
                        alias=_name,
                    )
                },
                "Log in with a username and password.",
                captures=_USERS.captures,
                unauthenticated=True,
            ),
        )
        return with_effects(paths, [_WRITE_USER])

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal, with the user's current parameters."""
        name = metadata.get("username", "")
        user = await _USERS.load(view, name) if name else None
        return None if user is None else _login_of(user, name)


def _login_of(user: _User, name: str) -> Login:
    return user.params.login(name, display_name=name, metadata={"username": name}, case_insensitive=True)


class _Users(Records[_User]):
    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: _User | None,
    ) -> RecordWithWarnings[_User]:
        stored = passwords.UNKNOWN if before is None else before.password
        if ctx.data["password"]:
            stored = await _hashed(ctx)
        params = (TokenParams() if before is None else before.params).changed(ctx.data, aliases=_OLDER)
        warnings = _advice(ctx.data["password"]) if stored != passwords.UNKNOWN else (_NO_PASSWORD,)
        return _User(password=stored, params=params), warnings

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: _User) -> dict[str, Any]:  # noqa: ARG002
        return record.params.to_response()

    async def load(self, view: StorageView, name: str) -> _User | None:
        user = await super().load(view, name)
        if user is not None and not user.password.well_formed():
            raise Corruption("a user's record has a format that this version does not support: upgrade the node")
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
        raise InvalidArgument("token_policies is missing", field="token_policies")
    params = user.params.changed(ctx.data, aliases={"token_policies": "policies"})
    _USERS.put(view, _name(ctx), msgspec.structs.replace(user, params=params))
    return Response()


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, password = _name(ctx), ctx.data["password"]
    user = await _USERS.load(view, name)
    stored = passwords.UNKNOWN if user is None else user.password
    right = await ctx.compute(passwords.matches, password, stored)
    if user is None or not right:
        raise LoginRejected("the user does not exist" if user is None else "the password is wrong")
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
