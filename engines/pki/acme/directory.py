"""ACME directories, and the signature, nonce and account checks that every signed request passes through."""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, RawBody, Response, SideEffect, StorageView
from holdfast.engines.pki import cluster_urls, records
from holdfast.engines.pki.acme import jws, nonces, store
from holdfast.engines.pki.acme.jws import Jws
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.engines.pki.acme.store import Account, Config
from holdfast.engines.pki.role import VERBATIM, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


@dataclass(frozen=True)
class Directory:
    """An ACME directory.

    name: the path within the mount, such as roles/web/acme.
    url: the external URL of that path.
    role: the effective role, which limits what is signed.
    """

    name: str
    url: str
    config: Config
    role: Role


@dataclass(frozen=True)
class AcmeRequest:
    """An ACME request whose signature has been verified.

    key: the signing key as a canonical JWK.
    account, account_id: the signer's account, if the JWS header has a kid.
    """

    ctx: HandlerContext
    view: StorageView
    directory: Directory
    message: Jws = field(repr=False)
    key: str = field(repr=False)
    account: Account | None = None
    account_id: str = ""

    def url(self, *parts: str) -> str:
        """Return the URL of a resource in the request's directory."""
        return "/".join((self.directory.url, *parts))

    @property
    def now(self) -> int:
        """The time of the request as a Unix time."""
        return int(self.ctx.now.timestamp())

    @property
    def signer_account(self) -> Account:
        """The signer's account, for endpoints that require a kid."""
        assert self.account is not None, "the operation takes accounts only"
        return self.account


@dataclass(frozen=True)
class AcmeResponse:
    """An ACME response. A `body` of bytes is sent unchanged, and any other body is encoded as JSON."""

    body: Any = None
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()
    content_type: str = "application/json"
    side_effect: SideEffect | None = None
    certified: tuple[tuple[str, str], ...] = ()
    """The identifiers for which the request issued a certificate."""


AcmeHandler = Callable[[AcmeRequest], Awaitable[AcmeResponse]]


async def directory_of(ctx: HandlerContext, view: StorageView) -> Directory:
    """Return the directory that the request's path belongs to.

    Raise NotFound if ACME is disabled or the role does not exist, FailedPrecondition if the mount's URL is not
    configured, and Problem if the configuration forbids the directory.
    """
    config = await store.config(view)
    if not config.enabled:
        raise NotFound("ACME is disabled for this mount: write enabled=true to config/acme")
    mount_url = (await cluster_urls.load(view)).path.rstrip("/")
    if not mount_url:
        raise FailedPrecondition("the mount's URL is not configured: write path=https://... to config/cluster")
    name = directory_name(ctx)
    return Directory(name, f"{mount_url}/{name}", config, await _role(ctx, view, config))


_FOLDERS = (("issuer", "issuer"), ("roles", "role"))


def directory_name(ctx: HandlerContext) -> str:
    """Return the path of the request's directory within the mount."""
    return "/".join((*(f"{folder}/{ctx.fields[name]}" for folder, name in _FOLDERS if ctx.fields.get(name)), "acme"))


async def _role(ctx: HandlerContext, view: StorageView, config: Config) -> Role:
    """Return the directory's role, restricted by the ACME configuration."""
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
            role,
            server_flag=True,
            client_flag=False,
            code_signing_flag=False,
            email_protection_flag=False,
            ext_key_usage=(),
            ext_key_usage_oids=(),
        )
    max_ttl = min(role.max_ttl or config.max_ttl, config.max_ttl)
    return msgspec.structs.replace(role, max_ttl=max_ttl, generate_lease=False, require_cn=False)


async def _check_issuer(ctx: HandlerContext, view: StorageView, config: Config, role: Role) -> None:
    if config.allowed_issuers == store.ANY:
        return
    index = await records.load_index(view)
    requested, *allowed = (
        records.resolve(index.issuers, reference, index.issuer)
        for reference in (ctx.fields.get("issuer") or role.issuer_ref, *config.allowed_issuers)
    )
    if not requested or requested not in allowed:
        raise Problem("unauthorized", "this issuer is not allowed for ACME: see allowed_issuers in config/acme")


