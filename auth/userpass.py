"""The `userpass` auth method: users log in with a stored password. The API is Vault's.

users/<name>           the password hash and the token parameters
bcrypt/<cost>/<name>   empty: the user still has a bcrypt hash, from an import or from `password_hash`

A user who is created without a password has the hash `passwords.UNKNOWN` and cannot log in until a password is set.
An unknown user is rejected after the same work and with the same error as a wrong password. A hash with older
parameters takes a different time, until the user's next login rehashes the password.

A bcrypt hash is replaced at the user's first login. Until the last one is gone, every rejection computes both an
Argon2id hash and the most expensive bcrypt hash in use, so its duration does not reveal which users exist.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common import bcrypt_hashes, passwords
from holdfast.auth.common.passwords import PasswordHash
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler
from holdfast.auth.common.roles import deprecated_fields
from holdfast.common.passwords import password_candidates, without_final_newline
from holdfast.core.plugin import (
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
from holdfast.core.plugin.bad_records import NewerRecord
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.fields import missing
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.internal.accounts import Account, AccountId, CreationTime
from holdfast.core.plugin.internal.layout import Layout, Load, ObjectKind, Owner
from holdfast.proto.errors import InvalidArgument

PASSWORD_BYTES_MAX = 1024
"""The length limit of a password, in bytes of UTF-8."""

PASSWORD_CHARS_ADVISED = 8
"""A shorter password is accepted, as in Vault, but with a warning. NIST SP 800-63B requires at least 8 characters."""

NAME_BYTES_MAX = 256

_FORMAT = 1

_REJECTED = "invalid username or password, or login is not allowed from this address"

_NO_PASSWORD = "the user has no password and cannot log in: write `password` to the user's path"  # noqa: S105  (a sentence)

_PASSWORD = Text("The user's password.", bytes_max=PASSWORD_BYTES_MAX, secret=True)

_GIVEN = Text("The user's password.", required=True, bytes_max=PASSWORD_BYTES_MAX, secret=True)

_HASH = Text(
    "bcrypt hash of the user's password, instead of password.",
    secret=True,
    instead_of="password",
    pattern=bcrypt_hashes.PATTERN,
    rule="a bcrypt hash with a cost of 4 to 14",
)

_CREDENTIALS: Mapping[str, Field] = {"password": _PASSWORD, "password_hash": _HASH}

_OLDER = {
    "token_policies": "policies",
    "token_ttl": "ttl",
    "token_max_ttl": "max_ttl",
    "token_bound_cidrs": "bound_cidrs",
}

_USER_FIELDS: Mapping[str, Field] = {**_CREDENTIALS, **TOKEN_FIELDS, **deprecated_fields(_OLDER)}

_WRITE_USER = Effect(
    "user.write",
    "update users/{username}",
    vault_routes("update users/{username}/password", "update users/{username}/policies"),
)


class _User(Redacted, frozen=True, kw_only=True):
    """A user. bcrypt_hash: a hash that was made elsewhere, which applies instead of `password`."""

    password: PasswordHash
    params: TokenParams = TokenParams()
    bcrypt_hash: str = ""
    format: int = _FORMAT
    has_imported_password: bool = False
    """Whether the password is still the one that Vault had, even if a login has replaced its hash."""
    account_created: CreationTime = msgspec.UNSET
    account_id: AccountId = msgspec.UNSET
    """The core reads it to validate the user's tokens (`core/tokens/users.py`)."""


_USER_OBJECTS = ObjectKind("user", "users/")


async def _find_indexed_user(path: str, _load: Load) -> Owner | None:
    return _USER_OBJECTS.named(path.rpartition("/")[2]) if path.startswith("bcrypt/") else None


