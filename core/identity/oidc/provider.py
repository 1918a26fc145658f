"""Holdfast as an OpenID provider (OpenID Connect Core 1.0, PKCE of RFC 7636): an application sends somebody here, who
comes back with a code, for which the application gets tokens that say who it was. Paths and answers are Vault's.

A code is kept for five minutes and works once. An access token is a batch token without policies: all that it opens is
`userinfo`, which any token may ask, and which looks at what the token was made for.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.identity.context import identity_prefix, store_of
from holdfast.core.identity.effective_identity import policies_of
from holdfast.core.identity.fields import Name
from holdfast.core.identity.oidc import claims, signing
from holdfast.core.identity.oidc.records import EVERY, ClaimScope, Client, Code, Provider, Store, decode
from holdfast.core.identity.oidc.tokens import as_json, issuer_of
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
from holdfast.core.policy.templates import Subject
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import entry_at, tokens_prefix
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

CODE_S = 300
"""How long a code works, in seconds."""

_LOOPBACK = re.compile(r"http://(localhost|127\.0\.0\.1|\[::1\])(?::[0-9]{1,5})?((?:[/?].*)?)")

_AUTHORIZE: Mapping[str, Field] = {
    "scope": Text("Separated by blanks; openid among them.", bytes_max=4096),
    "response_type": Text("code."),
    "client_id": Name("The application."),
    "redirect_uri": Text("Where the person is sent back to.", bytes_max=4096),
    "state": Text("Given back as it is.", bytes_max=8192),
    "nonce": Text("Stands in the ID token.", bytes_max=8192),
    "max_age": Integer("How many seconds ago the person may have logged in."),
    "code_challenge": Text("Of PKCE.", bytes_max=128),
    "code_challenge_method": Text("plain or S256."),
}
_REDEEM: Mapping[str, Field] = {
    "grant_type": Text("authorization_code."),
    "code": Text("What the person came back with.", bytes_max=256, secret=True),
    "redirect_uri": Text("As it was when the code was asked for.", bytes_max=4096),
    "client_id": Name("The application, unless it is in the header."),
    "client_secret": Text("Its secret, unless it is in the header.", secret=True),
    "code_verifier": Text("Of PKCE.", bytes_max=128, secret=True),
}


class _Refused(Exception):
    """What an application is told, by the error codes of OAuth 2.0. status: of HTTP."""

    def __init__(self, error: str, why: str, status: int = 400) -> None:
        super().__init__(error)
        self._said = {"error": error, "error_description": why}
        self._status = status

    def answer(self, state: str = "") -> Response:
        """The answer. state: of the person's way here and back."""
        return as_json(self._said | ({"state": state} if state else {}), self._status)


def codes_prefix(scope: Scope) -> str:
    """Where the codes of a namespace are."""
    return scope.local("oidc-code")


