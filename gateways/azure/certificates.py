"""`/certificates` and `/deletedcertificates`: the PKI engine's managed certificates."""

import base64
import hashlib
from typing import Any

import msgspec

from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.request import Operation
from holdfast.gateways.azure import issuers, policies
from holdfast.gateways.azure.policies import Policy
from holdfast.gateways.azure.requests import from_base64, to_base64
from holdfast.gateways.azure.times import to_unix
from holdfast.gateways.azure.vault import AzureResponse, Vault, is_last, list_or_empty, unsupported_path
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

LATEST = "latest"
_TIMES = {"nbf": "not_before", "exp": "not_after", "created": "created_time", "updated": "updated_time"}


class Attributes(msgspec.Struct, frozen=True, kw_only=True):
    """The writable attributes of an Azure certificate. Its validity times come from the certificate itself."""

    enabled: bool | None = None


class ChangedCertificate(msgspec.Struct, frozen=True, kw_only=True):
    """The body of an Azure request that creates or updates a certificate."""

    policy: Policy | None = None
    attributes: Attributes | None = None
    tags: dict[str, str] | None = None

    def to_parameters(self) -> dict[str, Any]:
        """Return the version's attributes as engine parameters."""
        return {"enabled": self.attributes.enabled if self.attributes else None, "tags": self.tags}


class ImportedCertificate(ChangedCertificate, frozen=True, kw_only=True):
    """The body of an Azure request that imports a certificate."""

    value: str
    pwd: str | None = None

    def __repr__(self) -> str:
        return "<ImportedCertificate>"


class MergedCertificate(ChangedCertificate, frozen=True, kw_only=True):
    """The body of a merge. x5c: DER certificates in base64, leaf first."""

    x5c: tuple[str, ...]


class Cancellation(msgspec.Struct, frozen=True):
    """The body of an Azure request that cancels a pending certificate operation."""

    cancellation_requested: bool


class Backup(msgspec.Struct, frozen=True):
    """The body of an Azure request that restores a certificate from a backup."""

    value: str


async def serve(vault: Vault) -> AzureResponse:
    """Serve a request under `/certificates`."""
    method, (_, *rest) = vault.asked.method, vault.asked.path
    mount = f"{vault.places.certificates}/managed"
    match method, rest:
        case "GET", []:
            return await _list(vault, deleted=False)
        case _, ["contacts"]:
            return await issuers.serve_contacts(vault)
        case _, ["issuers", *_]:
            return await issuers.serve_issuers(vault)
        case "POST", ["restore"]:
            backup = to_base64(vault.asked.parameters(Backup).value, "value")
            return _bundle(vault, await vault.send(Operation.UPDATE, f"{mount}/restore", {"backup": backup}))
        case "POST", [name, "create"]:
            new = vault.asked.parameters(ChangedCertificate)
            await _check_free(vault, name)
            data = {**policies.to_engine(new.policy), **new.to_parameters()}
            response = await vault.send(Operation.UPDATE, f"{mount}/certificates/{name}", data)
            # Clients fetch the result only after polling, so report "inProgress" even if the operation is complete.
            return _operation(vault, name, {**response, "status": "inProgress"}, status=202)
        case "POST", [name, "import"]:
            return await _import(vault, name)
        case "DELETE", [name]:
            return _bundle(vault, await vault.send(Operation.DELETE, f"{mount}/certificates/{name}"))
        case "POST", [name, "backup"]:
            response = await vault.send(Operation.READ, f"{mount}/backup/{name}")
            return AzureResponse(200, {"value": from_base64(response["backup"])})
        case _, [name, "policy"]:
            return await _policy(vault, name)
        case _, [name, "pending"] | [name, "pending", "merge"]:
            return await _pending(vault, name, merges=len(rest) > 2)
        case "GET", [name, "versions"]:
            return await _versions(vault, name)
        case "GET", [name] | [name, _]:
            path = f"{mount}/certificates/{name}/{(rest[1] if len(rest) > 1 else '') or LATEST}"
            return _bundle(vault, await vault.send(Operation.READ, path))
        case "PATCH", [name] | [name, _]:
            return await _update(vault, name, (rest[1] if len(rest) > 1 else "") or LATEST)
        case _:
            raise unsupported_path()


