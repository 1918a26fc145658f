"""Changes the responses that Vault gives another status or shape, where no handler needs to know of it. Pure."""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

import msgspec

from holdfast.common.revocations import found_nothing
from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.pipeline.postprocess import IGNORED_PARAMETERS
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition

_WITHOUT_RESULT: Mapping[Operation, Routes] = {
    Operation.UPDATE: Routes(
        "sys: leases/revoke-prefix/{prefix...} leases/revoke-force/{prefix...}",
        "sys: revoke-prefix/{prefix...} revoke-force/{prefix...}",
        "sys: rotate rotate/config step-down storage/raft/remove-peer storage/raft/autopilot/configuration",
    ),
    Operation.DELETE: Routes("sys: generate-root/attempt rekey/init"),
}
"""The routes at which Holdfast reports a result and Vault returns status 204."""

_WITHOUT_ENVELOPE = Routes(
    "sys: init unseal leader seal-status seal-backend-status internal/ui/feature-flags",
    "sys: generate-root/{step} rekey/init rekey/update rekey/verify",
)

_KEPT_NULLS = ("feature_flags", "pgp_fingerprints")

_REKEY = Routes("sys: rekey/{step}")
_REKEY_VERIFICATION = Routes("sys: rekey/verify")
_ROTATION_CONFIG = Routes("sys: rotate/config")
_KEY_STATUS = Routes("sys: key-status")

_WRITES_WITHOUT_WARNINGS = frozenset(
    {"approle", "aws", "azure", "cert", "gcp", "github", "jwt", "kerberos", "kubernetes", "ldap", "oidc"}
    | {"openldap", "rabbitmq", "radius", "ssh", "userpass"}
)
"""The mount types whose writes have status 204 in Vault, also where Holdfast warns of a setting."""

_WARNINGS_HEADER = "x-holdfast-warnings"
_WARNINGS_CHARS_MAX = 2048
"""Proxies limit the size of a response's headers, nginx to 4 KiB."""


def adapt_response(response: Response, operation: Operation, route: ResolvedRoute) -> Response:
    """Return a response as Vault would give it. Raises FailedPrecondition where Vault has no response."""
    if response.auth is not None and response.auth.get("identity_policies", ()) is None:
        return msgspec.structs.replace(response, auth=_without(response.auth, "identity_policies"))
    if response.warnings and operation is Operation.UPDATE and _has_only_advice(response):
        return _with_warnings_in_header(response)
    if response.data is None or route.engine != "sys":
        return response
    if route in _WITHOUT_RESULT.get(operation, ()) and not response.status:
        return Response(
            warnings=response.warnings if route in _ROTATION_CONFIG or found_nothing(response.warnings) else ()
        )
    if route in _REKEY_VERIFICATION and operation is Operation.READ and not response.data["rekey"]["started"]:
        raise FailedPrecondition("no rekey configuration found: start a rekey at sys/rekey/init")
    if route in _REKEY and response.data.get("pgp_fingerprints") == []:
        return msgspec.structs.replace(response, data={**response.data, "pgp_fingerprints": None})
    if route in _KEY_STATUS and response.data["reencryption"] is None:
        return msgspec.structs.replace(response, data=_without(response.data, "reencryption"))
    return response


def adapt_revocation_for_java(response: Response) -> Response:
    """Give a revocation that found nothing status 204. vault-java-driver raises an exception for any other."""
    return _with_warnings_in_header(response) if found_nothing(response.warnings) else response


def _with_warnings_in_header(response: Response) -> Response:
    text = urlencode({"warning": response.warnings}, doseq=True, errors="replace")
    return Response(headers=((_WARNINGS_HEADER, text[:_WARNINGS_CHARS_MAX]),))


def _has_only_advice(response: Response) -> bool:
    """Return whether a response has nothing but warnings about stored settings, which `diagnose` can repeat."""
    return (
        response.mount_type in _WRITES_WITHOUT_WARNINGS
        and all(part is None for part in (response.data, response.auth, response.wrap_info, response.raw))
        and not (response.status or response.lease_id or response.headers)
        and not response.warnings[-1].startswith(IGNORED_PARAMETERS)
        and not found_nothing(response.warnings)
    )


def adapt_envelope(envelope: dict[str, Any], route: ResolvedRoute) -> dict[str, Any]:
    """Omit the nulls of an envelope in sys/ if Vault responds without one. Its `data` stays complete."""
    if route not in _WITHOUT_ENVELOPE:
        return envelope
    return {name: value for name, value in envelope.items() if value is not None or name in _KEPT_NULLS}


def _without(fields: Mapping[str, Any], omitted: str) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name != omitted}
