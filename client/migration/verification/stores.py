"""One read-only interface to Vault and to the cluster, so that the same code describes an object in both."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import TYPE_CHECKING, Any, Protocol
from urllib.parse import quote, urlencode

from holdfast.client.migration.json_api import BadRequest, JsonApi
from holdfast.proto.errors import NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Data = Mapping[str, Any]


class Store(Hashable, Protocol):
    """A secret store, used with a root token. Paths include the namespace. Methods are called from several threads."""

    def read(self, path: str, **parameters: object) -> Data | None:
        """Return the data at a path, or None if there is none."""
        ...

    def list_keys(self, path: str) -> list[str]:
        """Return the keys under a path."""
        ...

    def look_up(self, path: str, **parameters: object) -> Data | None:
        """Send a POST that changes nothing. Return None if the token or lease that it names is not valid."""
        ...


class VaultStore:
    """Implements Store with Vault's HTTP API."""

    def __init__(self, api: JsonApi) -> None:
        self._api = api

    def read(self, path: str, **parameters: object) -> Data | None:
        """Return the data at a path, or None if there is none."""
        return _data(*self._api.get(f"/v1/{quote(path)}?{urlencode(parameters)}".removesuffix("?")))

    def list_keys(self, path: str) -> list[str]:
        """Return the keys under a path."""
        return list((self.read(path, list="true") or {}).get("keys") or ())

    def look_up(self, path: str, **parameters: object) -> Data | None:
        """Send a POST that changes nothing. Return None if the token or lease that it names is not valid."""
        try:
            return _data(*self._api.get(f"/v1/{quote(path)}", method="POST", body=parameters))
        except (BadRequest, PermissionDenied):
            return None

    def is_holdfast(self) -> bool:
        """Return whether the address leads to Holdfast, as it does after a load balancer was switched."""
        _, status = self._api.get("/v1/sys/seal-status")
        return isinstance(status, dict) and "holdfast" in str(status.get("version"))


class ClusterStore:
    """Implements Store with the cluster's gRPC API."""

    def __init__(self, client: Client) -> None:
        self._logical = client.logical

    def read(self, path: str, **parameters: object) -> Data | None:
        """Return the data at a path, or None if there is none."""
        try:
            return self._logical.read(path, parameters).data
        except NotFound:
            return None

    def list_keys(self, path: str) -> list[str]:
        """Return the keys under a path."""
        try:
            return list((self._logical.list(path).data or {}).get("keys") or ())
        except NotFound:
            return []

    def look_up(self, path: str, **parameters: object) -> Data | None:
        """Send a write that changes nothing. Return None if the token or lease that it names is not valid."""
        try:
            return self._logical.write(path, parameters).data
        except (NotFound, PermissionDenied):
            return None


def _data(status: int, body: Any) -> Data | None:
    data: Data | None = body.get("data") if status == 200 and isinstance(body, dict) else None
    return data
