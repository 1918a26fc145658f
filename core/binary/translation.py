"""Translates a plugin's replies into responses and errors, as Vault does. Pure."""

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.mounts.table import BinaryPlugin, Kind, Mount
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.request import Login, NewLease, Operation, RawBody, Response, TokenType
from holdfast.core.tokens.entries import TokenEntry
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unimplemented,
)
from holdfast.proto.v1 import plugin_backend_pb2 as pb

SECOND = 10**9

PLUGIN_STATUS = "plugin_status"
"""The error detail that holds the HTTP status of a plugin's error."""

PLUGIN_DATA = "plugin_data"
"""The error detail that holds the data of a plugin's error response, as JSON."""

PLUGIN_AUTH = "plugin_auth"
"""The key in a token's renewal data that holds its `_Renewal`, as JSON."""

USER_ERROR, UNSUPPORTED_OPERATION, UNSUPPORTED_PATH = 1, 5, 6
_CODED, _BAD_REQUEST = 3, 4
_STATUS_OF_MESSAGE = {  # the errors that Vault's SDK defines; most have no kind on the wire
    "invalid request": 400,
    "invalid credentials": 400,
    "permission denied": 403,
    "unsupported path": 404,
    "functionality on this path has been removed": 404,
    "unsupported operation": 405,
    "required index state not present": 412,
    "rate limit quota exceeded": 429,
    "lease count quota exceeded": 429,
    "upstream rate limited": 502,
}
_ERROR_DATA_BYTES_MAX = 2048  # gRPC sends an error's details in a header
_RAW_HEADERS = {
    "http_raw_cache_control": "cache-control",
    "http_raw_pragma": "pragma",
    "http_www_authenticate": "www-authenticate",
}
_CLASSES: Mapping[int, type[HoldfastError]] = {403: PermissionDenied, 404: NotFound, 405: Unimplemented}
_RESERVED_HEADERS = {"connection", "content-length", "content-type", "transfer-encoding"}
_TOKEN_TYPES = {1: TokenType.SERVICE, 2: TokenType.BATCH}


class _Renewal(msgspec.Struct, frozen=True, kw_only=True):
    """What a plugin receives at renewal, besides the token's own properties. Durations are in seconds."""

    internal_data: dict[str, Any] | None = None
    alias: str = ""
    alias_metadata: dict[str, str] = {}
    groups: tuple[str, ...] = ()
    ttl: int = 0
    max_ttl: int = 0


def plugin_error(message: str, status: int, data: object = None) -> HoldfastError:
    """Return a plugin's error. Its class is never one that makes a node or a client repeat the request."""
    status = status if 400 <= status <= 599 else 500
    kind = _CLASSES.get(status, InvalidArgument if status < 500 else FailedPrecondition)
    details = {PLUGIN_STATUS: str(status)}
    if data is not None and len(text := json.dumps(data)) <= _ERROR_DATA_BYTES_MAX:
        details[PLUGIN_DATA] = text
    return kind(message, details=details)


def data_of(reply: pb.BackendReply, *, is_plain: bool = False) -> dict[str, Any] | None:
    """Return the data of a reply, or raise the error that it reports. is_plain: without Vault's list format."""
    data = json_object(reply.response.data_json)
    message = error_data = None
    if data is not None and data.get("error") is not None and len(data) == 1 + (data.get("data") is not None):
        message, error_data = str(data["error"]), data.get("data")
    if reply.HasField("error"):
        error = reply.error
        status = 400 if reply.HasField("response") or error.kind == _BAD_REQUEST else 500
        status = _STATUS_OF_MESSAGE.get(error.message, status)
        if message is None:
            message = error.message if is_plain else f"1 error occurred:\n\t* {error.message}\n\n"
            status = error.status if error.kind == _CODED else status
        raise plugin_error(message, status, error_data)
    if message is not None:
        raise plugin_error(message, 400, error_data)
    return data


def response_of(reply: pb.BackendReply, mount: Mount, operation: Operation, *, is_public: bool) -> Response:
    """Return the response for a reply, or raise its error. is_public: the path requires no token."""
    kind, plugin = mount.kind, mount.plugin
    assert plugin is not None, "only a plugin mount has this type"
    data, response = data_of(reply, is_plain=is_public), reply.response
    if response.HasField("secret") and (is_public or kind is not Kind.SECRET):
        raise plugin_error("the plugin returned a lease from an auth method or an unauthenticated path", 500)
    if response.HasField("auth") and not (is_public and kind is Kind.AUTH):
        raise plugin_error("the plugin requested a token outside a login path of an auth method", 500)
    if response.auth.HasField("alias") and not response.auth.alias.name:
        raise plugin_error("the plugin's login has an alias without a name", 500)
    if response.redirect:
        return Response(
            raw=RawBody(
                content_type="text/plain", body=b"", status=307, headers=(("location", _header(response.redirect)),)
            )
        )
    if operation is Operation.LIST and not (data or response.warnings):
        return Response()
    allowed = {name.lower() for name in mount.config.allowed_response_headers} - _RESERVED_HEADERS
    headers = tuple(
        (name, _header(value))
        for name, values in response.headers.items()
        if name.lower() in allowed
        for value in values.keys
    )
    if headers and data is None and not (response.warnings or response.HasField("secret") or response.HasField("auth")):
        return Response(headers=headers)
    raw = _raw_body(data, headers) if data is not None and "http_status_code" in data else None
    return Response(
        data=None if raw else data,
        raw=raw,
        headers=() if raw else headers,
        warnings=tuple(response.warnings),
        lease=lease_of(response, plugin) if response.HasField("secret") else None,
        login=login_of(response.auth) if response.HasField("auth") else None,
        status=200 if reply.HasField("response") and data is None and not response.HasField("auth") else 0,
    )


