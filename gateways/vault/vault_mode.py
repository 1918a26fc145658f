"""Changes the responses that Vault mode gives another status or shape, where no handler needs to know of it. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition

_WITHOUT_RESULT: Mapping[Operation, re.Pattern[str]] = {
    Operation.UPDATE: re.compile(
        r"(?:.+/)?sys/(?:leases/)?revoke-(?:prefix|force)/.+"
        r"|sys/(?:rotate|rotate/config|step-down|storage/raft/(?:remove-peer|autopilot/configuration))"
    ),
    Operation.DELETE: re.compile("sys/(?:generate-root/attempt|rekey/init)"),
}
"""The paths at which Holdfast reports a result and Vault returns status 204."""

_WITHOUT_ENVELOPE = re.compile(
    r"sys/(?:init|unseal|leader|seal-status|seal-backend-status|generate-root/.+|rekey/(?:init|update|verify)"
    r"|internal/ui/feature-flags)"
)

_KEPT_NULLS = ("feature_flags", "pgp_fingerprints")

_REKEY_VERIFICATION = "sys/rekey/verify"


def adapt_response(response: Response, operation: Operation, path: str) -> Response:
    """Return a response as Vault would give it. Raises FailedPrecondition where Vault has no response."""
    if response.auth is not None and response.auth.get("identity_policies", ()) is None:
        return msgspec.structs.replace(response, auth=_without(response.auth, "identity_policies"))
    if response.data is None or response.mount_type not in ("", "system"):
        return response
    if (pattern := _WITHOUT_RESULT.get(operation)) and pattern.fullmatch(path) and not response.status:
        return Response(warnings=response.warnings if path == "sys/rotate/config" else ())
    if path == _REKEY_VERIFICATION and operation is Operation.READ and not response.data["rekey"]["started"]:
        raise FailedPrecondition("no rekey configuration found: start a rekey at sys/rekey/init")
    if path.startswith("sys/rekey/") and response.data.get("pgp_fingerprints") == []:
        return msgspec.structs.replace(response, data={**response.data, "pgp_fingerprints": None})
    if path == "sys/key-status" and response.data["reencryption"] is None:
        return msgspec.structs.replace(response, data=_without(response.data, "reencryption"))
    return response


def adapt_envelope(envelope: dict[str, Any], path: str) -> dict[str, Any]:
    """Omit the nulls of an envelope in sys/ if Vault responds without one. Its `data` stays complete."""
    if not _WITHOUT_ENVELOPE.fullmatch(path):
        return envelope
    return {name: value for name, value in envelope.items() if value is not None or name in _KEPT_NULLS}


def _without(fields: Mapping[str, Any], omitted: str) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name != omitted}
