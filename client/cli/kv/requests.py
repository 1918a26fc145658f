"""The requests of the KV engine in Vault's HTTP API. Each is built only here, whether it is sent or printed."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.client.cli.requests.api_requests import ApiRequest


@dataclass(frozen=True)
class SecretLocation:
    """The location of a secret.

    mount: the engine's mount path, which may have several segments.
    name: the path under the mount.
    versioned: whether the mount is KV version 2.
    """

    mount: str
    name: str
    versioned: bool = True

    @property
    def path(self) -> str:
        """The full path, including the mount."""
        return f"{self.mount}/{self.name}".rstrip("/")

    def api_path(self, route: str) -> str:
        """Return the path in the API. Only a versioned mount has routes such as "data"."""
        return f"{self.mount}/{route}/{self.name}".rstrip("/") if self.versioned else self.path


def put(location: SecretLocation, data: Mapping[str, Any], options: Mapping[str, Any] | None = None) -> ApiRequest:
    """Write a secret. Only a versioned mount takes `options`."""
    return ApiRequest(
        "write", location.api_path("data"), _versioned_body(data, options) if location.versioned else data
    )


def patch(location: SecretLocation, changes: Mapping[str, Any], options: Mapping[str, Any] | None) -> ApiRequest:
    """Apply a JSON merge patch to the current version."""
    return ApiRequest("patch", location.api_path("data"), _versioned_body(changes, options))


def get(location: SecretLocation, version: int = 0) -> ApiRequest:
    """Read a version of a secret; 0 means the current one."""
    return ApiRequest("read", location.api_path("data"), {"version": version} if version else {})


def list_keys(location: SecretLocation, parameters: Mapping[str, Any]) -> ApiRequest:
    """List or search a folder."""
    return ApiRequest("list", location.api_path("metadata"), parameters)


def delete(location: SecretLocation, versions: Iterable[int] = ()) -> ApiRequest:
    """Soft-delete versions, by default the current one. On a version 1 mount, the deletion is permanent."""
    if chosen := list(versions):
        return ApiRequest("write", location.api_path("delete"), {"versions": chosen})
    return ApiRequest("delete", location.api_path("data"))


def undelete(location: SecretLocation, versions: Iterable[int]) -> ApiRequest:
    """Restore soft-deleted versions."""
    return ApiRequest("write", location.api_path("undelete"), {"versions": list(versions)})


def destroy(location: SecretLocation, versions: Iterable[int]) -> ApiRequest:
    """Permanently destroy versions."""
    return ApiRequest("write", location.api_path("destroy"), {"versions": list(versions)})


def get_metadata(location: SecretLocation) -> ApiRequest:
    """Read a secret's metadata."""
    return ApiRequest("read", location.api_path("metadata"))


def put_metadata(location: SecretLocation, settings: Mapping[str, Any]) -> ApiRequest:
    """Set a secret's metadata."""
    return ApiRequest("write", location.api_path("metadata"), settings)


def patch_metadata(location: SecretLocation, changes: Mapping[str, Any]) -> ApiRequest:
    """Apply a JSON merge patch to a secret's metadata."""
    return ApiRequest("patch", location.api_path("metadata"), changes)


def delete_metadata(location: SecretLocation) -> ApiRequest:
    """Permanently delete a secret with all its versions."""
    return ApiRequest("delete", location.api_path("metadata"))


def rewrite_policy(location: SecretLocation, *reads: ApiRequest) -> str:
    """Return the policy of a command that sends `reads`, and then writes the secret again."""
    return "\n\n".join(request.as_policy(sudo=False) for request in (*reads, put(location, {})))


def _versioned_body(data: Mapping[str, Any], options: Mapping[str, Any] | None) -> dict[str, Any]:
    return {"data": data} if options is None else {"data": data, "options": options}