def lease_of(response: pb.BackendResponse, plugin: BinaryPlugin) -> NewLease:
    """Return the lease of a response. It names the plugin, which must revoke it even after the mount is disabled."""
    terms = response.secret.terms
    private = {
        "plugin": plugin.name,
        "version": plugin.version,
        "backend_uuid": plugin.backend_uuid,
        "internal_json": response.secret.internal_json,
        "data_json": response.data_json,
    }
    return NewLease(
        ttl_s=seconds(terms.ttl), max_ttl_s=seconds(terms.max_ttl), renewable=terms.renewable, private=private
    )


def login_of(auth: pb.BackendAuth) -> Login:
    """Return the login that a plugin requests."""
    renewal = _Renewal(
        internal_data=json_object(auth.internal_json),
        alias=auth.alias.name,
        alias_metadata=dict(auth.alias.metadata),
        groups=tuple(group.name for group in auth.group_aliases),
        ttl=seconds(auth.terms.ttl),
        max_ttl=seconds(auth.terms.max_ttl),
    )
    return Login(
        alias=auth.alias.name,
        alias_metadata=dict(auth.alias.metadata),
        alias_custom_metadata=dict(auth.alias.custom_metadata),
        groups=tuple(group.name for group in auth.group_aliases),
        policies=tuple(sorted({name.strip().lower() for name in auth.policies} - {""})),
        display_name=auth.display_name,
        metadata=dict(auth.metadata),
        known={PLUGIN_AUTH: msgspec.json.encode(renewal).decode()},
        ttl_s=seconds(auth.terms.ttl),
        max_ttl_s=seconds(auth.terms.max_ttl),
        explicit_max_ttl_s=seconds(auth.explicit_max_ttl),
        period_s=seconds(auth.period),
        num_uses=max(0, auth.num_uses),
        bound_cidrs=tuple(auth.bound_cidrs),
        type=_TOKEN_TYPES.get(auth.token_type),
        no_default_policy=auth.no_default_policy,
        renewable=auth.terms.renewable,
    )


def auth_of(entry: TokenEntry, increment_s: int) -> pb.BackendAuth:
    """Return a token as its plugin receives it at renewal."""
    renewal = msgspec.json.decode(entry.renewal_data.get(PLUGIN_AUTH, "{}"), type=_Renewal)
    terms = pb.BackendTerms(
        ttl=renewal.ttl * SECOND, max_ttl=renewal.max_ttl * SECOND, increment=increment_s * SECOND, renewable=True
    )
    terms.issued.FromDatetime(entry.created)
    return pb.BackendAuth(
        terms=terms,
        internal_json=json.dumps(renewal.internal_data),
        display_name=entry.display_name,
        policies=entry.policies,
        token_policies=entry.policies,
        no_default_policy=DEFAULT_POLICY not in entry.policies,
        metadata=entry.metadata,
        accessor=entry.accessor,
        entity_id=entry.entity_id,
        period=entry.period_s * SECOND,
        explicit_max_ttl=entry.explicit_max_ttl_s * SECOND,
        bound_cidrs=entry.bound_cidrs,
        alias=pb.BackendAlias(name=renewal.alias, metadata=renewal.alias_metadata) if renewal.alias else None,
        group_aliases=[pb.BackendAlias(name=name) for name in renewal.groups],
    )


def seconds(nanoseconds: int) -> int:
    """Convert a duration to seconds, rounding up because 0 means that the duration is unset."""
    return max(0, -(-nanoseconds // SECOND))


def json_object(text: str) -> dict[str, Any] | None:
    """Decode JSON from a plugin, which must be an object or null."""
    try:
        value = json.loads(text or "null")
    except ValueError, RecursionError:
        value = text
    if value is None or isinstance(value, dict):
        return value
    raise plugin_error("the plugin's response is not a JSON object", 500)


def _header(value: object) -> str:
    if isinstance(value, str) and value.isascii() and value.isprintable():
        return value
    raise plugin_error("the plugin returned an invalid HTTP header", 500)


def _raw_body(data: Mapping[str, Any], headers: tuple[tuple[str, str], ...]) -> RawBody:
    status, text = data["http_status_code"], data.get("http_raw_body") or ""
    if not (isinstance(status, int) and 200 <= status <= 599 and isinstance(text, str)):
        raise plugin_error("the plugin returned an invalid HTTP response", 500)
    try:
        body = decode_padded(text)  # Go encodes bytes so, and strings as they are
    except ValueError:
        body = text.encode(errors="replace")
    headers += tuple((name, _header(data[key])) for key, name in _RAW_HEADERS.items() if key in data)
    return RawBody(content_type=_header(data.get("http_content_type", "")), body=body, status=status, headers=headers)
