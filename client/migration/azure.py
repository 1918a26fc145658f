"""The secrets of Azure Key Vault as a source. Versions are numbered by creation time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from azure.core.exceptions import (
    AzureError,
    ClientAuthenticationError,
    HttpResponseError,
    ResourceNotFoundError,
    ServiceRequestError,
    ServiceResponseError,
)

from holdfast.client.migration.cloud import CloudSelection, settings
from holdfast.client.migration.model import Inventory, Item, Secret, Version
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

NOTE = "azure:"
"""The prefix of the metadata keys that the migration adds besides the tags."""


class AzureSource:
    """A `Source` for Azure Key Vault. `client` is the vault's SecretClient."""

    def __init__(self, client: Any, names: CloudSelection) -> None:
        self._client = client
        self._names = names

    def inventory(self) -> Inventory:
        with _translate_errors():
            secrets = [entry for entry in self._client.list_properties_of_secrets() if self._names.has(entry.name)]
        items, left_out = self._names.items([entry.name for entry in secrets if not entry.managed])
        managed = sorted(entry.name for entry in secrets if entry.managed)
        left_out += [
            Finding(
                Severity.LEFT_OUT,
                "secret",
                name,
                "this secret is managed by a Key Vault certificate: export the certificate instead",
            )
            for name in managed
        ]
        return Inventory(documents=[self._names.mount], items=items, left_out=left_out)

    def read(self, item: Item) -> Secret:
        with _translate_errors():
            versions = sorted(
                self._client.list_properties_of_secret_versions(item.source), key=lambda entry: entry.created_on
            )
            if not versions:
                raise NotFound("the secret no longer exists in Key Vault")
            if len(versions) > 1 and versions[-1].created_on == versions[-2].created_on:  # 1 s resolution
                current = self._client.get_secret(item.source).properties.version
                versions.sort(key=lambda entry: entry.version == current)
        return Secret(
            [
                Version(
                    number,
                    partial(self._data, item.source, entry.version) if entry.enabled else _nothing,
                    entry.created_on,
                )
                for number, entry in enumerate(versions, 1)
            ],
            settings(_notes(versions)),
            versions[0].created_on,
        )

    def _data(self, name: str, version: str) -> dict[str, Any]:
        with _translate_errors():
            return self._names.data(self._client.get_secret(name, version).value or "")


def _nothing() -> None:
    """Load a disabled version, which has no readable data."""


def _notes(versions: Sequence[Any]) -> dict[str, str | None]:
    """Return the current version's tags and attributes as metadata."""
    current = versions[-1]
    notes: dict[str, str | None] = dict(current.tags or {})
    if current.content_type:
        notes[f"{NOTE}content-type"] = current.content_type
    if not current.enabled:
        notes[f"{NOTE}enabled"] = "false"
    for name, moment in (("not-before", current.not_before), ("expires", current.expires_on)):
        if moment is not None:
            notes[f"{NOTE}{name}"] = moment.isoformat()
    return notes


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Translate Azure errors into Holdfast errors. The SDK has already retried the transient ones."""
    try:
        yield
    except ResourceNotFoundError:
        raise NotFound("the secret no longer exists in Key Vault") from None
    except ClientAuthenticationError:
        raise PermissionDenied(
            "Azure authentication failed: run `az login`, or set AZURE_CLIENT_ID, AZURE_TENANT_ID and"
            " AZURE_CLIENT_SECRET"
        ) from None
    except (ServiceRequestError, ServiceResponseError) as problem:
        raise Unavailable(f"Key Vault cannot be reached ({describe_failure(problem)})") from None
    except HttpResponseError as problem:
        if problem.status_code == 403:
            raise PermissionDenied(
                "Key Vault denied the request (403): the migration needs the permissions `list` and `get`"
            ) from None
        if problem.status_code in (429, 500, 502, 503, 504):
            raise Unavailable(f"Key Vault is temporarily unavailable ({problem.status_code})") from None
        raise HoldfastError(f"Key Vault returned {problem.status_code}") from None
    except AzureError as problem:
        raise HoldfastError(f"Key Vault failed ({type(problem).__name__})") from None
