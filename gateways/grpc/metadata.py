"""A gRPC call's metadata, read from its HTTP/2 headers."""

import re
from collections.abc import Iterable, Mapping

import msgspec

from holdfast.gateways.asgi import Scope
from holdfast.gateways.common.call import (
    Call,
    address_of,
    consistency_of,
    mfa_of,
    request_id_of,
    timeout_of,
    token_of,
    wrap_ttl_of,
)
from holdfast.proto.errors import InvalidArgument

TOKEN = "x-holdfast-token"  # noqa: S105 - the name of a metadata key
REQUEST_ID = "x-holdfast-request-id"
REQUEST_AGE = "x-holdfast-request-age-ms"
CONSISTENCY = "x-holdfast-consistency"
WRAP_TTL = "x-vault-wrap-ttl"
MFA = "x-vault-mfa"
NAMESPACE = "x-holdfast-namespace"
VAULT_NAMESPACE = "x-vault-namespace"
TIMEOUT = "grpc-timeout"
_NAMES = {
    name.encode(): name
    for name in (TOKEN, REQUEST_ID, REQUEST_AGE, CONSISTENCY, WRAP_TTL, MFA, NAMESPACE, VAULT_NAMESPACE, TIMEOUT)
}

_TIMEOUT_FORM = re.compile(r"([0-9]{1,8})([HMSmun])")
_UNIT_S = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}


def call_of(scope: Scope, call_id: str) -> Call:
    """Parse the metadata of a call.

    Raises InvalidArgument, which names the metadata key and never quotes its value.
    """
    values = _recognized_headers(scope["headers"])
    tls = scope["extensions"].get("tls")
    token = values.pop(TOKEN, "")
    timeout = values.pop(TIMEOUT, None)
    call = Call(
        id=call_id,
        token=token_of(token, TOKEN),
        timeout_s=timeout_of(_remaining(timeout)),
        remote_address=address_of(scope["client"]),
        certificates=tls["client_cert_chain"] if tls else (),
    )
    return _with(call, values) if values else call


def _with(call: Call, values: Mapping[str, str]) -> Call:
    """Add the optional metadata, which most calls lack."""
    return msgspec.structs.replace(
        call,
        request_id=request_id_of(
            values.get(REQUEST_ID), values.get(REQUEST_AGE), field=REQUEST_ID, age_field=REQUEST_AGE
        ),
        consistency=consistency_of(values.get(CONSISTENCY, ""), CONSISTENCY),
        wrap_ttl_s=wrap_ttl_of(values.get(WRAP_TTL, ""), WRAP_TTL),
        namespace=_namespace(values),
        mfa=mfa_of(values.get(MFA, "")),
    )


def _recognized_headers(headers: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    values: dict[str, str] = {}
    for key, value in headers:
        name = _NAMES.get(key)
        if name is None:
            continue
        if name in values:
            raise InvalidArgument(f"metadata {name} is given twice", field=name)
        values[name] = value.decode("latin-1")
    return values


def _remaining(text: str | None) -> float | None:
    if text is None:
        return None
    match = _TIMEOUT_FORM.fullmatch(text)
    if match is None:
        raise InvalidArgument("grpc-timeout is not a valid gRPC timeout", field=TIMEOUT)
    return int(match[1]) * _UNIT_S[match[2]]


def _namespace(values: Mapping[str, str]) -> str:
    """Return the namespace from Holdfast's or Vault's namespace header. Core validates its syntax.

    Raises InvalidArgument if both headers are present and name different namespaces.
    """
    namespace = values.get(NAMESPACE, "")
    vaults = values.get(VAULT_NAMESPACE, namespace)
    if namespace and namespace.strip("/") != vaults.strip("/"):
        raise InvalidArgument(
            f"{NAMESPACE} and {VAULT_NAMESPACE} name different namespaces: send only one", field=NAMESPACE
        )
    return vaults
