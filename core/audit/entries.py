"""Audit entries: one line each for a request, a response or a node event.

As in Vault, paths and parameter names are in plaintext, because the log is useless without them. Every string and
number in the request and response, the token and its accessor are HMACs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

import msgspec

from holdfast.storage.redacted import Redacted


class AuditCaller(Redacted, frozen=True):
    """The caller as recorded in a request's entries, with the token and its accessor hashed.

    json: the encoded `auth` object. It is half of each line, so it is cached with the token.
    """

    token: str
    policies: tuple[str, ...]
    json: msgspec.Raw


def audit_caller(
    *,
    token: str = "",
    accessor: str = "",
    display_name: str = "",
    policies: tuple[str, ...] = (),
    entity_id: str = "",
    identity_policies: tuple[str, ...] = (),
    namespace_id: str = "",
) -> AuditCaller:
    """Build and encode the caller part of an entry. namespace_id: the namespace of the token and of its policies."""
    fields = {
        "client_token": token,
        "accessor": accessor,
        "display_name": display_name,
        "policies": policies,
        "entity_id": entity_id,
        "identity_policies": identity_policies,
        **({"token_namespace": namespace_id} if namespace_id else {}),
    }
    return AuditCaller(token, policies, msgspec.Raw(msgspec.json.encode(fields)))


Hashed = msgspec.Raw
"""The HMAC-hashed data of a response, encoded as JSON and cached for the audit entries of identical responses."""


_ANONYMOUS = audit_caller()


class AuditEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One audit entry.

    type: "request" is recorded at authorization and "response" before responding. "event" is something that the node
        does on its own, such as sealing; `operation` is then its name.
    time: RFC 3339, UTC.
    path: relative to the namespace.
    certificate: the serial number of the client certificate, if one was presented to an auth method.
    remote_address: host:port. The line has the two parts in separate fields.
    headers: the values of the audited request headers, by name.
    data: the hashed parameters. An event's data is in plaintext.
    error: the error's reason code, or "".
    response: the hashed response data.
    network_rule: the staged network rule that would have denied the request.
    effects: the effects that the request has besides that of its own path, as pairs of name and canonical path.
    about: a cache of the encoded request part, which both entries of a request share.
    """

    type: Literal["request", "response", "event"]
    time: str
    request_id: str = ""
    operation: str
    path: str = ""
    namespace_id: str = ""
    namespace_path: str = ""
    node_id: str = ""
    remote_address: str = ""
    forwarded_by: str = ""
    certificate: str = ""
    headers: dict[str, list[str]] | None = None
    caller: AuditCaller = _ANONYMOUS
    data: Any = None
    error: str = ""
    response: Any = None
    lease_id: str = ""
    wrap_info: Any = None
    warnings: int = 0
    network_rule: str = ""
    effects: tuple[tuple[str, str], ...] = ()
    about: list[bytes] = []

    def encode(self) -> bytes:
        """Return the entry as one line of JSON in Vault's audit log format, without a newline."""
        kind = self.type
        if kind == "event":
            fields = {"time": self.time, "type": "event", "node_id": self.node_id}
            return _ENCODER.encode(fields | {"event": self.operation, "data": self.data})
        if not self.about:
            address = msgspec.Raw(encode_address(self.remote_address))
            self.about.append(_ENCODER.encode(_request_fields(self, self.request_id, self.path, address))[1:-1])
        result = b""
        if kind == "response":
            if type(self.response) is Hashed and not self.lease_id and self.wrap_info is None:
                result = b',"response":{"data":%b,"warnings":%d}' % (self.response, self.warnings)
            else:
                result = b',"response":%b' % _ENCODER.encode(_response_fields(self))
        if self.effects:
            result += b',"effects":%b' % _ENCODER.encode([{"name": name, "path": path} for name, path in self.effects])
        if self.network_rule or self.error:
            refusal = {"network_rule": self.network_rule, "error": self.error}
            result += b"," + _ENCODER.encode({name: value for name, value in refusal.items() if value})[1:-1]
        return b"".join((start_of(kind, self.time), self.about[0], result, b"}"))

    def about_others(self) -> Sequence[bytes]:
        """Return the encoded request fields as a template, with gaps for the request ID, path and client address.

        Audit entries that differ only in those three values reuse the template.
        """
        return _ENCODER.encode(_request_fields(self, *[msgspec.Raw(_GAP)] * 3))[1:-1].split(_GAP)

    def __repr__(self) -> str:
        return f"<AuditEntry {self.type} request_id={self.request_id!r}>"


_ENCODER = msgspec.json.Encoder(enc_hook=float)  # numbers that preserve their spelling become floats


_GAP = b"\0"
"""A placeholder for a value to insert later. Encoded JSON never contains this byte."""


def start_of(kind: str, time: str) -> bytes:
    """Return the start of a line with this type and time."""
    return b'{"time":"%b","type":"%b",' % (time.encode(), kind.encode())


AROUND_RESPONSE = b',"response":{"data":', b',"warnings":0}}'
"""The bytes before and after the hashed data of a response without warnings, up to the end of the line."""


_Text = str | msgspec.Raw


def encode_address(address: str) -> bytes:
    """Encode host:port as the JSON value of `remote_address`, followed by the field `remote_port`, as in Vault."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        return _ENCODER.encode(address)
    return b'%b,"remote_port":%d' % (_ENCODER.encode(host.strip("[]")), int(port))


def _request_fields(entry: AuditEntry, request_id: _Text, path: _Text, remote_address: _Text) -> dict[str, Any]:
    certificate = {"client_certificate_serial_number": entry.certificate} if entry.certificate else {}
    return {
        "node_id": entry.node_id,
        "auth": entry.caller.json,
        "request": {
            "id": request_id,
            "operation": entry.operation,
            "path": path,
            "namespace": {"id": entry.namespace_id, "path": entry.namespace_path},
            "data": entry.data,
            "remote_address": remote_address,
            "forwarded_from": entry.forwarded_by,
            **certificate,
            **({"headers": entry.headers} if entry.headers else {}),
        },
    }


def _response_fields(entry: AuditEntry) -> dict[str, Any]:
    response: dict[str, Any] = {"data": entry.response, "warnings": entry.warnings}
    if entry.lease_id:
        response["secret"] = {"lease_id": entry.lease_id}
    if entry.wrap_info is not None:
        response["wrap_info"] = entry.wrap_info
    return response
