"""The secrets of Azure Key Vault as a source. Versions are numbered by creation time."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any
from urllib.parse import unquote, urlsplit

from azure.core.exceptions import (
    AzureError,
    ClientAuthenticationError,
    HttpResponseError,
    ResourceNotFoundError,
    ServiceRequestError,
    ServiceResponseError,
)
from azure.core.rest import HttpRequest

from holdfast.client.migration.cloud import CloudSelection, settings
from holdfast.client.migration.exact_copy import VERSIONS_MAX
from holdfast.client.migration.model import Inventory, Item, Secret, Version
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

NOTE = "azure:"
"""The prefix of the metadata keys that the migration adds besides the tags."""

_NOT_COPIED = {
    "keys": ("key", "Azure does not release keys: create a new one, and re-encrypt what this one protects"),
    "certificates": ("certificate", "download its secret and import that as a certificate, or issue a new one"),
    "deletedsecrets": ("deleted secret", "recover it in Azure first, if you need it"),
    "deletedkeys": ("deleted key", "recover it in Azure, if it still protects data"),
    "deletedcertificates": ("deleted certificate", "recover it in Azure first, if you need it"),
}
"""The vault's other collections, each with the kind of its objects and what to do about one."""

_SETTINGS = Finding(
    Severity.LEFT_OUT,
    "manual step",
    "vault settings",
    "access policies, role assignments, network rules, retention, certificate issuers and contacts are not copied",
)
_CONVERTED = Finding(
    Severity.NOTE,
    "manual step",
    "Azure clients",
    "they would read new version IDs, reformatted JSON, and no content type or expiry: -exact preserves these",
)


class AzureSource:
    """A `Source` for Azure Key Vault. `client` is the vault's SecretClient."""

    _general_findings: Sequence[Finding] = (_SETTINGS, _CONVERTED)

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
        left_out += [*self._find_other_objects(), *self._general_findings]
        return Inventory(documents=[self._names.mount], items=items, left_out=left_out)

    def _find_other_objects(self) -> Iterator[Finding]:
        for collection, (kind, advice) in _NOT_COPIED.items():
            try:
                names = sorted(filter(self._names.has, self._list_names(collection)))
            except Unavailable:
                raise
            except HoldfastError:
                reason = "none is copied, and this identity cannot list them: check in Azure whether there are any"
                yield Finding(Severity.LEFT_OUT, kind, f"{kind}s", reason)
            else:
                for name in names:
                    yield Finding(Severity.LEFT_OUT, kind, name, f"this {kind} is not copied: {advice}")

    def _list_names(self, collection: str) -> Iterator[str]:
        """Yield the names in a collection, except for parts of certificates. This needs no further SDK package."""
        query = ""
        while True:
            with _translate_errors():
                response = self._client.send_request(HttpRequest("GET", f"/{collection}{query}"))
                response.raise_for_status()
            page = response.json()
            for entry in page.get("value") or ():
                if not entry.get("managed"):
                    yield unquote(urlsplit(entry.get("kid") or entry["id"]).path.split("/")[2])
            if not page.get("nextLink"):
                return
            query = f"?{urlsplit(page['nextLink']).query}"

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
        return self._to_secret(item, versions)

    def _to_secret(self, item: Item, versions: Sequence[Any]) -> Secret:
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
        return self._names.data(self._read_value(name, version)["text"])

    def _read_value(self, name: str, version: str) -> dict[str, str]:
        with _translate_errors():
            return {"text": self._client.get_secret(name, version).value or ""}


class ExactAzureSource(AzureSource):
    """A `Source` for Azure Key Vault whose secrets stay as Azure's clients read them."""

    _general_findings = (_SETTINGS,)

    def _to_secret(self, item: Item, versions: Sequence[Any]) -> Secret:
        changes = []
        if disabled := [entry.version for entry in versions if not entry.enabled]:
            changes.append(f"Azure does not release the values of the disabled versions {' '.join(disabled)}")
        if len(versions) > VERSIONS_MAX:
            changes.append(f"only the newest {VERSIONS_MAX:,} versions are copied")
        exact = [self._to_version(item.source, number, entry) for number, entry in enumerate(versions, 1)]
        return Secret(exact, changes=changes)

    def _to_version(self, name: str, number: int, entry: Any) -> Version:
        return Version(
            number,
            partial(self._data, name, entry.version) if entry.enabled else _nothing,
            entry.created_on,
            id=entry.version,
            load_exact=partial(self._read_value, name, entry.version) if entry.enabled else None,
            attributes={
                "enabled": entry.enabled,
                "not_before": entry.not_before,
                "expires": entry.expires_on,
                "content_type": entry.content_type or "",
                "tags": {tag: value or "" for tag, value in (entry.tags or {}).items()},
            },
            updated=entry.updated_on,
        )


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
