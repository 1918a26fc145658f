"""Audit entries: one line each for a request, a response or a node event.

As in Vault, paths and parameter names are in plaintext, because the log is useless without them. The token, its
accessor and the values in the request and response are HMACs, except for the numbers in `VaultFields.numbers`.
"""

from functools import lru_cache
from typing import Any, Literal

import msgspec

from holdfast.storage.redacted import Redacted


class AuditCaller(Redacted, frozen=True):
    """The caller as recorded in a request's entries, with the token and its accessor hashed.

    json: the encoded `auth` object. It is half of each line, so it is cached with the token.
    in_request: the encoded members of `request` that describe the caller.
    """

    token: str
    policies: tuple[str, ...]
    json: msgspec.Raw
    in_request: bytes = b""


class VaultFields(msgspec.Struct, frozen=True, eq=False):
    """The parts of an entry that are cached with the authorization decision (`vault_format.py`)."""

    operation: str
    """The effective operation: `create` if the target of a write does not exist."""
    mount: bytes
    """The encoded members of `request` and `response` that describe the mount."""
    policy_results: bytes
    """The encoded value of `auth.policy_results` if the request is allowed."""
    numbers: frozenset[str]
    """The names of the integers that are not hashed."""
    not_found_phrase: str = ""
    """Vault's error for a missing target, if the route has its own."""


Hashed = msgspec.Raw
"""The HMAC-hashed data of a response, encoded as JSON and cached for the audit entries of identical responses."""


_ANONYMOUS = AuditCaller("", (), msgspec.Raw(b'{"token_type":"default"}'))
_UNROUTED = VaultFields("", b"", b'{"allowed":true}', frozenset())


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
    vault: what routing and authorization found out about the request.
    is_allowed: whether the request was authorized.
    phrase: Vault's text for the error. It is written as `error`, and the reason code as `error_code`.
    in_response: further encoded members of `response`.
    wrap_ttl_s: the requested wrapping TTL.
    uri: the request's URI if it has a query, whose values are hashed.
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
    network_rule: str = ""
    effects: tuple[tuple[str, str], ...] = ()
    vault: VaultFields = _UNROUTED
    is_allowed: bool = True
    phrase: str = ""
    in_response: bytes = b""
    wrap_ttl_s: int = 0
    uri: str = ""
    about: list[bytes] = []

    def encode(self) -> bytes:
        """Return the entry as one line of JSON in Vault's audit log format, without a newline."""
        kind = self.type
        if kind == "event":
            fields = {"time": self.time, "type": "event", "node_id": self.node_id}
            return _ENCODER.encode(fields | {"event": self.operation, "data": self.data})
        if not self.about:
            self.about.append(_encode_request(self))
        result = b',"response":%b' % _encode_response(self) if kind == "response" else b""
        if self.effects:
            result += b',"effects":%b' % _ENCODER.encode([{"name": name, "path": path} for name, path in self.effects])
        if self.network_rule or self.error:
            rejection = {"network_rule": self.network_rule, "error": self.phrase, "error_code": self.error}
            result += b"," + _ENCODER.encode({name: value for name, value in rejection.items() if value})[1:-1]
        return b"".join((start_of(kind, self.time), self.about[0], result, b"}"))

    def encode_pair(self, request_start: bytes, response_start: bytes) -> tuple[bytes, bytes]:
        """Return both lines of an allowed request whose response has only data, given the `start_of` each."""
        about = _encode_request(self)
        data = _ENCODER.encode(self.response)
        response = b'%b%b,"response":{"data":%b%b}}' % (response_start, about, data, self.vault.mount)
        return b"%b%b}" % (request_start, about), response

    def __repr__(self) -> str:
        return f"<AuditEntry {self.type} request_id={self.request_id!r}>"


_ENCODER = msgspec.json.Encoder(enc_hook=float)  # numbers that preserve their spelling become floats


def start_of(kind: str, time: str) -> bytes:
    """Return the start of a line with this type and time."""
    return b'{"time":"%b","type":"%b",' % (time.encode(), kind.encode())


@lru_cache(maxsize=1024)
def encode_address(address: str) -> bytes:
    """Encode host:port as the JSON value of `remote_address`, followed by the field `remote_port`, as in Vault."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        return _ENCODER.encode(address)
    return b'%b,"remote_port":%d' % (_ENCODER.encode(host.strip("[]")), int(port))


def _encode_request(entry: AuditEntry) -> bytes:
    """Encode the members `node_id`, `auth` and `request`."""
    results = entry.vault.policy_results if entry.is_allowed else b'{"allowed":false}'
    certificate = {"client_certificate_serial_number": entry.certificate} if entry.certificate else {}
    fields: dict[str, Any] = {
        "node_id": entry.node_id,
        "auth": msgspec.Raw(b'%b,"policy_results":%b}' % (bytes(entry.caller.json)[:-1], results)),
        "request": {
            "id": entry.request_id,
            "operation": entry.operation,
            "path": entry.path,
            "namespace": {"id": entry.namespace_id, "path": entry.namespace_path},
            "data": entry.data,
            "remote_address": msgspec.Raw(encode_address(entry.remote_address)),
            "forwarded_from": entry.forwarded_by,
            **certificate,
            **({"headers": entry.headers} if entry.headers else {}),
        },
    }
    if entry.wrap_ttl_s:
        fields["request"]["wrap_ttl"] = entry.wrap_ttl_s
    if entry.uri:
        fields["request"]["request_uri"] = entry.uri
    return b"".join((_ENCODER.encode(fields)[1:-2], entry.caller.in_request, entry.vault.mount, b"}"))


def _encode_response(entry: AuditEntry) -> bytes:
    fields: dict[str, Any] = {} if entry.response is None else {"data": entry.response}
    if entry.lease_id:
        fields["secret"] = {"lease_id": entry.lease_id}
    if entry.wrap_info is not None:
        fields["wrap_info"] = entry.wrap_info
    members = _ENCODER.encode(fields)[1:-1] + entry.in_response + entry.vault.mount
    return b"{%b}" % members.removeprefix(b",")
