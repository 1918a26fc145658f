"""`/secrets` and `/deletedsecrets`: the KV engine's secrets, as strings."""

from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.request import Operation
from holdfast.engines.kv.records import DELETED
from holdfast.gateways.azure.certificates import as_secret
from holdfast.gateways.azure.managed import check_own, in_certificates, page_with_certificates, versions_of_certificate
from holdfast.gateways.azure.recovery import recovery_attributes
from holdfast.gateways.azure.requests import from_base64, to_base64
from holdfast.gateways.azure.times import from_unix, to_unix
from holdfast.gateways.azure.vault import AzureResponse, Vault, is_last, list_or_empty, unsupported_path
from holdfast.gateways.common.accesses import ACCESSED
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied


class Attributes(msgspec.Struct, frozen=True, kw_only=True):
    """The attributes of a version of an Azure secret."""

    enabled: bool | None = None
    nbf: int | None = None
    exp: int | None = None


class ChangedSecret(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The body of an Azure request that updates a secret version's properties."""

    content_type: str | None = None
    attributes: Attributes | None = None
    tags: dict[str, str] | None = None

    def to_parameters(self) -> dict[str, Any]:
        """Return the attributes as engine parameters."""
        attributes = self.attributes or Attributes()
        return {
            "enabled": attributes.enabled,
            "not_before": from_unix(attributes.nbf),
            "expires": from_unix(attributes.exp),
            "content_type": self.content_type,
            "tags": self.tags,
        }


class NewSecret(ChangedSecret, frozen=True, kw_only=True, rename="camel"):
    """The body of an Azure request that sets a secret's value."""

    value: str

    def __repr__(self) -> str:
        return "<NewSecret>"


class Backup(msgspec.Struct, frozen=True):
    """The body of an Azure request that restores a secret from a backup."""

    value: str


async def serve(vault: Vault) -> AzureResponse:
    """Serve a request under `/secrets`."""
    try:
        return await _serve(vault)
    except NotFound:
        if vault.asked.method != "GET" and len(vault.asked.path) > 1:
            await check_own(vault, "secret", vault.asked.path[1])
        raise


async def _serve(vault: Vault) -> AzureResponse:
    method, (_, *rest) = vault.asked.method, vault.asked.path
    mount = vault.places.secrets
    match method, rest:
        case "GET", []:
            return await _list(vault, deleted=False)
        case "POST", ["restore"]:
            backup = to_base64(vault.asked.parameters(Backup).value, "value")
            response = await vault.send(Operation.UPDATE, f"{mount}/restore", {"backup": backup})
            return AzureResponse(200, _bundle(vault, response["path"], _current(response)))
        case "PUT", [name]:
            new = vault.asked.parameters(NewSecret)
            data = {"text": new.value, "details": True, **new.to_parameters()}
            response = await vault.send(Operation.UPDATE, f"{mount}/data/{name}", data)
            return AzureResponse(200, {"value": new.value, **_bundle(vault, name, response)})
        case "DELETE", [name]:
            response = await vault.send(Operation.DELETE, f"{mount}/metadata/{name}", {"recoverable": True})
            if not response:
                raise _not_found()
            return AzureResponse(200, _deleted(vault, name, response))
        case "POST", [name, "backup"]:
            response = await vault.send(Operation.READ, f"{mount}/backup/{name}")
            return AzureResponse(200, {"value": from_base64(response["backup"])})
        case "GET", [name, "versions"]:
            return await _versions(vault, name)
        case "GET", [name] | [name, _]:
            return await _read(vault, name, rest[1] if len(rest) > 1 else "")
        case "PATCH", [name] | [name, _]:
            data = {
                **vault.asked.parameters(ChangedSecret).to_parameters(),
                "version_id": (rest[1] if len(rest) > 1 else ""),
            }
            response = await vault.send(Operation.UPDATE, f"{mount}/attributes/{name}", data)
            return AzureResponse(200, _bundle(vault, name, response))
        case _:
            raise unsupported_path()


async def serve_deleted(vault: Vault) -> AzureResponse:
    """Serve a request under `/deletedsecrets`."""
    method, (_, *rest) = vault.asked.method, vault.asked.path
    mount = vault.places.secrets
    match method, rest:
        case "GET", []:
            return await _list(vault, deleted=True)
        case "GET", [name]:
            metadata = await vault.send(Operation.READ, f"{mount}/metadata/{name}", {"details": True})
            if not metadata["deleted_time"]:
                raise _not_found()
            return AzureResponse(200, _deleted(vault, name, metadata))
        case "DELETE", [name]:
            await vault.send(Operation.UPDATE, f"{mount}/purge/{name}", {"deleted": True})
            return AzureResponse(204)
        case "POST", [name, "recover"]:
            return await _recover(vault, name)
        case _:
            raise unsupported_path()


async def _recover(vault: Vault, name: str) -> AzureResponse:
    """Recover a deleted secret. Undeleting a version is another right, so this fails if the current one is deleted."""
    current = _current(await vault.send(Operation.UPDATE, f"{vault.places.secrets}/recover/{name}"))
    if not current["has_value"]:
        raise NotFound(
            "the secret exists, but its current version was deleted or destroyed through the KV API: set a new value,"
            f" or restore a deleted version with `holdfast kv undelete -versions={current['version']}`"
        )
    return AzureResponse(200, _bundle(vault, name, current))


async def _read(vault: Vault, name: str, version: str) -> AzureResponse:
    data = {"details": True, ACCESSED: True, "version_id": version or None}
    try:
        response = await vault.send(Operation.READ, f"{vault.places.secrets}/data/{name}", data)
    except (NotFound, PermissionDenied, FailedPrecondition) as error:
        if isinstance(error, FailedPrecondition) and error.details.get("kind") != DELETED["kind"]:
            raise
        try:
            return await as_secret(vault, name, version)
        except NotFound, PermissionDenied:
            raise error from None
    # An AWS client may have stored bytes. Azure has only strings, so they are returned as base64.
    value = response["text"] if "text" in response else response["binary"]
    return AzureResponse(200, {"value": value, **_bundle(vault, name, response["metadata"])})


async def _versions(vault: Vault, name: str) -> AzureResponse:
    """Return a page of a secret's versions. The cursor is a version number."""
    try:
        metadata = await vault.send(Operation.READ, f"{vault.places.secrets}/metadata/{name}", {"details": True})
    except (NotFound, PermissionDenied) as error:
        try:
            return await versions_of_certificate(vault, "secrets", name)
        except NotFound, PermissionDenied:
            raise error from None
    if metadata["deleted_time"]:
        raise _not_found()
    after, limit = vault.after() or "0", vault.asked.page_size()
    if not after.isdecimal():
        raise InvalidArgument(
            "$skiptoken is invalid: send the one from the previous page, unchanged", field="$skiptoken"
        )
    versions = metadata["versions"]
    page = [version for version in versions if version["version"] > int(after[:9]) and version["has_value"]][:limit]
    return vault.page(
        (_bundle(vault, name, version) for version in page),
        "" if is_last(len(page), limit) else str(page[-1]["version"]),
    )


async def _list(vault: Vault, *, deleted: bool) -> AzureResponse:
    """Return a page of the secrets that the token may see, from all folders."""
    items, last = list[dict[str, Any]](), ""
    if not in_certificates(vault):
        data = {
            "details": True,
            "recursive": True,
            "filtered": True,
            "deleted": deleted,
            "after": vault.after() or None,
            "limit": vault.asked.page_size(),
        }
        response = await list_or_empty(vault, f"{vault.places.secrets}/metadata", data)
        show = _deleted if deleted else _item
        items = [
            show(vault, secret["name"], secret)
            for secret in response.get("secrets", ())
            if secret["current"] and (deleted or secret["current"]["has_value"])
        ]
        last = response.get("next", "")
    return vault.page(items, last) if deleted else await page_with_certificates(vault, "secrets", items, last)


def _item(vault: Vault, name: str, secret: dict[str, Any]) -> dict[str, Any]:
    """Return a list item, whose id has no version."""
    return {**_bundle(vault, name, secret["current"]), "id": vault.url("secrets", name)}


def _deleted(vault: Vault, name: str, secret: dict[str, Any]) -> dict[str, Any]:
    bundle = _bundle(vault, name, _current(secret))
    window = datetime.fromisoformat(secret["purge_time"]) - datetime.fromisoformat(secret["deleted_time"])
    bundle["attributes"] |= recovery_attributes(vault.recovery | {"soft_delete": True, "recovery_days": window.days})
    return {
        **bundle,
        "recoveryId": vault.url("deletedsecrets", name),
        "deletedDate": to_unix(secret["deleted_time"]),
        "scheduledPurgeDate": to_unix(secret["purge_time"]),
    }


def _current(secret: dict[str, Any]) -> dict[str, Any]:
    """Return the current version from a secret's metadata or from a list item."""
    versions = [secret["current"]] if "current" in secret else secret["versions"]
    current: dict[str, Any] | None = next(
        (version for version in versions if version and version["version"] == secret["current_version"]), None
    )
    if current is None:
        raise _not_found()
    return current


def _bundle(vault: Vault, name: str, version: dict[str, Any]) -> dict[str, Any]:
    """Return a secret in Azure's response format (SecretBundle), without its value."""
    attributes = {
        "enabled": version["enabled"],
        "nbf": to_unix(version["not_before"]),
        "exp": to_unix(version["expires"]),
        "created": to_unix(version["created_time"]),
        "updated": to_unix(version["updated_time"]),
        **recovery_attributes(vault.recovery),
    }
    bundle = {
        "id": vault.url("secrets", name, version["hex_id"]),
        "attributes": {field: value for field, value in attributes.items() if value is not None},
        "tags": version["tags"],
    }
    return bundle | ({"contentType": version["content_type"]} if version["content_type"] else {})


def _not_found() -> NotFound:
    return NotFound("the secret does not exist or is deleted")
