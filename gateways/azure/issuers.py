"""`/certificates/contacts` and `/certificates/issuers`. An issuer maps to a PKI role: the role named by its account id,
or else by its own name.
"""

import json
from typing import Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.azure.times import to_unix
from holdfast.gateways.azure.vault import AzureResponse, Vault, is_last, list_or_empty, unsupported_path

_OPERATIONS = {"GET": Operation.READ, "PUT": Operation.UPDATE, "PATCH": Operation.UPDATE, "DELETE": Operation.DELETE}


class Contact(msgspec.Struct, frozen=True, kw_only=True):
    """A contact for certificates."""

    email: str | None = None
    name: str | None = None
    phone: str | None = None


class Contacts(msgspec.Struct, frozen=True):
    """The body that sets the contacts."""

    contacts: tuple[Contact, ...] = ()


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """An issuer's credentials. The account id names a role; a password is ignored."""

    account_id: str | None = None


class Attributes(msgspec.Struct, frozen=True, kw_only=True):
    """An issuer's attributes."""

    enabled: bool | None = None


class Issuer(msgspec.Struct, frozen=True, kw_only=True):
    """The body that creates or updates an issuer."""

    provider: str | None = None
    credentials: Credentials | None = None
    org_details: dict[str, Any] | None = None
    attributes: Attributes | None = None


async def serve_contacts(vault: Vault) -> AzureResponse:
    """Serve a request for contacts."""
    method = vault.asked.method
    if method not in ("GET", "PUT", "DELETE"):
        raise unsupported_path()
    data = None
    if method == "PUT":
        people = [msgspec.to_builtins(contact) for contact in vault.asked.parameters(Contacts).contacts]
        data = {"contacts": [{name: text for name, text in contact.items() if text is not None} for contact in people]}
    path = f"{vault.places.certificates}/managed/contacts"
    response = await vault.send(_OPERATIONS[method], path, data)
    return AzureResponse(200, {"id": vault.url("certificates", "contacts"), "contacts": response["contacts"]})


async def serve_issuers(vault: Vault) -> AzureResponse:
    """Serve a request for issuers."""
    method, (_, _, *rest) = vault.asked.method, vault.asked.path
    folder = f"{vault.places.certificates}/managed/issuers"
    if not rest and method == "GET":
        limit = vault.asked.page_size()
        response = await list_or_empty(vault, folder, {"after": vault.after() or None, "limit": limit})
        names = response["keys"]
        items = [{"id": _url(vault, name), "provider": response["key_info"][name]["provider"]} for name in names]
        return vault.page(items, "" if is_last(len(names), limit) else names[-1])
    if len(rest) != 1 or method not in _OPERATIONS:
        raise unsupported_path()
    data = _issuer_parameters(vault.asked.parameters(Issuer)) if method in ("PUT", "PATCH") else None
    return AzureResponse(
        200, _issuer_response(vault, await vault.send(_OPERATIONS[method], f"{folder}/{rest[0]}", data))
    )


def _issuer_parameters(issuer: Issuer) -> dict[str, Any]:
    return {
        "role": issuer.credentials.account_id if issuer.credentials else None,
        "provider": issuer.provider,
        "organization": None if issuer.org_details is None else json.dumps(issuer.org_details),
        "enabled": issuer.attributes.enabled if issuer.attributes else None,
    }


def _issuer_response(vault: Vault, found: dict[str, Any]) -> dict[str, Any]:
    times = {"created": to_unix(found["created_time"]), "updated": to_unix(found["updated_time"])}
    return {
        "id": _url(vault, found["name"]),
        "provider": found["provider"],
        "credentials": {"account_id": found["role"]},
        "org_details": _organization(found["organization"]),
        "attributes": {"enabled": found["enabled"], **times},
    }


def _organization(text: str) -> dict[str, Any]:
    """Parse the stored organization details. Text that is not a JSON object is returned as the id."""
    try:
        details = json.loads(text or "{}")
    except ValueError:
        details = None
    return details if isinstance(details, dict) else {"id": text}


def _url(vault: Vault, name: str) -> str:
    return vault.url("certificates", "issuers", name)
