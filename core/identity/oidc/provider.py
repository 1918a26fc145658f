"""The OIDC provider: the authorization code flow (OpenID Connect Core 1.0) with PKCE (RFC 7636), at Vault's paths.

An authorization code is valid for five minutes and can be used once. An access token is a batch token without policies.
It can therefore reach only `userinfo`, which is open to every token and checks where the token was issued.
"""

import hashlib
import hmac
import re
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

import msgspec

from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.identity.context import identity_prefix, store_of
from holdfast.core.identity.effective_identity import policies_of
from holdfast.core.identity.fields import Name
from holdfast.core.identity.oidc import claims, signing
from holdfast.core.identity.oidc.issuer import issuer_of
from holdfast.core.identity.oidc.records import EVERY, ClaimScope, Client, Code, Provider, Store, decode
from holdfast.core.identity.oidc.tokens import as_json
from holdfast.core.identity_templates import Subject
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Caller,
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.names import scan
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import entry_at, tokens_prefix
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

CODE_S = 300
"""The lifetime of an authorization code, in seconds."""

_LOOPBACK = re.compile(r"http://(localhost|127\.0\.0\.1|\[::1\])(?::[0-9]{1,5})?((?:[/?].*)?)")

_AUTHORIZE: Mapping[str, Field] = {
    "scope": Text("Space-separated list of scopes. Must include openid.", bytes_max=4096),
    "response_type": Text("OAuth 2.0 response type. Must be code."),
    "client_id": Name("Client ID of the application."),
    "redirect_uri": Text("URI to which the user is redirected with the authorization code.", bytes_max=4096),
    "state": Text("Opaque value that is returned unchanged.", bytes_max=8192),
    "nonce": Text("Value to include as the nonce claim of the ID token.", bytes_max=8192),
    "max_age": Integer("Maximum time since the user logged in, in seconds."),
    "code_challenge": Text("PKCE code challenge (RFC 7636).", bytes_max=128),
    "code_challenge_method": Text("PKCE challenge method: plain or S256."),
}
_REDEEM: Mapping[str, Field] = {
    "grant_type": Text("OAuth 2.0 grant type. Must be authorization_code."),
    "code": Text("Authorization code from the authorize endpoint.", bytes_max=256, secret=True),
    "redirect_uri": Text("The redirect_uri of the authorization request.", bytes_max=4096),
    "client_id": Name("Client ID, unless it is sent in the Authorization header."),
    "client_secret": Text("Client secret, unless it is sent in the Authorization header.", secret=True),
    "code_verifier": Text("PKCE code verifier (RFC 7636).", bytes_max=128, secret=True),
}


class _OAuthError(Exception):
    """An OAuth 2.0 error response. status: the HTTP status."""

    def __init__(self, error: str, description: str, status: int = 400) -> None:
        super().__init__(error)
        self._body = {"error": error, "error_description": description}
        self._status = status

    def answer(self, state: str = "") -> Response:
        """Return the error response. state: the `state` parameter of the authorization request."""
        return as_json(self._body | ({"state": state} if state else {}), self._status)


def codes_prefix(scope: Scope) -> str:
    """Return the storage prefix of a namespace's authorization codes."""
    return scope.local("oidc-code")