class ProviderPaths:
    """batch: makes access tokens."""

    def __init__(self, batch: BatchTokens | None) -> None:
        self._batch = batch

    def paths(self) -> Sequence[PathSpec]:
        """The paths that applications and people use."""
        base, captures = "oidc/provider/{name}", {"name": "The provider."}
        authorize = OperationSpec(_authorize, "Have a code for an application.", _AUTHORIZE, writes=True, in_turn=False)
        redeem = OperationSpec(self._token, "Have tokens for a code.", _REDEEM, in_turn=False)
        userinfo = OperationSpec(_userinfo, "Who the access token is about.", reads=True)
        reading = {
            "/.well-known/openid-configuration": OperationSpec(_discovery, "What applications need to know."),
            "/.well-known/keys": OperationSpec(_keys, "The public keys."),
        }
        return (
            *(
                PathSpec(base + path, {Operation.READ: one}, one.help, captures=captures, unauthenticated=True)
                for path, one in reading.items()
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
        assert self._batch is not None, "only a whole core serves this"
        try:
            return await self._redeemed(ctx, tree, self._batch)
        except _Refused as refused:
            return refused.answer()

    async def _redeemed(self, ctx: HandlerContext, txn: Transaction, batch: BatchTokens) -> Response:
        store, data = Store(txn.view(ctx.scope.shared())), ctx.data
        client = await store.client_of(data["client_id"])
        if client is None or not hmac.compare_digest(client.secret.encode(), data["client_secret"].encode()):
            raise _Refused("invalid_client", "the client or its secret is wrong", 401)
        if data["grant_type"] != "authorization_code":
            raise _Refused("unsupported_grant_type", "grant_type must be authorization_code")
        code = await _taken(ctx, txn, data["code"])
        if code is None or (code.provider, code.client_id) != (ctx.fields["name"], client.id):
            raise _Refused("invalid_grant", "the code is not valid: it has ended, was used, or is another client's")
        if code.redirect_uri != data["redirect_uri"]:
            raise _Refused("invalid_grant", "redirect_uri is not that which the code was asked for with")
        if not _proves(code, data["code_verifier"]):
            raise _Refused("invalid_grant", "code_verifier does not fit the code_challenge")
        subject = await _subject(txn, ctx.scope, code.entity_id)
        if subject is None:
            raise _Refused("invalid_grant", "the person may not log in any more")
        provider = await store.provider(code.provider)
        if provider is None or not await _serves(store, provider, client, subject):
            raise _Refused("invalid_grant", "the provider does not serve the client, or not for this person, any more")
        key = await store.key(client.key)
        if key is None or not {client.id, EVERY} & set(key.allowed):
            raise _Refused("invalid_client", "the client's signing key does not allow it", 401)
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
        said = {
            **await _claims(store, code.scopes, subject, ctx.now),
            "iss": await issuer_of(store, ctx.scope, provider.issuer, f"/provider/{code.provider}"),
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
                "id_token": signing.sign(key, said),
                "expires_in": client.access_token_s,
            }
        )


# --- people


async def _authorize(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    try:
        return await _authorized(ctx, tree)
    except _Refused as refused:
        return refused.answer(ctx.data["state"])


async def _authorized(ctx: HandlerContext, txn: Transaction) -> Response:
    store, data, name = Store(txn.view(ctx.scope.shared())), ctx.data, ctx.fields["name"]
    provider, client = await store.provider(name), await store.client_of(data["client_id"])
    if provider is None:
        raise NotFound("there is no such provider: see identity/oidc/provider")
    if client is None or not {client.id, EVERY} & set(provider.allowed):
        raise _Refused("invalid_client_id", "the provider serves no such client")
    if not any(_same_uri(data["redirect_uri"], known) for known in client.redirect_uris):
        raise _Refused("invalid_redirect_uri", "redirect_uri is none of the client's redirect_uris")
    if not data["response_type"]:
        raise _Refused("invalid_request", "response_type is missing: it must be code")
    if data["response_type"] != "code":
        raise _Refused("unsupported_response_type", "response_type must be code")
    scopes = tuple(dict.fromkeys(data["scope"].split()))
    if "openid" not in scopes:
        raise _Refused("invalid_request", "scope must hold openid")
    method = data["code_challenge_method"] or ("plain" if data["code_challenge"] else "")
    if method not in ("", "plain", "S256") or bool(method) != bool(data["code_challenge"]):
        raise _Refused("invalid_request", "code_challenge_method must be plain or S256, with a code_challenge")
    if not client.secret and not method:
        raise _Refused("invalid_request", "a public client takes PKCE: send a code_challenge")
    caller, subject = ctx.caller, ctx.caller.facts
    if not caller.entity_id or caller.scope != ctx.scope or not isinstance(subject, Subject):
        raise _Refused("access_denied", "the token has no entity of this namespace: log in, and ask with that token")
    if not await _assigned(store, client, subject):
        raise _Refused("access_denied", "the client is not for this person: see its assignments")
    logged_in = await _logged_in(txn, caller)
    if data["max_age"] is not None and ctx.now - logged_in > timedelta(seconds=data["max_age"]):
        raise _Refused("max_age_violation", "the person has logged in too long ago, and has to do so again")
    text = ctx.random_bytes(32).hex()
    code = Code(
        provider=name, client_id=client.id, entity_id=caller.entity_id, redirect_uri=data["redirect_uri"],
        scopes=tuple(scope for scope in scopes if scope in provider.scopes), nonce=data["nonce"],
        challenge=data["code_challenge"], method=method, auth_time=logged_in, created=ctx.now,
    )  # fmt: skip
    txn.view(codes_prefix(ctx.scope)).put(_name_of(text), msgspec.msgpack.encode(code))
    return as_json({"code": text, "state": data["state"]})


def _same_uri(given: str, known: str) -> bool:
    """Whether a redirect URI is one that is known. Programs on the person's machine take any port (RFC 8252, 7.3)."""
    if given == known:
        return True
    # By the text: browsers and parsers differ over what the host of "http://a\@localhost" is.
    one, other = _LOOPBACK.fullmatch(given), _LOOPBACK.fullmatch(known)
    return one is not None and other is not None and one.groups() == other.groups()


async def _logged_in(txn: Transaction, caller: Caller) -> datetime:
    """When a person has logged in: before the token that they ask with was made, where that was made with another."""
    entry: TokenEntry = caller.token
    view = txn.view(tokens_prefix(caller.scope))
    while entry.parent and (above := await entry_at(view, entry.parent)) is not None:
        entry = above
    return entry.created


async def _serves(store: Store, provider: Provider, client: Client, subject: Subject) -> bool:
    return bool({client.id, EVERY} & set(provider.allowed)) and await _assigned(store, client, subject)


async def _assigned(store: Store, client: Client, subject: Subject) -> bool:
    groups = {group.id for group in subject.groups}
    for name in client.assignments:
        found = await store.assignment(name)
        if found is None:
            continue
        if {subject.id, EVERY} & set(found.entity_ids) or (groups | {EVERY}) & set(found.group_ids):
            return True
    return False


# --- applications


def _name_of(code: str) -> str:
    """What a code is kept under."""
    return hashlib.sha256(code.encode(errors="surrogatepass")).hexdigest()


async def _taken(ctx: HandlerContext, txn: Transaction, text: str) -> Code | None:
    """What a code stands for. It works once, whatever comes of it."""
    view = txn.view(codes_prefix(ctx.scope))
    record = await view.get(_name_of(text))
    if record is None:
        return None
    view.delete(_name_of(text))
    code = decode(record, Code)
    return code if ctx.now < code.created + timedelta(seconds=CODE_S) else None


def _proves(code: Code, verifier: str) -> bool:
    if not code.method:
        return not verifier
    if not re.fullmatch(r"[A-Za-z0-9._~-]{43,128}", verifier):
        return False
    shown = verifier if code.method == "plain" else _text(hashlib.sha256(verifier.encode()).digest())
    return hmac.compare_digest(shown.encode(), code.challenge.encode())


def _half_hash(text: str, algorithm: str) -> str:
    """The first half of a hash, which ties an ID token to what came with it."""
    name = {"256": "sha256", "384": "sha384"}.get(algorithm[-3:], "sha512")
    digest = hashlib.new(name, text.encode()).digest()
    return _text(digest[: len(digest) // 2])


def _text(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


async def _subject(txn: Transaction, scope: Scope, entity_id: str) -> Subject | None:
    """Who somebody is now; None when they may not log in."""
    try:
        return (await policies_of(txn.view(identity_prefix(scope)), entity_id)).subject
    except PermissionDenied:
        return None


async def _claims(store: Store, scopes: Sequence[str], subject: Subject, now: datetime) -> dict[str, Any]:
    found = [await store.get(f"scope/{name}", ClaimScope) for name in scopes]
    try:
        return claims.together([scope.template for scope in found if scope is not None], subject, now)
    except InvalidArgument as error:
        raise _Refused("invalid_scope", error.message) from None


async def _userinfo(ctx: HandlerContext, view: StorageView) -> Response:
    token: TokenEntry = ctx.caller.token
    if token.path != f"identity/oidc/provider/{ctx.fields['name']}/token" or ctx.caller.scope != ctx.scope:
        return as_json({"error": "invalid_token", "error_description": "this is no access token of the provider"}, 401)
    store, said = Store(view), token.metadata
    client, provider = await store.client_of(said["client_id"]), await store.provider(ctx.fields["name"])
    if client is None or provider is None:
        return as_json({"error": "invalid_token", "error_description": "the client or the provider is gone"}, 401)
    try:
        subject = (await policies_of(store_of(view), said["entity_id"])).subject
        if not await _serves(store, provider, client, subject):
            raise PermissionDenied("permission denied: the client is not for this person any more")
        return as_json({**await _claims(store, said["scopes"].split(), subject, ctx.now), "sub": said["entity_id"]})
    except _Refused as refused:
        return refused.answer()
    except HoldfastError as error:
        if not isinstance(error, PermissionDenied):
            raise
        return as_json({"error": "access_denied", "error_description": "the person may not log in there any more"}, 403)


async def _discovery(ctx: HandlerContext, view: StorageView) -> Response:
    store, name = Store(view), ctx.fields["name"]
    provider = await store.provider(name)
    if provider is None:
        raise NotFound("there is no such provider: see identity/oidc/provider")
    issuer = await issuer_of(store, ctx.scope, provider.issuer, f"/provider/{name}")
    base = issuer.partition("/v1/")[0]
    return as_json(
        {
            "issuer": issuer,
            "jwks_uri": f"{issuer}/.well-known/keys",
            "authorization_endpoint": f"{base}/ui/vault/{ctx.scope.path}identity/oidc/provider/{name}/authorize",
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
        raise NotFound("there is no such provider: see identity/oidc/provider")
    clients = [await store.get(f"client/{name}", Client) async for name in scan(store.view, "client")]
    allowed = [one for one in clients if one is not None and {one.id, EVERY} & set(provider.allowed)]
    keys = [await store.key(name) for name in sorted({one.key for one in allowed})]
    return as_json(signing.shown([key for key in keys if key is not None], ctx.now))
