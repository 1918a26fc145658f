"""A mount's directories, and what every request to one goes through: its signature, its nonce, its account."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import msgspec

from holdfast.core.plugin import Act, HandlerContext, RawBody, Response, StorageView
from holdfast.engines.pki import records
from holdfast.engines.pki.acme import jws, nonces, store
from holdfast.engines.pki.acme.jws import Jws
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.engines.pki.acme.store import Account, Config
from holdfast.engines.pki.role import VERBATIM, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


@dataclass(frozen=True)
class Directory:
    """name: its path in the mount, such as roles/web/acme. url: the same from outside. role: what may be signed."""

    name: str
    url: str
    config: Config
    role: Role


@dataclass(frozen=True)
class Asked:
    """A request whose signature holds. key: that has signed it. account, account_id: whose it is, if it says so."""

    ctx: HandlerContext
    view: StorageView
    directory: Directory
    message: Jws = field(repr=False)
    key: str = field(repr=False)
    account: Account | None = None
    account_id: str = ""

    def url(self, *parts: str) -> str:
        """Of something in the directory."""
        return "/".join((self.directory.url, *parts))

    @property
    def now(self) -> int:
        """Unix time."""
        return int(self.ctx.now.timestamp())

    @property
    def known(self) -> Account:
        """The account, where there has to be one."""
        assert self.account is not None, "the operation takes accounts only"
        return self.account


@dataclass(frozen=True)
class Answer:
    """body: JSON, or bytes as they are."""

    body: Any = None
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()
    content_type: str = "application/json"
    act: Act | None = None


Serve = Callable[[Asked], Awaitable[Answer]]


async def directory_of(ctx: HandlerContext, view: StorageView) -> Directory:
    """The directory that a path is in. Raises NotFound, FailedPrecondition, and Problem for one that is closed."""
    config = await store.config(view)
    if not config.enabled:
        raise NotFound("ACME is disabled for this mount: write enabled=true to config/acme")
    outside = (await records.settings(view)).path.rstrip("/")
    if not outside:
        raise FailedPrecondition("the mount's URL is not configured: write path=https://... to config/cluster")
    parts = [f"{folder}/{ctx.fields[name]}" for folder, name in _FOLDERS if ctx.fields.get(name)]
    name = "/".join((*parts, "acme"))
    return Directory(name, f"{outside}/{name}", config, await _role(ctx, view, config))


_FOLDERS = (("issuer", "issuer"), ("roles", "role"))


async def _role(ctx: HandlerContext, view: StorageView, config: Config) -> Role:
    """What a directory's certificates may be, with the bounds that hold for all of ACME."""
    name, policy = ctx.fields.get("role", ""), config.default_directory_policy
    if not name and policy == "forbid":
        raise Problem(
            "unauthorized", "the default directory is forbidden: use a role's directory, roles/<name>/acme/directory"
        )
    name = name or (policy.removeprefix("role:") if policy.startswith("role:") else "")
    if config.allowed_roles != store.ANY and name not in config.allowed_roles:
        raise Problem("unauthorized", "this role is not allowed for ACME: see allowed_roles in config/acme")
    role = await records.find(view, f"roles/{name}", Role) if name else VERBATIM
    if role is None:
        raise NotFound("the role does not exist: create it at roles/<name>")
    await _check_issuer(ctx, view, config, role)
    if not (name and config.allow_role_ext_key_usage):
        role = msgspec.structs.replace(
            role, server_flag=True, client_flag=False, code_signing_flag=False, email_protection_flag=False,
            ext_key_usage=(), ext_key_usage_oids=(),
        )  # fmt: skip
    longest = min(role.max_ttl or config.max_ttl, config.max_ttl)
    return msgspec.structs.replace(role, max_ttl=longest, generate_lease=False, require_cn=False)


async def _check_issuer(ctx: HandlerContext, view: StorageView, config: Config, role: Role) -> None:
    if config.allowed_issuers == store.ANY:
        return
    there = await records.index(view)
    asked, *allowed = (
        records.resolve(there.issuers, one, there.issuer)
        for one in (ctx.fields.get("issuer") or role.issuer_ref, *config.allowed_issuers)
    )
    if not asked or asked not in allowed:
        raise Problem("unauthorized", "this issuer is not allowed for ACME: see allowed_issuers in config/acme")


