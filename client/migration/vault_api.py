"""Read-only access to Vault's HTTP API."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, urlencode

from holdfast.client.migration.json_api import JsonApi, found
from holdfast.proto.errors import NotFound, PermissionDenied


class VaultApi:
    """Reads and lists paths of Vault's HTTP API."""

    def __init__(self, api: JsonApi) -> None:
        self._api = api

    def read(self, path: str, **parameters: object) -> dict[str, Any]:
        """Return the data at a path. Raises NotFound."""
        query = f"?{urlencode(parameters)}" if parameters else ""
        body = found(self._api.get(f"/v1/{quote(path)}{query}"))
        return dict(body.get("data") or {}) if isinstance(body, dict) else {}

    def read_optional(self, path: str) -> dict[str, Any]:
        """Return the data at a path, or an empty dict if there is none."""
        try:
            return self.read(path)
        except NotFound:
            return {}

    def read_all(self, path: str) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the key and data of each object under a path, except those that were deleted since the listing."""
        for name in self.names(path):
            if data := self.read_optional(f"{path}/{name}"):
                yield name, data

    def version(self, path: str, number: int) -> dict[str, Any] | None:
        """Return a version's data, or None if it is deleted or destroyed (a 404 response with metadata)."""
        _, body = self._api.get(f"/v1/{quote(path)}?version={number}")
        data = body.get("data") if isinstance(body, dict) else None
        return data.get("data") if isinstance(data, dict) else None

    def has(self, path: str) -> bool:
        """Return whether a path exists and the token can read it."""
        try:
            return self._api.get(f"/v1/{quote(path)}")[0] == 200
        except PermissionDenied:
            return False

    def names(self, path: str) -> list[str]:
        """List the keys under a path. The list is empty if there are none."""
        status, body = self._api.get(f"/v1/{quote(path)}?list=true")
        return list((body.get("data") or {}).get("keys") or ()) if status == 200 and isinstance(body, dict) else []
