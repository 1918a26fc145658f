"""`/keys` and `/deletedkeys`: the transit engine's keys, each version with its attributes."""

import base64
from typing import Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.azure import jwk, rotation_policy
from holdfast.gateways.azure.jwk import Jwk
from holdfast.gateways.azure.managed import call_key_engine, check_own, in_certificates, page_with_certificates
from holdfast.gateways.azure.recovery import recovery_attributes
from holdfast.gateways.azure.requests import from_base64, to_base64
from holdfast.gateways.azure.vault import AzureResponse, Vault, is_last, list_or_empty, unsupported_path
from holdfast.proto.errors import InvalidArgument, Unimplemented

LATEST = "latest"
_USES = {
    "encrypt": "encrypt",
    "decrypt": "decrypt",
    "sign": "sign",
    "verify": "verify",
    "wrapkey": "wrap",
    "unwrapkey": "unwrap",
}


class Attributes(msgspec.Struct, frozen=True, kw_only=True):
    """A key's attributes. exportable: whether a release policy may export the key."""

    enabled: bool | None = None
    nbf: int | None = None
    exp: int | None = None
    exportable: bool | None = None
    external_key: dict[str, Any] | None = None


class NewKey(msgspec.Struct, frozen=True, kw_only=True):
    """The body of an Azure request that creates a key."""

    kty: str
    key_size: int | None = None
    public_exponent: int | None = None
    crv: str | None = None
    key_ops: tuple[str, ...] | None = None
    attributes: Attributes | None = None
    tags: dict[str, str] | None = None
    release_policy: dict[str, Any] | None = None


class ImportedKey(msgspec.Struct, frozen=True, kw_only=True, rename={"hsm": "Hsm"}):
    """The body of an Azure request that imports a key."""

    key: Jwk
    hsm: bool | None = None
    attributes: Attributes | None = None
    tags: dict[str, str] | None = None
    release_policy: dict[str, Any] | None = None


class ChangedKey(msgspec.Struct, frozen=True, kw_only=True):
    """The body of an Azure request that updates a key version."""

    key_ops: tuple[str, ...] | None = None
    attributes: Attributes | None = None
    tags: dict[str, str] | None = None
    release_policy: dict[str, Any] | None = None


class Use(msgspec.Struct, frozen=True, kw_only=True):
    """The body of a cryptographic operation. value: for `verify`, the signature."""

    alg: str
    value: str
    digest: str | None = None
    iv: str | None = None
    tag: str | None = None
    aad: str | None = None

    def __repr__(self) -> str:
        return "<Use>"


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """The body of an Azure request that restores a key from a backup."""

    value: str


class RandomBytes(msgspec.Struct, frozen=True):
    """The body of an Azure request for random bytes (`/rng`)."""

    count: int


async def serve(vault: Vault) -> AzureResponse:
    """Serve a request under `/keys`."""
    method, (_, *rest) = vault.asked.method, vault.asked.path
    mount = vault.places.keys
    if method == "POST" and len(rest) == 2 and rest[1].lower() in (*_USES, "release"):
        rest.insert(1, "")  # some clients collapse the empty version segment
    if method != "GET" and len(rest) in (1, 2) and rest != ["restore"]:
        await check_own(vault, "key", rest[0], new=method == "PUT" or rest[-1] == "create")
    match method, rest:
        case "GET", []:
            return await _list(vault, "versions")
        case "POST", ["restore"]:
            backup = to_base64(vault.asked.parameters(Backup).value, "value")
            return _bundle(vault, await vault.send(Operation.UPDATE, f"{mount}/sealed-restore", {"backup": backup}))
        case "POST", [name, "create"]:
            return await _create(vault, name)
        case "PUT", [name]:
            return await _import(vault, name)
        case "DELETE", [name]:
            return _bundle(vault, await vault.send(Operation.DELETE, f"{mount}/versions/{name}"))
        case "POST", [name, "rotate"]:
            kind = (await vault.send(Operation.READ, f"{mount}/versions/{name}/{LATEST}"))["type"]
            return _bundle(vault, await vault.send(Operation.UPDATE, f"{mount}/versions/{name}", {"type": kind}))
        case "POST", [name, "backup"]:
            response = await vault.send(Operation.READ, f"{mount}/sealed-backup/{name}")
            return AzureResponse(200, {"value": from_base64(response["backup"])})
        case "GET" | "PUT", [name, "rotationpolicy"]:
            return await rotation_policy.serve(vault, name)
        case "GET", [name, "versions"]:
            return await _versions(vault, name)
        case "GET", [name] | [name, _]:
            version = (rest[1] if len(rest) > 1 else "") or LATEST
            return _bundle(vault, await call_key_engine(vault, Operation.READ, f"versions/{name}/{version}"))
        case "PATCH", [name] | [name, _]:
            return await _update(vault, name, (rest[1] if len(rest) > 1 else "") or LATEST)
        case "POST", [name, version, use] if use.lower() in _USES:
            return await _use(vault, name, version or LATEST, _USES[use.lower()])
        case "POST", [_, _, "release"]:
            raise _not_released()
        case _:
            raise unsupported_path()


