"""`identity/import/oidc/`: stores the signing keys and the client credentials of a Vault snapshot."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any

import jwt
import msgspec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from holdfast.core.identity import fields
from holdfast.core.identity.directory import new_id
from holdfast.core.identity.oidc import signing
from holdfast.core.identity.oidc.records import Client, Key, SigningKey, Store
from holdfast.core.identity.oidc.settings import CLIENT_FIELDS, write_client
from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.imported import UnixTime
from holdfast.proto.errors import InvalidArgument

_KEY: Mapping[str, Field] = {
    "algorithm": Text("Algorithm of the signing keys.", choices=signing.ALGORITHMS, required=True),
    "rotation_period": Duration("Interval between key rotations.", required=True),
    "verification_ttl": Duration("How long a public key stays published after it is rotated out.", required=True),
    "allowed_client_ids": Texts(
        "Client IDs of the roles and clients that may use the key; * for all.", if_empty=IfEmpty.NOTHING
    ),
    "next_rotation": UnixTime("Time of the next rotation.", required=True),
    "signing_key": Object("Private JWK that signs. Generated if omitted.", secret=True),
    "next_signing_key": Object("Private JWK that signs after the next rotation. Generated if omitted.", secret=True),
    "retired_keys": Objects(
        "Public keys that still verify tokens.",
        members={
            "key": Object("Public JWK.", required=True),
            "expire_time": UnixTime("When the key stops being published.", required=True),
        },
    ),
}
_CLIENT: Mapping[str, Field] = {
    **CLIENT_FIELDS,
    "client_id": Text("ID of the client.", required=True, pattern=r"\w+", rule="alphanumeric"),
    "client_secret": Text("Secret of the client; empty for a public client.", secret=True),
}
_ADDRESS: Mapping[str, Field] = {"address": Text("The api_addr of Vault's active node.", required=True)}


def import_paths() -> Sequence[PathSpec]:
    """Return the paths that import the default issuer, signing keys and clients."""
    operations = {
        "key": OperationSpec(_import_key, "Import a named signing key.", _KEY, imports=True),
        "client": OperationSpec(_import_client, "Import a client with its ID and secret.", _CLIENT, imports=True),
    }
    address = OperationSpec(_import_address, "Import the default issuer.", _ADDRESS, imports=True)
    return [PathSpec("import/oidc/address", {Operation.UPDATE: address}, address.help)] + [
        PathSpec(
            f"import/oidc/{kind}/{{name}}",
            {Operation.UPDATE: spec},
            spec.help,
            captures={"name": f"Name of the {kind}."},
        )
        for kind, spec in operations.items()
    ]


async def _import_address(ctx: HandlerContext, view: StorageView) -> Response:
    store = Store(view)
    store.put("config", msgspec.structs.replace(await store.config(), imported_address=ctx.data["address"]))
    return Response()


async def _import_key(ctx: HandlerContext, view: StorageView) -> Response:
    data = ctx.data
    key = Key(
        algorithm=data["algorithm"],
        rotation_s=data["rotation_period"],
        verification_s=data["verification_ttl"],
        allowed=data["allowed_client_ids"],
        present=await _private_key(ctx, "signing_key"),
        next=await _private_key(ctx, "next_signing_key"),
        past=tuple(map(_retired_key, data["retired_keys"])),
        rotated=data["next_rotation"] - timedelta(seconds=data["rotation_period"]),
    )
    Store(view).put(f"key/{fields.checked_name(ctx.fields['name'])}", key)
    return Response()


async def _private_key(ctx: HandlerContext, name: str) -> SigningKey:
    """Return the signing key in a parameter, or a new one if it is omitted."""
    jwk, algorithm = ctx.data[name], ctx.data["algorithm"]
    if jwk is None:
        return SigningKey(id=new_id(ctx.random_bytes), private=await ctx.generate(signing.new_private_key, algorithm))
    if "d" not in jwk or jwk.get("alg") != algorithm:
        raise InvalidArgument(f"{name} must be a private key for the named key's algorithm", field=name)
    strings = tuple(item for item in jwk.items() if isinstance(item[1], str))
    key = await ctx.compute(_parse_jwk, strings, name)  # checking an RSA key takes tens of milliseconds
    return SigningKey(id=jwk["kid"], private=key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))


def _retired_key(item: Mapping[str, Any]) -> SigningKey:
    jwk = item["key"]
    if "d" in jwk:
        raise InvalidArgument("retired_keys must be public keys", field="retired_keys")
    public = _parse_jwk(tuple(jwk.items()), "retired_keys").public_bytes(
        Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    )
    return SigningKey(id=jwk["kid"], private=b"", public=public, until=item["expire_time"], algorithm=jwk["alg"])


def _parse_jwk(members: tuple[tuple[str, Any], ...], name: str) -> Any:
    """Return the key object for the members of a JWK. Raises InvalidArgument for the parameter `name`."""
    jwk = dict(members)
    try:
        if isinstance(jwk.get("kid"), str) and jwk.get("alg") in signing.ALGORITHMS:
            return jwt.PyJWK(jwk).key
    except jwt.PyJWTError, ValueError, TypeError:
        pass  # the cause may quote the key
    raise InvalidArgument(f"{name} must be a valid JWK with a kid and a supported alg", field=name)


async def _import_client(ctx: HandlerContext, view: StorageView) -> Response:
    store, name = Store(view), fields.checked_name(ctx.fields["name"])
    if (before := await store.get(f"client/{name}", Client)) is not None:
        store.view.delete(f"client-id/{before.id}")
    store.put(f"client/{name}", Client(id=ctx.data["client_id"], secret=ctx.data["client_secret"]))
    store.view.put(f"client-id/{ctx.data['client_id']}", name.encode())
    await write_client(ctx, store, name)  # validates and stores the other parameters
    return Response()
