"""Azure Key Vault as a source: its secrets. Versions are numbered in the order in which they were made."""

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

from holdfast.client.migration.cloud import Names, settings
from holdfast.client.migration.model import Inventory, Item, LeftOut, Secret, Version
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

NOTE = "azure:"
"""What the names of our notes begin with, beside tags."""


class AzureSource:
    """See Source. client: the SecretClient of a vault."""

    def __init__(self, client: Any, names: Names) -> None:
        self._client = client
        self._names = names

    def inventory(self) -> Inventory:
        """See Source."""
        with _translated():
            known = [one for one in self._client.list_properties_of_secrets() if self._names.has(one.name)]
        items, left_out = self._names.items([one.name for one in known if not one.managed])
        managed = sorted(one.name for one in known if one.managed)
        left_out += [LeftOut(name, "it belongs to a certificate of the vault: export that") for name in managed]
        return Inventory(documents=[self._names.mount], items=items, left_out=left_out)

    def read(self, item: Item) -> Secret:
        """See Source."""
        with _translated():
            versions = sorted(
                self._client.list_properties_of_secret_versions(item.source), key=lambda one: one.created_on
            )
            if not versions:
                raise NotFound("Key Vault has it no more")
            if len(versions) > 1 and versions[-1].created_on == versions[-2].created_on:  # whole seconds
                current = self._client.get_secret(item.source).properties.version
                versions.sort(key=lambda one: one.version == current)
        return Secret(
            [
                Version(
                    number,
                    partial(self._data, item.source, one.version) if one.enabled else _nothing,
                    one.created_on,
                )
                for number, one in enumerate(versions, 1)
            ],
            settings(_notes(versions)),
            versions[0].created_on,
        )

    def _data(self, name: str, version: str) -> dict[str, Any]:
        with _translated():
            return self._names.data(self._client.get_secret(name, version).value or "")


def _nothing() -> None:
    """What can be read of a version that is disabled."""


def _notes(versions: Sequence[Any]) -> dict[str, str | None]:
    """What is noted about the current version."""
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
def _translated() -> Iterator[None]:
    """Errors of Azure as ours. Its client has waited for what passes."""
    try:
        yield
    except ResourceNotFoundError:
        raise NotFound("Key Vault has it no more") from None
    except ClientAuthenticationError:
        raise PermissionDenied(
            "no identity for Azure was accepted: run `az login`, or set AZURE_CLIENT_ID and others"
        ) from None
    except (ServiceRequestError, ServiceResponseError) as problem:
        raise Unavailable(f"Key Vault cannot be reached ({describe_failure(problem)})") from None
    except HttpResponseError as problem:
        if problem.status_code == 403:
            raise PermissionDenied("Key Vault refuses this (403): it takes the permissions `list` and `get`") from None
        if problem.status_code in (429, 500, 502, 503, 504):
            raise Unavailable(f"Key Vault does not serve this now ({problem.status_code})") from None
        raise HoldfastError(f"Key Vault answered {problem.status_code}") from None
    except AzureError as problem:
        raise HoldfastError(f"Key Vault failed ({type(problem).__name__})") from None