async def serve_deleted(vault: Vault) -> AzureResponse:
    """Serve a request under `/deletedkeys`."""
    method, (_, *rest) = vault.asked.method, vault.asked.path
    mount = vault.places.keys
    match method, rest:
        case "GET", []:
            return await _list(vault, "deleted")
        case "GET", [name]:
            return _bundle(vault, await vault.send(Operation.READ, f"{mount}/deleted/{name}"))
        case "DELETE", [name]:
            await vault.send(Operation.DELETE, f"{mount}/deleted/{name}")
            return AzureResponse(204)
        case "POST", [name, "recover"]:
            return _bundle(vault, await vault.send(Operation.UPDATE, f"{mount}/recover/{name}"))
        case _:
            raise unsupported_path()


async def serve_random_bytes(vault: Vault) -> AzureResponse:
    """Serve `/rng`."""
    count = vault.asked.parameters(RandomBytes).count
    if vault.asked.method != "POST" or not 1 <= count <= 128:
        raise InvalidArgument("to get random bytes, send a POST request with a count of 1 to 128", field="count")
    response = await vault.send(Operation.UPDATE, f"{vault.places.keys}/random/{count}", {"format": "base64"})
    return AzureResponse(200, {"value": from_base64(response["random_bytes"])})


async def _create(vault: Vault, name: str) -> AzureResponse:
    new = vault.asked.parameters(NewKey)
    if new.public_exponent not in (None, 0, 65537):  # the Java SDK sends 0 for the default
        raise InvalidArgument("public_exponent must be 65537", field="public_exponent")
    data = _attributes(new.attributes, new.tags, new.key_ops, new.release_policy)
    kind = jwk.type_of(new.kty, new.key_size, new.crv or "")
    path = f"{vault.places.keys}/versions/{name}"
    return _bundle(
        vault, await vault.send(Operation.UPDATE, path, {"type": kind, "hsm": new.kty.endswith(jwk.HSM), **data})
    )


async def _import(vault: Vault, name: str) -> AzureResponse:
    new = vault.asked.parameters(ImportedKey)
    data = _attributes(new.attributes, new.tags, new.key.key_ops, new.release_policy)
    kind, key = jwk.private(new.key)
    in_hsm = new.key.kty.endswith(jwk.HSM) or new.hsm
    data |= {"type": kind, "private_key": base64.b64encode(key).decode(), "hsm": in_hsm}
    return _bundle(vault, await vault.send(Operation.UPDATE, f"{vault.places.keys}/versions/{name}", data))


async def _update(vault: Vault, name: str, version: str) -> AzureResponse:
    new = vault.asked.parameters(ChangedKey)
    data = _attributes(new.attributes, new.tags, new.key_ops, new.release_policy)
    return _bundle(vault, await vault.send(Operation.UPDATE, f"{vault.places.keys}/versions/{name}/{version}", data))