def signed(serve: Serve, *, jwk: bool = False, kid: bool = True) -> Callable[..., Awaitable[Response]]:
    """The handler of a signed request. jwk, kid: whether it may be signed by a key that it names, or for an account.

    What `serve` refuses, it refuses before it puts anything into the view: the nonce is used all the same."""

    async def handler(ctx: HandlerContext, view: StorageView) -> Response:
        directory = None
        try:
            directory = await directory_of(ctx, view)
            asked = await _opened(ctx, view, directory, jwk=jwk, kid=kid)
            await nonces.use(ctx, view, asked.message.header.get("nonce"))
            answer = await serve(asked)
        except Problem as problem:
            answer = Answer(problem.shown, problem.status, content_type="application/problem+json")
        return await answered(ctx, view, directory, answer)

    return handler


async def answered(ctx: HandlerContext, view: StorageView, directory: Directory | None, answer: Answer) -> Response:
    """An answer with what all of them have: the next nonce, and where the directory is."""
    headers = [*answer.headers, ("Replay-Nonce", await nonces.new(ctx, view))]
    if directory is not None:
        headers.append(("Link", f'<{directory.url}/directory>;rel="index"'))
    body = answer.body if isinstance(answer.body, bytes) else json.dumps(answer.body).encode()
    raw = RawBody(content_type=answer.content_type, body=body, status=answer.status, headers=tuple(headers))
    return Response(raw=raw, act=answer.act)


async def _opened(ctx: HandlerContext, view: StorageView, directory: Directory, *, jwk: bool, kid: bool) -> Asked:
    message = jws.read(ctx.data)
    header = message.header
    mount = directory.url.removesuffix(directory.name)
    if header.get("url") != mount + ctx.path:
        raise Problem("unauthorized", "the request was signed for another URL: see path in config/cluster")
    if ("jwk" in header) == ("kid" in header) or ("jwk" in header and not jwk) or ("kid" in header and not kid):
        allowed = "either jwk or kid" if jwk and kid else "kid and no jwk" if kid else "jwk and no kid"
        raise malformed(f"the JWS header of this request must have {allowed}")
    if "jwk" in header:
        key = jws.public_key(header["jwk"])
        jws.check(message, key)
        return Asked(ctx, view, directory, message, key)
    account_id = str(header["kid"]).removeprefix(f"{directory.url}/account/")
    account = await account_of(view, account_id)
    if account is None or account.directory != directory.name:
        raise Problem("accountDoesNotExist", "the account does not exist in this directory")
    jws.check(message, account.key)
    if account.status != store.VALID:
        raise Problem("unauthorized", "the account was deactivated")
    if directory.config.eab_policy == "always-required" and not account.binding:
        raise Problem(
            "externalAccountRequired", "the account has no external account binding, which eab_policy now requires"
        )
    return Asked(ctx, view, directory, message, account.key, account, account_id)


async def account_of(view: StorageView, account_id: str) -> Account | None:
    """An account by its id, which is whatever somebody sent."""
    if not (account_id.isascii() and account_id.isalnum()):
        return None
    return await records.find(view, f"acme/accounts/{account_id}", Account)


async def show(ctx: HandlerContext, view: StorageView) -> Response:
    """The directory: where everything is. Needs no signature."""
    try:
        directory = await directory_of(ctx, view)
    except Problem as problem:
        raise InvalidArgument(problem.detail) from None
    places = {"newNonce": "new-nonce", "newAccount": "new-account", "newOrder": "new-order",
              "revokeCert": "revoke-cert", "keyChange": "key-change"}  # fmt: skip
    body: dict[str, Any] = {name: f"{directory.url}/{place}" for name, place in places.items()}
    body["meta"] = {"externalAccountRequired": directory.config.eab_policy != "not-required"}
    return Response(raw=RawBody(content_type="application/json", body=json.dumps(body).encode()))


async def new_nonce(ctx: HandlerContext, view: StorageView) -> Response:
    """A nonce for the first request."""
    return await answered(ctx, view, None, Answer(b""))