def signed_handler(serve: AcmeHandler, *, jwk: bool = False, kid: bool = True) -> Callable[..., Awaitable[Response]]:
    """Wrap `serve` in a handler that verifies the JWS and consumes its nonce.

    `jwk` allows signing with an embedded key, and `kid` allows signing with an account's key. `serve` must raise
    Problem before it writes anything, because the transaction commits anyway to consume the nonce.
    """

    async def handler(ctx: HandlerContext, view: StorageView) -> Response:
        directory = None
        try:
            directory = await directory_of(ctx, view)
            request = await _verify_request(ctx, view, directory, jwk=jwk, kid=kid)
            await nonces.use(ctx, view, request.message.header.get("nonce"))
            response = await serve(request)
        except Problem as problem:
            response = AcmeResponse(problem.to_response, problem.status, problem.headers, "application/problem+json")
        return await to_http_response(ctx, view, directory, response)

    return handler


async def to_http_response(
    ctx: HandlerContext, view: StorageView, directory: Directory | None, response: AcmeResponse
) -> Response:
    """Build the HTTP response, adding a new Replay-Nonce and a link to the directory."""
    headers = [*response.headers, ("Replay-Nonce", await nonces.new(ctx, view))]
    if directory is not None:
        headers.append(("Link", f'<{directory.url}/directory>;rel="index"'))
    body = response.body if isinstance(response.body, bytes) else json.dumps(response.body).encode()
    raw = RawBody(content_type=response.content_type, body=body, status=response.status, headers=tuple(headers))
    return Response(raw=raw, act=response.side_effect, acme_identifiers=response.certified)


async def _verify_request(
    ctx: HandlerContext, view: StorageView, directory: Directory, *, jwk: bool, kid: bool
) -> AcmeRequest:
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
        return AcmeRequest(ctx, view, directory, message, key)
    # The account may have been created under another cluster's URL.
    account_id = str(header["kid"]).rpartition(f"/{directory.name}/account/")[2]
    account = await account_of(view, account_id)
    if account is None or account.directory != directory.name:
        raise Problem("accountDoesNotExist", "the account does not exist in this directory")
    jws.check(message, account.key)
    if account.status != store.VALID:
        raise Problem("unauthorized", f"the account was {account.status}")
    if directory.config.eab_policy == "always-required" and not account.binding:
        raise Problem(
            "externalAccountRequired", "the account has no external account binding, which eab_policy now requires"
        )
    return AcmeRequest(ctx, view, directory, message, account.key, account, account_id)


async def account_of(view: StorageView, account_id: str) -> Account | None:
    """Return an account, or None if it does not exist. `account_id` is untrusted input."""
    if not (account_id.isascii() and account_id.replace("-", "").isalnum()):  # an imported id is a UUID
        return None
    return await records.find(view, f"acme/accounts/{account_id}", Account)


async def read_directory(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the directory object, which lists the endpoint URLs. Requires no signature."""
    try:
        directory = await directory_of(ctx, view)
    except Problem as problem:
        raise InvalidArgument(problem.detail) from None
    endpoints = {
        "newNonce": "new-nonce",
        "newAccount": "new-account",
        "newOrder": "new-order",
        "revokeCert": "revoke-cert",
        "keyChange": "key-change",
    }
    body: dict[str, Any] = {name: f"{directory.url}/{path}" for name, path in endpoints.items()}
    body["meta"] = {"externalAccountRequired": directory.config.eab_policy != "not-required"}
    return Response(raw=RawBody(content_type="application/json", body=json.dumps(body).encode()))


async def new_nonce(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an empty response with a new nonce."""
    return await to_http_response(ctx, view, None, AcmeResponse(b"", 204))