async def _use(vault: Vault, name: str, version: str, use: str) -> AzureResponse:
    params = vault.asked.parameters(Use)
    data = {"algorithm": params.alg, "version": version, "value": to_base64(params.value, "value")}
    if use == "verify":
        data |= {"signature": data["value"], "value": to_base64(params.digest or "", "digest")}
    for field in ("iv", "tag", "aad"):
        if text := getattr(params, field):
            data[field] = to_base64(text, field)
    response = await call_key_engine(vault, Operation.UPDATE, f"jose/{use}/{name}", data)
    if use == "verify":
        return AzureResponse(200, {"value": response["valid"]})
    answer = {"kid": vault.url("keys", name, response["id"])}
    answer |= {field: from_base64(response[field]) for field in ("value", "iv", "tag") if field in response}
    return AzureResponse(200, answer | ({"aad": params.aad} if params.aad else {}))


def _attributes(
    attributes: Attributes | None,
    tags: dict[str, str] | None,
    key_ops: tuple[str, ...] | None,
    release_policy: dict[str, Any] | None,
) -> dict[str, Any]:
    """Convert a key's attributes to engine parameters."""
    effective = attributes or Attributes()
    if effective.external_key:
        raise Unimplemented("external keys are not supported: omit external_key, or create an HSM key")
    if effective.exportable or release_policy:
        raise _not_released()
    return {
        "enabled": effective.enabled,
        "not_before": effective.nbf,
        "expires": effective.exp,
        "tags": tags,
        "operations": jwk.operations_of(key_ops),
    }


def _not_released() -> Unimplemented:
    return Unimplemented("secure key release is not supported: omit exportable and the release policy")


async def _list(vault: Vault, folder: str) -> AzureResponse:
    limit, items, last = vault.asked.page_size(), list[dict[str, Any]](), ""
    if not in_certificates(vault):
        response = await list_or_empty(
            vault, f"{vault.places.keys}/{folder}", {"after": vault.after() or None, "limit": limit}
        )
        names = response["keys"]
        items = [
            _item(vault, response["key_info"][name], version=False) for name in names if name in response["key_info"]
        ]
        last = "" if is_last(len(names), limit) else names[-1]
    return vault.page(items, last) if folder == "deleted" else await page_with_certificates(vault, "keys", items, last)


async def _versions(vault: Vault, name: str) -> AzureResponse:
    limit = vault.asked.page_size()
    data = {"after": vault.after() or None, "limit": limit}
    response = await call_key_engine(vault, Operation.LIST, f"versions/{name}", data)
    items = [_item(vault, response["key_info"][number], version=True) for number in response["keys"]]
    return vault.page(items, "" if is_last(len(items), limit) else response["keys"][-1])


def _bundle(vault: Vault, version: dict[str, Any]) -> AzureResponse:
    """Return a key in Azure's response format (KeyBundle)."""
    kid = vault.url("keys", version["name"], version["id"])
    return AzureResponse(200, {"key": {"kid": kid, **jwk.public(version)}, **_describe(vault, version)})


def _item(vault: Vault, found: dict[str, Any], *, version: bool) -> dict[str, Any]:
    named = (found["name"], found["id"]) if version else (found["name"],)
    return {"kid": vault.url("keys", *named), **_describe(vault, found)}


def _describe(vault: Vault, version: dict[str, Any]) -> dict[str, Any]:
    attributes = {
        "enabled": version["enabled"],
        "nbf": version["not_before"],
        "exp": version["expires"],
        "created": version["created"],
        "updated": version["updated"],
        "exportable": version["exportable"],
        **recovery_attributes(version),
    }
    description: dict[str, Any] = {
        "attributes": {name: value for name, value in attributes.items() if value is not None},
        "tags": version["tags"],
        **({"managed": True} if version.get("managed") else {}),
    }
    if "deleted" in version:
        description["recoveryId"] = vault.url("deletedkeys", version["name"])
        description |= {"deletedDate": version["deleted"], "scheduledPurgeDate": version["purged"]}
    return description
