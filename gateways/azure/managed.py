"""The keys and secrets that back certificates.

Azure exposes each certificate's key under `/keys`, and the certificate together with its private key under `/secrets`.
Through those paths they can be read and used, but not changed.
"""

from typing import Any

from holdfast.core.request import Operation
from holdfast.gateways.azure.certificates import attributes_of
from holdfast.gateways.azure.vault import PART, AzureResponse, Vault, is_last
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound, PermissionDenied

_PART = "certificates"
"""Marks the later pages of a key or secret list, which continue with the keys or secrets of certificates."""


async def call_key_engine(
    vault: Vault, operation: Operation, path: str, data: dict[str, Any] | None = None
) -> dict[str, Any]:
    """Send a request to the transit mount, or to the certificates mount if transit has no such key. path: in the
    transit mount.
    """
    try:
        return await vault.send(operation, f"{vault.places.keys}/{path}", data)
    except (NotFound, PermissionDenied) as error:
        of_certificate = f"{vault.places.certificates}/managed/{path.replace('versions/', 'keys/', 1)}"
        try:
            return await vault.send(operation, of_certificate, data)
        except NotFound, PermissionDenied:
            raise error from None


async def check_own(vault: Vault, kind: str, name: str, *, new: bool = False) -> None:
    """Raise FailedPrecondition if a key or secret belongs to a certificate.

    kind: "key" or "secret". new: whether it is being created; then a pending certificate counts too, and a deleted
        certificate's name raises AlreadyExists.
    """
    try:
        await vault.send(Operation.READ, f"{vault.places.certificates}/managed/keys/{name}/latest")
    except (NotFound, PermissionDenied) as error:
        if new and error.details.get("kind") == "certificate_deleted":
            raise AlreadyExists("a deleted certificate has this name: recover it or purge it") from None
        if not new or error.details.get("kind") != "certificate_pending":
            return
    raise belongs_to_certificate(kind)


def belongs_to_certificate(kind: str) -> FailedPrecondition:
    """Return the error for a change of a certificate's key or secret. kind: "key" or "secret"."""
    return FailedPrecondition(
        f"this {kind} belongs to the certificate with the same name: change or delete the certificate, or use"
        " another name",
        details={"kind": f"{kind}_managed"},
    )


async def page_with_certificates(vault: Vault, kind: str, items: list[dict[str, Any]], last: str) -> AzureResponse:
    """Return a page of a key or secret list. After the last key or secret, the list continues with certificates.

    kind: whether the list is of keys or of secrets.
    items: the keys or secrets of this page.
    last: the cursor of the next page of keys or secrets; empty if there are no more.
    """
    room = vault.asked.page_size() - len(items)
    if last:
        return vault.page(items, last)
    if room <= 0:
        return vault.page(items, "", _PART)
    data = {"after": vault.after() or None if in_certificates(vault) else None, "limit": room}
    try:
        response = await vault.send(Operation.LIST, f"{vault.places.certificates}/managed/certificates", data)
    except NotFound, PermissionDenied:
        return vault.page(items, "")
    names = response["keys"]
    shown = response["key_info"].keys() - (await _hidden_secrets(vault, names) if kind == "secrets" else set())
    more = [_item(vault, kind, response["key_info"][name]) for name in names if name in shown]
    return vault.page(items + more, *(("",) if is_last(len(names), room) else (names[-1], _PART)))


async def _hidden_secrets(vault: Vault, names: list[str]) -> set[str]:
    """Return the certificates for whose name a read finds a stored secret instead."""
    data = {"details": True, "filtered": True, "deleted": False, "names": names}
    try:
        response = await vault.send(Operation.LIST, f"{vault.places.secrets}/metadata", data) if names else {}
    except NotFound, PermissionDenied:
        return set()
    return {secret["name"] for secret in response.get("secrets", ()) if (secret["current"] or {}).get("has_value")}


async def versions_of_certificate(vault: Vault, kind: str, name: str) -> AzureResponse:
    """Return a page of a certificate's versions, as secrets."""
    limit = vault.asked.page_size()
    path, data = f"{vault.places.certificates}/managed/certificates/{name}", {"after": vault.after() or None}
    response = await vault.send(Operation.LIST, path, {**data, "limit": limit})
    items = [
        _item(vault, kind, response["key_info"][number], response["key_info"][number]["id"])
        for number in response["keys"]
    ]
    return vault.page(items, "" if is_last(len(items), limit) else response["keys"][-1])


def in_certificates(vault: Vault) -> bool:
    """Return whether the requested page of a key or secret list is in its last part, which lists certificates."""
    return vault.asked.query.get(PART) == _PART


def _item(vault: Vault, kind: str, found: dict[str, Any], *version: str) -> dict[str, Any]:
    url = vault.url(kind, found["name"], *version)
    shown = {"kid": url} if kind == "keys" else {"id": url, "contentType": found["content_type"]}
    return shown | {"attributes": attributes_of(found), "tags": found["tags"], "managed": True}