class UserpassMethod:
    """The `userpass` auth method."""

    help = "Authenticate with a username and password."

    kind = "auth"

    type = "userpass"
    layout = Layout(_USER_OBJECTS, find=_find_indexed_user)
    sole_routes = ("users", "users/{username}")

    def paths(self) -> Sequence[PathSpec]:
        policies = {name: _USER_FIELDS[name] for name in ("policies", "token_policies")}
        paths = (
            *_USERS.paths(),
            PathSpec(
                "users/{username}/password",
                {Operation.UPDATE: OperationSpec(_change_password, "Change a user's password.", _CREDENTIALS)},
                "Manage a user's password.",
                captures=_USERS.captures,
                caseless=True,
            ),
            PathSpec(
                "users/{username}/policies",
                {
                    Operation.UPDATE: OperationSpec(
                        _change_policies, "Change a user's policies.", policies, stored=_USERS.read
                    )
                },
                "Manage a user's policies.",
                captures=_USERS.captures,
                caseless=True,
                null_clears=True,
            ),
            PathSpec(
                "import/users/{username}",
                {Operation.UPDATE: OperationSpec(_import_user, "Import a user.", _USER_FIELDS, imports=True)},
                "Import a user with the password hash from a Vault snapshot.",
                captures=_USERS.captures,
                caseless=True,
            ),
            PathSpec(
                "login/{username}",
                {
                    Operation.UPDATE: OperationSpec(
                        login_handler(_REJECTED, _login),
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

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report policies that no login can get."""
        return _USERS.diagnose(view)

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's user."""
        return await _USERS.load_account(view, metadata.get("username", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal, with the user's current parameters."""
        name = metadata.get("username", "")
        user = await _USERS.load(view, name) if name else None
        return None if user is None else _login_of(user, name)


def _login_of(user: _User, name: str) -> Login:
    return user.params.login(name, display_name=name, metadata={"username": name}, case_insensitive=True)


class _Users(Records[_User]):
    _are_accounts = True

    async def build_record(
        self, ctx: HandlerContext, view: StorageView, before: _User | None
    ) -> RecordWithWarnings[_User]:
        user = await _with_credentials(ctx, view, before or _User(password=passwords.UNKNOWN))
        has_password = user.password != passwords.UNKNOWN or user.bcrypt_hash
        warnings = _advice(ctx.data["password"]) if has_password else (_NO_PASSWORD,)
        return msgspec.structs.replace(user, params=user.params.changed(ctx.data, aliases=_OLDER)), warnings

    async def delete_dependents(self, ctx: HandlerContext, view: StorageView, record: _User) -> None:
        if record.bcrypt_hash:
            view.delete(_bcrypt_index_path(_name(ctx), record))

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: _User) -> dict[str, Any]:  # noqa: ARG002
        return record.params.to_response()

    async def load(self, view: StorageView, name: str) -> _User | None:
        user = await super().load(view, name)
        if user is not None and not user.password.well_formed():
            raise NewerRecord("a user's record has a format that this version does not support: upgrade the node")
        return user


_USERS = _Users(
    _User, "users", _USER_FIELDS, path="users", singular="user", plural="users", capture="username", creates=True
)
_name = _USERS.named


async def _change_password(ctx: HandlerContext, view: StorageView) -> Response:
    user = await _USERS.require(ctx, view)
    if not (ctx.data["password"] or ctx.data["password_hash"]):
        raise missing(_GIVEN, "password")
    _USERS.put(view, _name(ctx), await _with_credentials(ctx, view, user))
    return Response(warnings=_advice(ctx.data["password"]))


async def _change_policies(ctx: HandlerContext, view: StorageView) -> Response:
    user = await _USERS.require(ctx, view)
    if ctx.data["policies"] is None and ctx.data["token_policies"] is None:
        raise InvalidArgument("token_policies is missing", field="token_policies")
    params = user.params.changed(ctx.data, aliases={"token_policies": "policies"})
    _USERS.put(view, _name(ctx), msgspec.structs.replace(user, params=params))
    return Response(warnings=tuple(map(str, params.risks())))


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, password = _name(ctx), ctx.data["password"]
    user = await _USERS.load(view, name)
    bcrypt_hash = "" if user is None else user.bcrypt_hash
    candidates = password_candidates(password)
    matched = await ctx.compute(_find_match, candidates, bcrypt_hash, user.password if user else passwords.UNKNOWN)
    try:
        if user is None or not matched:
            raise LoginRejected("the user does not exist" if user is None else "the password is wrong")
        check_network(ctx, user.params)
    except LoginRejected:
        if costs := [int(folder.removesuffix("/")) for folder in await view.list("bcrypt")]:
            for candidate in candidates:
                await ctx.compute(_pad_rejection, candidate, bcrypt_hash, max(costs))
        raise
    if bcrypt_hash or not user.password.current:
        _USERS.put(view, name, await _with_new_password(ctx, view, user, matched))
    login = _login_of(user, name)
    return msgspec.structs.replace(login, alias_metadata={}) if ctx.vault_mode else login


def _find_match(candidates: Sequence[str], bcrypt_hash: str, hashed: PasswordHash) -> str:
    """Return the first candidate that is the user's password, or "". An imported hash takes precedence."""
    for candidate in candidates:
        if bcrypt_hashes.matches(candidate, bcrypt_hash) if bcrypt_hash else passwords.matches(candidate, hashed):
            return candidate
    return ""


def _pad_rejection(password: str, checked_bcrypt_hash: str, highest_cost: int) -> None:
    """Complete the work of a rejected login to one Argon2id verification and one bcrypt verification."""
    if checked_bcrypt_hash:
        passwords.matches(password, passwords.UNKNOWN)
    bcrypt_hashes.pad_to_cost(highest_cost, bcrypt_hashes.cost_of(checked_bcrypt_hash) if checked_bcrypt_hash else 0)


async def _with_new_password(ctx: HandlerContext, view: StorageView, user: _User, password: str) -> _User:
    """Return the user with an Argon2id hash of a password, which replaces any imported hash."""
    await _USERS.delete_dependents(ctx, view, user)
    hashed = await ctx.compute(passwords.make, password, ctx.random_bytes(passwords.SALT_BYTES))
    return msgspec.structs.replace(user, password=hashed, bcrypt_hash="")


async def _with_credentials(ctx: HandlerContext, view: StorageView, user: _User) -> _User:
    """Return the user with the request's password or password hash, if it has one."""
    if not (ctx.data["password"] or ctx.data["password_hash"]):
        return user
    user = msgspec.structs.replace(user, has_imported_password=False)
    if not ctx.data["password_hash"]:
        if not (password := without_final_newline(ctx.data["password"])):
            raise InvalidArgument("password is only a line break: check for an unset variable", field="password")
        return await _with_new_password(ctx, view, user, password)
    if ctx.data["password"]:
        raise InvalidArgument(
            '"password" and "password_hash" cannot be supplied together: send only one', field="password_hash"
        )
    await _USERS.delete_dependents(ctx, view, user)
    user = msgspec.structs.replace(user, password=passwords.UNKNOWN, bcrypt_hash=ctx.data["password_hash"])
    view.put(_bcrypt_index_path(_name(ctx), user), b"")
    return user


async def _import_user(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data["password_hash"]:
        raise missing(_HASH, "password_hash")
    if (before := await _USERS.load(view, _name(ctx))) is not None:
        await _USERS.delete_dependents(ctx, view, before)
    user, _ = await _USERS.build_record(ctx, view, None)
    _USERS.put(view, _name(ctx), msgspec.structs.replace(user, has_imported_password=True))
    return Response()


def _bcrypt_index_path(name: str, user: _User) -> str:
    return f"bcrypt/{bcrypt_hashes.cost_of(user.bcrypt_hash)}/{name}"


def _advice(password: str) -> tuple[str, ...]:
    if password and len(without_final_newline(password)) < PASSWORD_CHARS_ADVISED:
        return (f"the password has fewer than {PASSWORD_CHARS_ADVISED} characters: a longer one is harder to guess",)
    return ()
