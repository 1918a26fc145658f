"""Translates a plugin's replies into responses and errors, as Vault does. Pure."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.mounts.table import BinaryPlugin, Kind, Mount
from holdfast.core.policy.names import DEFAULT_POLICY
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

PLUGIN_AUTH = "plugin_auth"
"""The key in a token's renewal data that holds its `_Renewal`, as JSON."""

USER_ERROR, UNSUPPORTED_OPERATION, UNSUPPORTED_PATH = 1, 5, 6
_CODED = 3
_STATUS_OF_KIND = {4: 400, UNSUPPORTED_OPERATION: 405, UNSUPPORTED_PATH: 404, 7: 400, 8: 403}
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


def plugin_error(message: str, status: int) -> HoldfastError:
    """Return a plugin's error. Its class is never one that makes a node or a client repeat the request."""
    status = status if 400 <= status <= 599 else 500
    kind = _CLASSES.get(status, InvalidArgument if status < 500 else FailedPrecondition)
    return kind(message, details={PLUGIN_STATUS: str(status)})


def data_of(reply: pb.BackendReply, *, is_plain: bool = False) -> dict[str, Any] | None:
    """Return the data of a reply, or raise the error that it reports. is_plain: without Vault's list format."""
    data = json_object(reply.response.data_json)
    is_error = data is not None and data.get("error") is not None and data.keys() <= {"error", "data"}
    message = str(data["error"]) if data is not None and is_error else None
    if reply.HasField("error"):
        error = reply.error
        status = _STATUS_OF_KIND.get(error.kind, 400 if reply.HasField("response") else 500)
        if message is None:
            message = error.message if is_plain else f"1 error occurred:\n\t* {error.message}\n\n"
            status = error.status if error.kind == _CODED else status
        raise plugin_error(message, status)
    if message is not None:
        raise plugin_error(message, 400)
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
    if response.HasField("auth") and not response.auth.alias.name:
        raise plugin_error("the plugin's login has no alias, which Holdfast requires", 500)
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
    raw = _raw_body(data, headers) if data is not None and "http_status_code" in data else None
    return Response(
        data=None if raw else data,
        raw=raw,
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
        alias=pb.BackendAlias(name=renewal.alias, metadata=renewal.alias_metadata),
        group_aliases=[pb.BackendAlias(name=name) for name in renewal.groups],
    )


def seconds(nanoseconds: int) -> int:
    """Convert a duration to seconds, rounding up because 0 means that the duration is unset."""
    return max(0, -(-nanoseconds // SECOND))


def json_object(text: str) -> dict[str, Any] | None:
    """Decode JSON from a plugin, which must be an object or null."""
    try:
        value = json.loads(text or "null")
    except (ValueError, RecursionError):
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
        body = base64.b64decode(text, validate=True)  # Go encodes bytes so, and strings as they are
    except ValueError:
        body = text.encode(errors="replace")
    return RawBody(content_type=_header(data.get("http_content_type", "")), body=body, status=status, headers=headers)
