"""Identity tokens: JWTs, signed by the cluster, that prove an entity's identity to other systems, as in Vault."""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.common import json_codec
from holdfast.core.identity.context import directory
from holdfast.core.identity.oidc import claims, signing
from holdfast.core.identity.oidc.issuer import issuer_of
from holdfast.core.identity.oidc.records import EVERY, Key, Role, Store
from holdfast.core.identity_templates import Subject
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.names import scan
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_TOKEN: Mapping[str, Field] = {
    "token": Text("Identity token to verify. It is required, except on Vault's API.", bytes_max=65_536, secret=True),
    "client_id": Text("Expected audience of the token. If omitted, any audience is accepted."),
}


def token_paths() -> Sequence[PathSpec]:
    """Return the identity token paths."""
    return (
        PathSpec(
            "oidc/token/{name}",
            {Operation.READ: OperationSpec(_generate, "Generate an identity token for the calling entity.")},
            "Identity tokens.",
            captures={"name": "Name of the role."},
        ),
        PathSpec(
            "oidc/introspect",
            {Operation.UPDATE: OperationSpec(_introspect, "Verify an identity token.", _TOKEN, reads=True)},
            "Verifies identity tokens.",
        ),
        PathSpec(
            "oidc/.well-known/openid-configuration",
            {Operation.READ: OperationSpec(_discovery, "Read the OpenID Connect discovery document.")},
            "The discovery document for identity tokens.",
            unauthenticated=True,
        ),
        PathSpec(
            "oidc/.well-known/keys",
            {Operation.READ: OperationSpec(_keys, "Read the public signing keys as a JWKS.")},
            "The public keys of identity tokens.",
            unauthenticated=True,
        ),
        *(
            PathSpec(
                f"oidc/{{child}}/.well-known/{name}",
                {Operation.READ: OperationSpec(_child_issuer, "Report that the child issuer does not exist.")},
                "Child issuers, which only Vault Enterprise has.",
                captures={"child": "Name of the child issuer."},
                unauthenticated=True,
            )
            for name in ("openid-configuration", "keys")
        ),
    )


def as_json(body: Mapping[str, Any], status: int = 200) -> Response:
    """Return a raw JSON response, for formats that an external standard defines."""
    encoded = json_codec.dumps(body).encode()
    return Response(raw=RawBody(content_type="application/json", body=encoded, status=status))


async def _generate(ctx: HandlerContext, view: StorageView) -> Response:
    store = Store(view)
    role = await store.get(f"role/{ctx.fields['name']}", Role)
    if role is None:
        raise InvalidArgument("no such role: see identity/oidc/role", field="name")
    if not ctx.caller.entity_id or ctx.caller.scope != ctx.scope:
        raise FailedPrecondition("the token has no entity in this namespace: log in with an auth method")
    key = await store.key(role.key)
    if key is None or not {role.client_id, EVERY} & set(key.allowed):
        raise FailedPrecondition("the signing key does not allow this role: add its client_id to allowed_client_ids")
    now, subject = int(ctx.now.timestamp()), ctx.caller.facts
    assert isinstance(subject, Subject)
    payload = {
        **claims.of(role.template, subject, ctx.now),
        "iss": await issuer_of(store, ctx),
        "sub": ctx.caller.entity_id,
        "aud": role.client_id,
        "iat": now,
        "exp": now + role.ttl_s,
        "namespace": ctx.scope.id,
    }
    return Response(data={"client_id": role.client_id, "token": signing.sign(key, payload), "ttl": role.ttl_s})


async def _role_keys(store: Store) -> list[Key]:
    """Return the keys that roles use."""
    roles = [await store.get(f"role/{name}", Role) async for name in scan(store.view, "role")]
    keys = [await store.key(name) for name in sorted({role.key for role in roles if role is not None})]
    return [key for key in keys if key is not None]


async def _introspect(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data["token"] and not ctx.vault_api:
        raise InvalidArgument("token is missing: identity token to verify.", field="token")
    store, client_id = Store(view), ctx.data["client_id"]
    expected = {"audience": client_id} if client_id else {}
    if (await store.config()).issuer:
        expected["issuer"] = await issuer_of(store, ctx)
    try:
        payload = signing.verify(await _role_keys(store), ctx.data["token"], ctx.now, **expected)
    except signing.InvalidToken as error:
        return _inactive(str(error))
    # The default issuer may be the address of the node that signed it, so only its path is compared. The path
    # excludes the ID tokens of OIDC providers, which may be signed with the same keys.
    if not str(payload.get("iss")).endswith(f"/v1/{ctx.scope.path}identity/oidc"):
        return _inactive("error validating claims: the token has another issuer")
    entity = await directory(view).moved(str(payload.get("sub")))
    if entity is None or entity.disabled or entity.removed:
        return _inactive("entity was not found" if entity is None else "entity is disabled")
    return as_json({"active": True})


def _inactive(reason: str) -> Response:
    return as_json({"active": False, "error": reason})


async def _discovery(ctx: HandlerContext, view: StorageView) -> Response:
    issuer = await issuer_of(Store(view), ctx)
    return as_json(
        {
            "issuer": issuer,
            "jwks_uri": f"{issuer}/.well-known/keys",
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": list(signing.ALGORITHMS),
        }
    )


async def _child_issuer(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    raise InvalidArgument("invalid child issuer: there are none, so use identity/oidc/.well-known", field="child")


async def _keys(ctx: HandlerContext, view: StorageView) -> Response:
    return as_json(signing.to_jwks(await _role_keys(Store(view)), ctx.now))