class ProviderPaths:
    """Serves the OIDC provider's protocol endpoints. batch: issues access tokens."""

    def __init__(self, batch: BatchTokens | None) -> None:
        self._batch = batch

    def paths(self) -> Sequence[PathSpec]:
        """Return the discovery, keys, login options, authorize, token and userinfo paths."""
        base, captures = "oidc/provider/{name}", {"name": "Name of the OIDC provider."}
        authorize = OperationSpec(
            _authorize,
            "Request an authorization code for a client application.",
            _AUTHORIZE,
            writes=True,
            serialize=False,
        )
        redeem = OperationSpec(
            self._token, "Exchange an authorization code for an ID token and an access token.", _REDEEM, serialize=False
        )
        userinfo = OperationSpec(_userinfo, "Return the claims about the user of an access token.", reads=True)
        reading = {
            "/.well-known/openid-configuration": OperationSpec(
                _discovery, "Read the provider's OpenID Connect discovery document."
            ),
            "/.well-known/keys": OperationSpec(_keys, "Read the public signing keys as a JWKS."),
            "/login-options": OperationSpec(
                _login_options,
                "Check a client's redirect URI before a login, and read the login page's options.",
                {name: _AUTHORIZE[name] for name in ("client_id", "redirect_uri")},
            ),
        }
        return (
            *(
                PathSpec(base + path, {Operation.READ: item}, item.help, captures=captures, unauthenticated=True)
                for path, item in reading.items()
            ),
            PathSpec(
                f"{base}/authorize",
                {Operation.READ: authorize, Operation.UPDATE: authorize},
                authorize.help,
                captures=captures,
                tree=True,
            ),
            PathSpec(
                f"{base}/token",
                {Operation.UPDATE: redeem},
                redeem.help,
                captures=captures,
                tree=True,
                unauthenticated=True,
            ),
            PathSpec(
                f"{base}/userinfo",
                {Operation.READ: userinfo, Operation.UPDATE: userinfo},
                userinfo.help,
                captures=captures,
                every_token=True,
            ),
        )

    async def _token(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        assert self._batch is not None, "only a complete core serves this path"
        try:
            return await self._exchange_code(ctx, tree, self._batch)
        except _OAuthError as rejected:
            return rejected.answer()

    async def _exchange_code(self, ctx: HandlerContext, txn: Transaction, batch: BatchTokens) -> Response:
        store, data = Store(txn.view(ctx.scope.shared())), ctx.data
        client = await store.client_of(data["client_id"])
        if client is None or not hmac.compare_digest(client.secret.encode(), data["client_secret"].encode()):
            raise _OAuthError("invalid_client", "the client ID or client secret is wrong", 401)
        if data["grant_type"] != "authorization_code":
            raise _OAuthError("unsupported_grant_type", "grant_type must be authorization_code")
        code = await _consume_code(ctx, txn, data["code"])
        if code is None or (code.provider, code.client_id) != (ctx.fields["name"], client.id):
            raise _OAuthError(
                "invalid_grant", "the code is not valid: it has expired, was already used, or belongs to another client"
            )
        if code.redirect_uri != data["redirect_uri"]:
            raise _OAuthError("invalid_grant", "redirect_uri does not match the authorization request")
        if not _verify_pkce(code, data["code_verifier"]):
            raise _OAuthError("invalid_grant", "code_verifier does not match the code_challenge")
        subject = await _subject(txn, ctx.scope, code.entity_id)
        if subject is None:
            raise _OAuthError("invalid_grant", "the user's entity is disabled or deleted")
        provider = await store.provider(code.provider)
        if provider is None or not await _is_allowed(store, provider, client, subject):
            raise _OAuthError(
                "invalid_grant", "the provider no longer allows this client, or the user is no longer assigned to it"
            )
        key = await store.key(client.key)
        if key is None or not {client.id, EVERY} & set(key.allowed):
            raise _OAuthError("invalid_client", "the client is not in allowed_client_ids of its signing key", 401)
        entry = TokenEntry(
            accessor="",
            type="batch",
            policies=(),
            created=ctx.now,
            ttl_s=client.access_token_s,
            creation_ttl_s=client.access_token_s,
            path=f"identity/oidc/provider/{code.provider}/token",
            metadata={"client_id": client.id, "entity_id": code.entity_id, "scopes": " ".join(code.scopes)},
        )
        access, now = batch.seal(entry, ctx.scope), int(ctx.now.timestamp())
        payload = {
            **await _claims(store, code.scopes, subject, ctx.now),
            "iss": await issuer_of(store, ctx, provider.issuer, f"/provider/{code.provider}"),
            "sub": code.entity_id,
            "aud": client.id,
            "iat": now,
            "exp": now + client.id_token_s,
            "auth_time": int(code.auth_time.timestamp()),
            "namespace": ctx.scope.id,
            "at_hash": _half_hash(access, key.algorithm),
            "c_hash": _half_hash(data["code"], key.algorithm),
            **({"nonce": code.nonce} if code.nonce else {}),
        }
        return as_json(
            {
                "access_token": access,
                "token_type": "Bearer",
                "id_token": signing.sign(key, payload),
                "expires_in": client.access_token_s,
            }
        )


# --- authorization endpoint


async def _authorize(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    try:
        return await _issue_code(ctx, tree)
    except _OAuthError as rejected:
        return rejected.answer(ctx.data["state"])


async def _login_options(ctx: HandlerContext, view: StorageView) -> Response:
    """The login page has no token yet, but must return errors such as `login_required` only to a registered URI."""
    try:
        provider, _ = await _check_client(ctx, Store(view))
    except _OAuthError as rejected:
        return rejected.answer()
    return as_json({"keep_session": provider.keep_session is True})


async def _check_client(ctx: HandlerContext, store: Store) -> tuple[Provider, Client]:
    """Return a request's provider and client, if its redirect URI may receive the response."""
    data = ctx.data
    provider = await store.provider(ctx.fields["name"])
    client = await store.client_of(data["client_id"])
    if provider is None:
        raise NotFound("no such provider: see identity/oidc/provider")
    if client is None or not {client.id, EVERY} & set(provider.allowed):
        raise _OAuthError("invalid_client_id", "the client does not exist, or the provider does not allow it")
    if not any(_same_uri(data["redirect_uri"], registered) for registered in client.redirect_uris):
        raise _OAuthError("invalid_redirect_uri", "redirect_uri is not one of the client's redirect_uris")
    return provider, client


async def _issue_code(ctx: HandlerContext, txn: Transaction) -> Response:
    store = Store(txn.view(ctx.scope.shared()))
    data = ctx.data
    provider, client = await _check_client(ctx, store)
    if not data["response_type"]:
        raise _OAuthError("invalid_request", "response_type is missing: it must be code")
    if data["response_type"] != "code":
        raise _OAuthError("unsupported_response_type", "response_type must be code")
    scopes = tuple(dict.fromkeys(data["scope"].split()))
    if "openid" not in scopes:
        raise _OAuthError("invalid_request", "scope must include openid")
    method = data["code_challenge_method"] or ("plain" if data["code_challenge"] else "")
    if method not in ("", "plain", "S256") or bool(method) != bool(data["code_challenge"]):
        raise _OAuthError(
            "invalid_request", "code_challenge_method must be plain or S256, and requires a code_challenge"
        )
    if not client.secret and not method:
        raise _OAuthError("invalid_request", "a public client must use PKCE: send a code_challenge")
    caller, subject = ctx.caller, ctx.caller.facts
    if not caller.entity_id or caller.scope != ctx.scope or not isinstance(subject, Subject):
        raise _OAuthError(
            "access_denied", "the token has no entity in this namespace: log in with an auth method and use that token"
        )
    if not await _is_assigned(store, client, subject):
        raise _OAuthError("access_denied", "the user is not assigned to this client: see the client's assignments")
    logged_in = await _login_time(txn, caller)
    if data["max_age"] is not None and ctx.now - logged_in > timedelta(seconds=data["max_age"]):
        raise _OAuthError("max_age_violation", "the user logged in more than max_age ago and must log in again")
    text = ctx.random_bytes(32).hex()
    code = Code(
        provider=ctx.fields["name"],
        client_id=client.id,
        entity_id=caller.entity_id,
        redirect_uri=data["redirect_uri"],
        scopes=tuple(scope for scope in scopes if scope in provider.scopes),
        nonce=data["nonce"],
        challenge=data["code_challenge"],
        method=method,
        auth_time=logged_in,
        created=ctx.now,
    )
    txn.view(codes_prefix(ctx.scope)).put(_name_of(text), msgspec.msgpack.encode(code))
    return as_json({"code": text, "state": data["state"]})


def _same_uri(requested: str, registered: str) -> bool:
    """Return whether a redirect URI matches a registered one. Loopback URIs may use any port (RFC 8252, 7.3)."""
    if requested == registered:
        return True
    # Compare as strings: browsers and parsers disagree about the host of "http://a\@localhost".
    item, other = _LOOPBACK.fullmatch(requested), _LOOPBACK.fullmatch(registered)
    return item is not None and other is not None and item.groups() == other.groups()


async def _login_time(txn: Transaction, caller: Caller) -> datetime:
    """Return the caller's login time: the creation time of the oldest ancestor of its token."""
    entry: TokenEntry = caller.token
    view = txn.view(tokens_prefix(caller.scope))
    while entry.parent and (parent := await entry_at(view, entry.parent)) is not None:
        entry = parent
    return entry.created


async def _is_allowed(store: Store, provider: Provider, client: Client, subject: Subject) -> bool:
    return bool({client.id, EVERY} & set(provider.allowed)) and await _is_assigned(store, client, subject)


async def _is_assigned(store: Store, client: Client, subject: Subject) -> bool:
    groups = {group.id for group in subject.groups}
    for name in client.assignments:
        record = await store.assignment(name)
        if record is None:
            continue
        if {subject.id, EVERY} & set(record.entity_ids) or (groups | {EVERY}) & set(record.group_ids):
            return True
    return False


# --- token, userinfo and discovery endpoints


def _name_of(code: str) -> str:
    """Return the storage key of an authorization code."""
    return hashlib.sha256(code.encode(errors="surrogatepass")).hexdigest()


async def _consume_code(ctx: HandlerContext, txn: Transaction, text: str) -> Code | None:
    """Delete an authorization code and return its grant if it is still valid. A code works once, even if the exchange
    fails.
    """
    view = txn.view(codes_prefix(ctx.scope))
    record = await view.get(_name_of(text))
    if record is None:
        return None
    view.delete(_name_of(text))
    code = decode(record, Code)
    return code if ctx.now < code.created + timedelta(seconds=CODE_S) else None


def _verify_pkce(code: Code, verifier: str) -> bool:
    if not code.method:
        return not verifier
    if not re.fullmatch(r"[A-Za-z0-9._~-]{43,128}", verifier):
        return False
    challenge = verifier if code.method == "plain" else encode_unpadded(hashlib.sha256(verifier.encode()).digest())
    return hmac.compare_digest(challenge.encode(), code.challenge.encode())


def _half_hash(text: str, algorithm: str) -> str:
    """Return the left half of a hash, for the `at_hash` and `c_hash` claims."""
    name = {"256": "sha256", "384": "sha384"}.get(algorithm[-3:], "sha512")
    digest = hashlib.new(name, text.encode()).digest()
    return encode_unpadded(digest[: len(digest) // 2])


async def _subject(txn: Transaction, scope: Scope, entity_id: str) -> Subject | None:
    """Return an entity's current attributes, or None if it is disabled or deleted."""
    try:
        return (await policies_of(txn.view(identity_prefix(scope)), entity_id)).subject
    except PermissionDenied:
        return None


async def _claims(store: Store, scopes: Sequence[str], subject: Subject, now: datetime) -> dict[str, Any]:
    record = [await store.get(f"scope/{name}", ClaimScope) for name in scopes]
    try:
        return claims.render_all([scope.template for scope in record if scope is not None], subject, now)
    except InvalidArgument as error:
        raise _OAuthError("invalid_scope", error.message) from None


async def _userinfo(ctx: HandlerContext, view: StorageView) -> Response:
    token: TokenEntry = ctx.caller.token
    if token.path != f"identity/oidc/provider/{ctx.fields['name']}/token" or ctx.caller.scope != ctx.scope:
        return as_json(
            {"error": "invalid_token", "error_description": "the token is not an access token of this provider"}, 401
        )
    store, payload = Store(view), token.metadata
    client, provider = await store.client_of(payload["client_id"]), await store.provider(ctx.fields["name"])
    if client is None or provider is None:
        return as_json(
            {"error": "invalid_token", "error_description": "the client or the provider has been deleted"}, 401
        )
    try:
        subject = (await policies_of(store_of(view), payload["entity_id"])).subject
        if not await _is_allowed(store, provider, client, subject):
            raise PermissionDenied("permission denied: the user is no longer assigned to this client")
        return as_json(
            {**await _claims(store, payload["scopes"].split(), subject, ctx.now), "sub": payload["entity_id"]}
        )
    except _OAuthError as rejected:
        return rejected.answer()
    except HoldfastError as error:
        if not isinstance(error, PermissionDenied):
            raise
        return as_json(
            {"error": "access_denied", "error_description": "the user is no longer allowed to log in to this client"},
            403,
        )


async def _discovery(ctx: HandlerContext, view: StorageView) -> Response:
    store, name = Store(view), ctx.fields["name"]
    provider = await store.provider(name)
    if provider is None:
        raise NotFound("no such provider: see identity/oidc/provider")
    issuer = await issuer_of(store, ctx, provider.issuer, f"/provider/{name}")
    base = issuer.partition("/v1/")[0]
    pages = f"{base}/ui/vault/{ctx.scope.path}identity/oidc/provider/{name}"
    return as_json(
        {
            "issuer": issuer,
            "jwks_uri": f"{issuer}/.well-known/keys",
            "authorization_endpoint": f"{pages}/authorize",
            **({"end_session_endpoint": f"{pages}/logout"} if provider.keep_session is True else {}),
            "token_endpoint": f"{issuer}/token",
            "userinfo_endpoint": f"{issuer}/userinfo",
            "request_parameter_supported": False,
            "request_uri_parameter_supported": False,
            "id_token_signing_alg_values_supported": list(signing.ALGORITHMS),
            "response_types_supported": ["code"],
            "scopes_supported": [*provider.scopes, "openid"],
            "claims_supported": [],
            "subject_types_supported": ["public"],
            "grant_types_supported": ["authorization_code"],
            "token_endpoint_auth_methods_supported": ["none", "client_secret_basic", "client_secret_post"],
            "code_challenge_methods_supported": ["plain", "S256"],
        }
    )


async def _keys(ctx: HandlerContext, view: StorageView) -> Response:
    store = Store(view)
    provider = await store.provider(ctx.fields["name"])
    if provider is None:
        raise NotFound("no such provider: see identity/oidc/provider")
    clients = [await store.get(f"client/{name}", Client) async for name in scan(store.view, "client")]
    allowed = [item for item in clients if item is not None and {item.id, EVERY} & set(provider.allowed)]
    keys = [await store.key(name) for name in sorted({item.key for item in allowed})]
    return as_json(signing.to_jwks([key for key in keys if key is not None], ctx.now))
