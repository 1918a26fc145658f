"""Builds responses in the format of Vault's HTTP API. Pure."""

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.request import Operation, Response, StoredJson
from holdfast.gateways.common.encoding import encode_envelope
from holdfast.gateways.vault.adaptations import adapt_envelope
from holdfast.gateways.vault.differences import adapt_fields
from holdfast.gateways.vault.requests import VaultRequest

JSON = b"application/json"


class VaultResponse(NamedTuple):
    """An HTTP response. headers: in addition to those of every response."""

    status: int
    body: bytes = b""
    headers: tuple[tuple[bytes, bytes], ...] = ()
    content_type: bytes = JSON


NO_CONTENT = VaultResponse(204)
NOT_FOUND = VaultResponse(404, b'{"errors":[]}')
"""Vault's response for a path that holds nothing. Its clients distinguish that from a path without a route."""

_READS_WITHOUT_RESULT = Routes("kubernetes: check")

_STORED_VERSION = (
    b'{"request_id":"%b","lease_id":"","renewable":false,"lease_duration":0,"data":{"data":%b,"metadata":%b},'
    b'"wrap_info":null,"warnings":null,"auth":null,"mount_type":"%b"}\n'
)

_ACCESSORS = Routes("auth/token: accessors")
_DELETED = {"created_time", "custom_metadata", "deletion_time", "destroyed", "version"}


def build_response(response: Response, operation: Operation, route: ResolvedRoute, request_id: str) -> VaultResponse:
    """Translate core's response to an HTTP response."""
    data = response.data
    if (raw := response.raw) is not None:
        return VaultResponse(raw.status, raw.body, _encode_headers(raw.headers), raw.content_type.encode("latin-1"))
    if response.headers:
        plain = build_response(msgspec.structs.replace(response, headers=()), operation, route, request_id)
        return plain._replace(headers=_encode_headers(response.headers))
    if (
        data is None
        and response.stored_data is None
        and response.auth is None
        and response.wrap_info is None
        and not (response.warnings or response.lease_id or response.status)
    ):
        expects_data = operation in (Operation.READ, Operation.LIST) and route not in _READS_WITHOUT_RESULT
        return NOT_FOUND if expects_data else NO_CONTENT
    if operation is Operation.LIST and data is not None and not data.get("keys", True):
        return NOT_FOUND
    if data is not None:
        data = adapt_fields(route, data)
    envelope: dict[str, Any] = {
        "request_id": request_id,
        "lease_id": response.lease_id,
        "renewable": response.renewable,
        "lease_duration": response.lease_duration_s,
        "data": response.stored_data or data,
        "wrap_info": response.wrap_info,
        "warnings": list(response.warnings) or None,
        "auth": response.auth,
        "mount_type": response.mount_type or ("system" if route.engine == "sys" else ""),
    }
    if route.engine == "sys" and data is not None:
        envelope = {**data, **envelope}  # early Vault clients read these at the top level
        envelope = adapt_envelope(envelope, route)
    return VaultResponse(response.status or (404 if _is_deleted_version(data) else 200), encoded(envelope))


def encode_stored_version(response: Response, request_id: str) -> bytes | None:
    """Return the body of `build_response` for a response that has only a version of a secret as stored, else None."""
    data = response.data
    if data is None or type(stored := data.get("data")) is not StoredJson:
        return None
    metadata = msgspec.json.encode(data["metadata"])
    return _STORED_VERSION % (request_id.encode(), stored.text, metadata, response.mount_type.encode())


def _encode_headers(headers: tuple[tuple[str, str], ...]) -> tuple[tuple[bytes, bytes], ...]:
    return tuple((name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers)


def sort_keys(response: Response, request: VaultRequest) -> Response:
    """Sort the keys of a list response by name, as Vault does.

    Paged lists and lists of token accessors are not sorted, because a client passes their last key as `after` to
    continue in the original order.
    """
    keys = None if response.data is None else response.data.get("keys")
    if request.operation is not Operation.LIST or not isinstance(keys, list) or _is_paged(request.data):
        return response
    if request.route in _ACCESSORS:
        return response
    return msgspec.structs.replace(response, data={**(response.data or {}), "keys": sorted(keys)})


def _is_paged(parameters: Mapping[str, Any]) -> bool:
    """Return whether a list request selects a page. A `limit` of 0 or less means no limit."""
    limit = str(parameters.get("limit", ""))
    return bool(parameters.get("after")) or (not limit.startswith("-") and bool(limit.strip("0")))


def encoded(value: Mapping[str, Any]) -> bytes:
    """Encode an object as Vault does: one line of JSON."""
    return encode_envelope(value) + b"\n"


def _is_deleted_version(data: Mapping[str, Any] | None) -> bool:
    """Return whether the data is a deleted or destroyed version of a secret. Vault returns its metadata with status
    404.
    """
    if data is None or data.keys() != {"data", "metadata"} or data["data"] is not None:
        return False
    metadata = data["metadata"]
    return isinstance(metadata, dict) and metadata.keys() == _DELETED