async def serve_deleted(vault: Vault) -> AzureResponse:
    """Serve a request under `/deletedcertificates`."""
    method, (_, *rest) = vault.asked.method, vault.asked.path
    mount = f"{vault.places.certificates}/managed"
    match method, rest:
        case "GET", []:
            return await _list(vault, deleted=True)
        case "GET", [name]:
            return _bundle(vault, await vault.send(Operation.READ, f"{mount}/deleted/{name}"))
        case "DELETE", [name]:
            await vault.send(Operation.DELETE, f"{mount}/deleted/{name}")
            return AzureResponse(204)
        case "POST", [name, "recover"]:
            return _bundle(vault, await vault.send(Operation.UPDATE, f"{mount}/recover/{name}"))
        case _:
            raise unsupported_path()


async def as_secret(vault: Vault, name: str, version: str) -> AzureResponse:
    """Return a certificate with its private key, which Azure exposes as a secret."""
    path = f"{vault.places.certificates}/managed/private/{name}/{version or LATEST}"
    response = await vault.send(Operation.READ, path, {"without_key": True})
    return AzureResponse(
        200,
        {
            "value": response["value"],
            "contentType": response["content_type"],
            "id": vault.url("secrets", name, response["id"]),
            "kid": vault.url("keys", name, response["id"]),
            "managed": True,
            "attributes": attributes_of(response),
            "tags": response["tags"],
        },
    )


async def _check_free(vault: Vault, name: str) -> None:
    """Raise AlreadyExists if a new certificate would take the name of an unrelated key or secret."""
    places = vault.places
    for kind, path in (("key", f"{places.keys}/versions/{name}/{LATEST}"), ("secret", f"{places.secrets}/data/{name}")):
        if not await _exists(vault, path):
            continue
        if await _exists(vault, f"{places.certificates}/managed/certificates/{name}/{LATEST}"):
            return
        raise AlreadyExists(
            f"a {kind} with this name exists, and a certificate needs the name for its own {kind}: use another name"
        )


async def _exists(vault: Vault, path: str) -> bool:
    """Return whether a path exists and the token can read it."""
    try:
        await vault.send(Operation.READ, path)
    except NotFound, PermissionDenied, FailedPrecondition:
        return False
    return True


async def _import(vault: Vault, name: str) -> AzureResponse:
    new = vault.asked.parameters(ImportedCertificate)
    await _check_free(vault, name)
    data = {**policies.to_engine(new.policy), **new.to_parameters(), "bundle": new.value, "password": new.pwd}
    return _bundle(
        vault, await vault.send(Operation.UPDATE, f"{vault.places.certificates}/managed/import/{name}", data)
    )


async def _update(vault: Vault, name: str, version: str) -> AzureResponse:
    """Update a version's attributes, and then the certificate's policy if the request has one."""
    mount = f"{vault.places.certificates}/managed"
    body = vault.asked.parameters(ChangedCertificate)
    changes = policies.to_changes(body.policy or Policy())
    updated = await vault.send(Operation.UPDATE, f"{mount}/certificates/{name}/{version}", body.to_parameters())
    if any(value is not None for value in changes.values()):
        updated = {**updated, "policy": await vault.send(Operation.UPDATE, f"{mount}/policies/{name}", changes)}
    return _bundle(vault, updated)


async def _policy(vault: Vault, name: str) -> AzureResponse:
    path, url = f"{vault.places.certificates}/managed/policies/{name}", vault.url("certificates", name, "policy")
    if vault.asked.method == "GET":
        return AzureResponse(200, policies.from_engine(await vault.send(Operation.READ, path), url))
    if vault.asked.method != "PATCH":
        raise unsupported_path()
    data = policies.to_changes(vault.asked.parameters(Policy))
    return AzureResponse(200, policies.from_engine(await vault.send(Operation.UPDATE, path, data), url))


