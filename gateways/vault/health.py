"""`sys/health` for load balancers: the HTTP status reports the node's state."""

from collections.abc import Mapping
from typing import Any

from holdfast.gateways.common.health import HEALTH_STATUS, SERVING_STATES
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


def health_response(found: Mapping[str, Any], query: Mapping[str, Any]) -> VaultResponse:
    """Return the `sys/health` response for a node's state. Raises InvalidArgument.

    query: its parameters override the HTTP status. Unknown ones are ignored, so that they cannot fail every node.
    """
    state = found["state"]
    status = HEALTH_STATUS[state]
    if state == "standby" and any(_is_true(query[name]) for name in _STANDBY_OK if name in query):
        status = _status(query, "activecode", HEALTH_STATUS["active"])
    elif state == "no_leader":
        status = _status(query, "haunhealthycode", status)
    elif state == "unavailable":  # a probe that accepts a sealed node tests liveness, and a restart would not help
        status = _status(query, "haunhealthycode", _status(query, "sealedcode", status))
    else:
        status = _status(query, _CODES.get(state, ""), status)
    if state in SERVING_STATES and found.get("primary", {}).get("fenced"):
        status = _status(query, "fencedcode", status)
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
