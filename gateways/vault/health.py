"""`sys/health` for load balancers: the HTTP status reports the node's state."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.gateways.common.health import HEALTH_STATUS
from holdfast.gateways.vault.responses import VaultResponse, encoded
from holdfast.proto.errors import InvalidArgument

_CODES = {
    "active": "activecode",
    "standby": "standbycode",
    "dr_secondary": "drsecondarycode",
    "sealed": "sealedcode",
    "uninitialized": "uninitcode",
}
"""The query parameter that overrides the status of each state."""

_STANDBY_OK = ("standbyok", "perfstandbyok")
_NAMES = {*_CODES.values(), *_STANDBY_OK, "drsecondarycode", "performancestandbycode", "removedcode", "haunhealthycode"}


def split_query(data: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Split a query into the parameters that select a status, and the others."""
    chosen = {name: value for name, value in data.items() if name in _NAMES}
    return chosen, {name: value for name, value in data.items() if name not in _NAMES}


def health_response(found: Mapping[str, Any], query: Mapping[str, Any]) -> VaultResponse:
    """Return the `sys/health` response for a node's state. Raises InvalidArgument.

    query: the query parameters that override the HTTP status.
    """
    state = found["state"]
    status = HEALTH_STATUS[state]
    if state == "standby" and any(_is_true(query[name]) for name in _STANDBY_OK if name in query):
        status = _status(query, "activecode", HEALTH_STATUS["active"])
    else:
        status = _status(query, _CODES.get(state, ""), status)
    return VaultResponse(status, encoded(found))


def _is_true(value: Any) -> bool:
    return str(value).lower() not in ("false", "f", "0")


def _status(query: Mapping[str, Any], name: str, usual: int) -> int:
    if name not in query:
        return usual
    text = str(query[name])
    if not text.isascii() or not text.isdigit() or not 200 <= int(text) <= 599:
        raise InvalidArgument(f"{name} must be an HTTP status from 200 to 599", field=name)
    return int(text)