async def _pending(vault: Vault, name: str, *, merges: bool) -> AzureResponse:
    mount, method = f"{vault.places.certificates}/managed", vault.asked.method
    if merges:
        if method != "POST":
            raise unsupported_path()
        body = vault.asked.parameters(MergedCertificate)
        pem = "\n".join(f"-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----" for encoded in body.x5c)
        data = {"certificates": pem, **body.to_parameters()}
        return _bundle(vault, await vault.send(Operation.UPDATE, f"{mount}/merge/{name}", data))._replace(status=201)
    operations = {"GET": Operation.READ, "PATCH": Operation.UPDATE, "DELETE": Operation.DELETE}
    if method not in operations:
        raise unsupported_path()
    if method == "PATCH" and not vault.asked.parameters(Cancellation).cancellation_requested:
        raise InvalidArgument(
            "cancellation_requested must be true: a canceled certificate operation cannot be resumed",
            field="cancellation_requested",
        )
    return _operation(vault, name, await vault.send(operations[method], f"{mount}/pending/{name}"))


async def _list(vault: Vault, *, deleted: bool) -> AzureResponse:
    limit = vault.asked.page_size()
    data = {"after": vault.after() or None, "limit": limit, "deleted": deleted}
    if vault.asked.includes_pending():
        data["pending"] = True
    response = await list_or_empty(vault, f"{vault.places.certificates}/managed/certificates", data)
    names = response["keys"]
    items = [_item(vault, response["key_info"][name], version=False) for name in names if name in response["key_info"]]
    return vault.page(items, "" if is_last(len(names), limit) else names[-1])


async def _versions(vault: Vault, name: str) -> AzureResponse:
    limit = vault.asked.page_size()
    path = f"{vault.places.certificates}/managed/certificates/{name}"
    response = await vault.send(Operation.LIST, path, {"after": vault.after() or None, "limit": limit})
    items = [_item(vault, response["key_info"][number], version=True) for number in response["keys"]]
    return vault.page(items, "" if is_last(len(items), limit) else response["keys"][-1])


def _operation(vault: Vault, name: str, found: dict[str, Any], *, status: int = 200) -> AzureResponse:
    issuer = {"self": "Self", "unknown": "Unknown"}.get(found["issuer"], found["issuer"])
    return AzureResponse(
        status,
        {
            "id": vault.url("certificates", name, "pending"),
            "issuer": {"name": issuer},
            "csr": _body(found["csr"]),
            "cancellation_requested": found["status"] == "cancelled",
            "status": found["status"],
            "target": vault.url("certificates", name),
        },
    )


def _bundle(vault: Vault, found: dict[str, Any]) -> AzureResponse:
    """Return a certificate in Azure's response format (CertificateBundle)."""
    name = found["name"]
    body = {
        **_item(vault, found, version=True),
        "policy": policies.from_engine(found["policy"], vault.url("certificates", name, "policy")),
        "contentType": found["content_type"],
    }
    if found["certificate"]:
        body["kid"] = vault.url("keys", name, found["id"])
        body["sid"] = vault.url("secrets", name, found["id"])
        body["cer"] = _body(found["certificate"])
    else:
        body["pending"] = {"id": vault.url("certificates", name, "pending")}
    return AzureResponse(200, body)


def _item(vault: Vault, found: dict[str, Any], *, version: bool) -> dict[str, Any]:
    der = base64.b64decode(_body(found["certificate"]))
    shown: dict[str, Any] = {
        "id": vault.url("certificates", found["name"], *((found["id"],) if version else ())),
        "attributes": attributes_of(found),
        "tags": found["tags"],
    }
    if der:
        shown["x5t"] = encode_unpadded(hashlib.sha1(der, usedforsecurity=False).digest())
    if "deleted_time" in found:
        shown["recoveryId"] = vault.url("deletedcertificates", found["name"])
        times = {"deletedDate": "deleted_time", "scheduledPurgeDate": "purge_time"}
        shown |= {field: to_unix(found[ours]) for field, ours in times.items()}
    return shown


def attributes_of(found: dict[str, Any]) -> dict[str, Any]:
    """Return the attributes of a version, which its key and its secret share."""
    return {
        "enabled": found["enabled"],
        **{field: to_unix(found[ours]) for field, ours in _TIMES.items() if found[ours]},
        "recoveryLevel": "Recoverable" if found["purge_protection"] else "Recoverable+Purgeable",
        "recoverableDays": found["recovery_days"],
    }


def _body(pem: str) -> str:
    """Return the base64 of a PEM block as one line."""
    return "".join(pem.strip().splitlines()[1:-1])
